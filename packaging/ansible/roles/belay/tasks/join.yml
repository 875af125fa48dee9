- name: Add one host
  block:
    # The command outlives the task. Its output has the code, and so must not go to the journal.
    - name: Invite {{ belay_newcomer }}
      ansible.builtin.shell: |
        set -e
        ! systemctl is-active --quiet belay-invite || systemctl stop belay-invite
        rm -rf /run/belay-invite && mkdir -m 700 /run/belay-invite && cd /run/belay-invite
        systemd-run --quiet --collect --same-dir --unit=belay-invite sh -c 'exec belay invite --hosts 1 --json "$@" >code 2>said' \
          sh {% if belay_firewall | bool and belay_address %}--from {{ belay_address | quote }}{% endif %}

        for _ in $(seq 600); do
          test ! -s code || exec cat code
          systemctl is-active --quiet belay-invite || break
          sleep 0.2
        done
        echo "belay invite on $(uname -n) shows no code. $(cat said)" >&2
        exit 1
      delegate_to: "{{ belay_first }}"
      register: belay_invite
      changed_when: false
      no_log: true

    - name: Join with the code
      vars:
        belay_invitation: "{{ belay_invite.stdout | from_json }}"
      ansible.builtin.shell:
        cmd: read -r code && BELAY_CODE=$code belay join {{ belay_invitation.address | quote }} {{ belay_host_options }}
        stdin: "{{ belay_invitation.code }}\n{{ belay_host_secret }}"
      changed_when: true
      no_log: true
  always:
    - name: End the invitation
      ansible.builtin.shell: |
        ! systemctl is-active --quiet belay-invite || systemctl stop belay-invite
        rm -rf /run/belay-invite
      delegate_to: "{{ belay_first }}"
      changed_when: false
