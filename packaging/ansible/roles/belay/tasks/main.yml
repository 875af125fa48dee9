- name: Make the cluster
  vars:
    # Otherwise Ansible writes each task to the host's disk, with its passwords.
    ansible_pipelining: true
  block:
    # An empty value would remove the setting from a fence device that works.
    - name: Refuse a BMC without a login
      ansible.builtin.fail:
        msg: belay_bmc_address needs belay_bmc_user and belay_bmc_password.
      when: belay_bmc_address | length > 0 and '' in [belay_bmc_user or '', belay_bmc_password or '']

    - name: Refuse a port in the address of a BMC
      ansible.builtin.fail:
        msg: belay_bmc_address has a port. Move it to belay_bmc_port.
      when: belay_bmc_address.count(':') == 1

    - name: Refuse both a BMC and another fence agent
      ansible.builtin.fail:
        msg: Set either belay_bmc_address or belay_fence_agent. Add a second device to belay_config.
      when: belay_bmc_address | length > 0 and belay_fence_agent | length > 0

    - name: Refuse a secret among the settings of a fence device
      ansible.builtin.fail:
        msg: >-
          belay_fence_settings has a secret, which all users of a host could read in the list of processes.
          Move it to belay_fence_secret, or name a file on the host as NAME_from_file.
      when: belay_fence_settings | select('search', 'passw|secret|token') | reject('search', '_(file|script)$') | list | length > 0

    - name: Refuse a definition without a VM
      ansible.builtin.fail:
        msg: belay_vms has {{ belay_vm }}. Add <vm name="{{ belay_vm }}"/> to belay_config.
      vars:
        belay_element: <vm\s([^>]*\s)?name\s*=\s*["']{{ belay_vm | e | regex_escape }}["']
      loop: "{{ belay_vms | list }}"
      loop_control:
        loop_var: belay_vm
      when: belay_config is not search(belay_element)

    - name: Find the cluster
      ansible.builtin.import_tasks: find.yml

    - name: Install Belay
      ansible.builtin.include_tasks: install.yml
      when: not ansible_check_mode and not belay_found.installed

    - name: Say what the real run does to this host
      ansible.builtin.debug:
        msg: >-
          This host would {{ '' if belay_found.installed else 'get the packages, and ' }}{{
          'start in' if belay_found.configured else 'found' if inventory_hostname == belay_first else 'join' }}
          the cluster {{ belay_cluster }}.
      changed_when: true
      when: ansible_check_mode and not belay_found.status

    # The members must open their ports to the hosts that join below. Those get --open-firewall.
    - name: Open the firewall of a host that has its files
      ansible.builtin.command: belay firewall open {{ '--dry-run' if ansible_check_mode else '' }} --json
      register: belay_opened
      changed_when: belay_opened.rc == 0 and (belay_opened.stdout | from_json).changed
      check_mode: false
      when: belay_firewall | bool and belay_found.configured and (belay_found.installed or not ansible_check_mode)

    - name: Found the cluster, or start a host that has its files
      ansible.builtin.command:
        cmd: belay init --cluster {{ belay_cluster | quote }} {{ belay_host_options }}
        stdin: "{{ belay_host_secret | string }}"
      register: belay_init
      changed_when: belay_init.rc == 0 and (belay_init.stdout | from_json).changed
      no_log: true
      when:
        - not ansible_check_mode and not belay_found.status
        - belay_found.configured or inventory_hostname == belay_first

    # With the loop, the hosts take turns: a code is for one host.
    - name: Join the cluster
      ansible.builtin.include_tasks: join.yml
      loop: ["{{ inventory_hostname }}"]
      loop_control:
        loop_var: belay_newcomer
      when: not ansible_check_mode and not belay_found.configured and inventory_hostname != belay_first

    - name: Configure the cluster
      ansible.builtin.import_tasks: configure.yml
      when: not ansible_check_mode or belay_found.status | length > 0

  rescue:
    # no_log hides the whole result. Belay's own messages have no secrets.
    - name: Say why the task has failed
      ansible.builtin.fail:
        msg: >-
          {% for result in ansible_failed_result.results | d([ansible_failed_result]) if result.failed | d(false) %}
          {{- (result.stdout | d('') ~ ' ' ~ result.stderr | d('')) | trim or result.msg | d('') }} {% endfor %}
