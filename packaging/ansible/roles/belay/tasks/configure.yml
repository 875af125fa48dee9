- name: Keep the settings of the BMC up to date
  ansible.builtin.shell:
    cmd: >-
      belay fence-device set "bmc-$(uname -n)" ipaddr={{ belay_bmc_address | quote }}
      {% if belay_bmc_port %}ipport={{ belay_bmc_port | quote }}{% endif %}
      {% if belay_bmc_system %}systems_uri={{ belay_bmc_system | quote }}{% endif %}
      login={{ belay_bmc_user | quote }} passwd {{ belay_approval }} --json
    stdin: "{{ belay_bmc_password | string }}"
  register: belay_bmc
  changed_when: belay_bmc.rc == 0 and (belay_bmc.stdout | from_json).changed
  check_mode: false
  no_log: true
  # The cluster refuses the second of two changes that were made for the same version.
  throttle: 1
  when: belay_found.configured and belay_bmc_address | length > 0

- name: Keep the settings of another fence device up to date
  ansible.builtin.shell:
    cmd: belay fence-device set "fence-$(uname -n)" {{ belay_fence_words | map('quote') | join(' ') }} {{ belay_approval }} --json
    stdin: "{{ belay_fence_secret | string }}"
  register: belay_device
  changed_when: belay_device.rc == 0 and (belay_device.stdout | from_json).changed
  check_mode: false
  no_log: true
  throttle: 1
  when: belay_found.configured and belay_fence_agent | length > 0 and belay_fence_words | length > 0

- name: Choose what fences a host that loses power with its BMC
  ansible.builtin.command: belay fence-device fallback {{ belay_fence_fallback | quote }} {{ belay_approval }} --json
  register: belay_fallback
  changed_when: belay_fallback.rc == 0 and (belay_fallback.stdout | from_json).changed
  check_mode: false
  when: inventory_hostname == belay_first and belay_fence_fallback | length > 0

- name: Change what all hosts share
  when: inventory_hostname == belay_first
  tags: belay_config
  check_mode: false
  block:
    - name: Apply the configuration
      ansible.builtin.command:
        cmd: belay config apply /dev/stdin --ignore-version {{ '--prune' if belay_prune | bool else '' }} {{ belay_approval }} --json
        stdin: "{{ belay_config }}"
      register: belay_applied
      changed_when: belay_applied.rc == 0 and (belay_applied.stdout | from_json).changed
      no_log: true
      when: belay_config | length > 0

    - name: Show the difference and its effects
      ansible.builtin.debug:
        msg: "{{ (belay_applied.stdout | from_json).text.splitlines() }}"
      when: belay_applied is changed

    # Only the first one: the cluster follows snapshots, and the inventory would put a VM back on its old disk.
    - name: Give new VMs their definitions
      ansible.builtin.command:
        cmd: belay vm define {{ belay_vm | quote }} /dev/stdin --if-missing {{ belay_approval }} --json
        stdin: "{{ belay_vms[belay_vm] }}"
      loop: "{{ belay_vms | list }}"
      loop_control:
        loop_var: belay_vm
      register: belay_defined
      changed_when: belay_defined.rc == 0 and (belay_defined.stdout | from_json).changed
      no_log: true
      when: not ansible_check_mode or ('vm:' ~ belay_vm) in belay_found.status.services | map(attribute='name')

    - name: Wait until the cluster has settled
      ansible.builtin.command: belay wait --timeout {{ belay_timeout | quote }}
      changed_when: false
      when: not ansible_check_mode

    - name: Look for problems
      ansible.builtin.command: belay doctor --quiet
      register: belay_doctor
      changed_when: false
      failed_when: belay_doctor.rc not in [0, 3]
      when: not ansible_check_mode

    - name: Show the problems
      ansible.builtin.debug:
        var: belay_doctor.stdout_lines
      when: belay_doctor.rc | d(0) == 3
