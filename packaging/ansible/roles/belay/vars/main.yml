belay_approval: "{{ '--dry-run' if ansible_check_mode else '--yes' }}"
# Secrets go to standard input, since all users of a host can read arguments.
belay_host_options: >-
  --if-needed --yes --json
  {% if belay_address %}--address {{ belay_address | quote }}{% endif %}
  {% if belay_second_address %}--second-address {{ belay_second_address | quote }}{% endif %}
  {% if belay_fence_fallback == 'none' %}--no-watchdog{% endif %}
  {% if belay_bmc_address %}--bmc {{ [belay_bmc_address, belay_bmc_port] | select | join(':') | quote }}
  --bmc-user {{ belay_bmc_user | quote }} --bmc-password-file /dev/stdin{% endif %}
