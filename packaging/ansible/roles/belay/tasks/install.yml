- name: Install the packages
  block:
    - name: Copy the packages
      ansible.builtin.copy:
        src: "{{ belay_package }}"
        dest: /var/cache/belay-packages/
        mode: "0644"
      loop: "{{ belay_packages }}"
      loop_control:
        loop_var: belay_package

    # The module `package` takes no files on Debian.
    - name: Install them with their dependencies
      ansible.builtin.shell: |
        set -- {{ '/var/cache/belay-packages/*' if belay_packages else 'belay' }}
        command -v apt-get >/dev/null || exec dnf install --assumeyes "$@"
        apt-get update && DEBIAN_FRONTEND=noninteractive apt-get install --yes -o DPkg::Lock::Timeout=300 "$@"
      changed_when: true
  always:
    - name: Remove the copies
      ansible.builtin.file:
        path: /var/cache/belay-packages
        state: absent
