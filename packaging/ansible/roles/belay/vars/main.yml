belay_approval: "{{ '--dry-run' if ansible_check_mode else '--yes' }}"
# Secrets go to standard input, since all users of a host can read arguments.
belay_host_options: >-
  --if-needed --yes --json
  {% if belay_address %}--address {{ belay_address | quote }}{% endif %}
  {% if belay_second_address %}--second-address {{ belay_second_address | quote }}{% endif %}
  {% if belay_fence_fallback == 'none' %}--no-watchdog{% endif %}
  {% if belay_bmc_address %}--bmc {{ [belay_bmc_address, belay_bmc_port] | select | join(':') | quote }}
  --bmc-user {{ belay_bmc_user | quote }} --bmc-password-file /dev/stdin{% endif %}
  {% if belay_bmc_address and belay_bmc_protocol %}--bmc-protocol {{ belay_bmc_protocol | quote }}{% endif %}
  {% if belay_bmc_address and belay_bmc_fingerprint %}--bmc-fingerprint {{ belay_bmc_fingerprint | quote }}{% endif %}
  {% if belay_bmc_address and belay_bmc_system %}--bmc-system {{ belay_bmc_system | quote }}{% endif %}
  {% if belay_fence_agent %}--fence-agent {{ belay_fence_agent | quote }}
  {% for word in belay_fence_words %}--fence-setting {{ word | quote }} {% endfor %}{% endif %}
  {% if belay_firewall | bool %}--open-firewall{% endif %}
belay_host_secret: "{{ (belay_fence_secret if belay_fence_agent else belay_bmc_password) | string }}"
belay_fence_words: >-
  {{ belay_fence_settings.items() | map('join', '=') | list
  + ([belay_fence_secret_name ~ '_from_file=/dev/stdin'] if belay_fence_secret | string else []) }}
