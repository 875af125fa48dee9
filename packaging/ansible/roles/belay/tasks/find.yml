- name: Look at the host
  ansible.builtin.shell: |
    printf '{"installed": %s, "configured": %s, "status": %s}' \
      "$(command -v belay >/dev/null && echo true || echo false)" \
      "$(test -e /etc/cluster/cluster.conf && echo true || echo false)" \
      "$(belay status --json || echo '{}')"
  register: belay_look
  changed_when: false
  check_mode: false

- name: Note what the host has
  ansible.builtin.set_fact:
    belay_found: "{{ belay_look.stdout | from_json }}"

- name: Choose the host that invites the others and changes the configuration
  vars:
    belay_all: "{{ dict(ansible_play_batch | zip(ansible_play_batch | map('extract', hostvars, 'belay_found'))) | dict2items }}"
    belay_configured: "{{ belay_all | selectattr('value.configured') | list }}"
    belay_quorate: "{{ belay_all | selectattr('value.status') | selectattr('value.status.quorate') | list }}"
  ansible.builtin.set_fact:
    belay_first: "{{ (belay_quorate + belay_configured + belay_all)[0].key }}"
  run_once: true # noqa: run-once[task]

# Two clusters with the same inventory would each start all VMs.
- name: Refuse to found a second cluster
  ansible.builtin.fail:
    msg: >-
      No host of this run is in a cluster, but another one may be. Run the play on a host of the cluster too,
      or on all hosts of the group {{ belay_group }} (belay_group) at once.
  when:
    - not hostvars[belay_first].belay_found.configured
    - groups[belay_group] | d([]) | symmetric_difference(ansible_play_batch) | length > 0

- name: Refuse a host of another cluster
  ansible.builtin.fail:
    msg: This host is in the cluster {{ belay_found.status.cluster }}. Correct belay_cluster, or run belay leave there.
  when: belay_found.status.cluster | d(belay_cluster) != belay_cluster

- name: Refuse to join another cluster
  ansible.builtin.fail:
    msg: "{{ belay_first }} is not in the cluster {{ belay_cluster }}. Correct that first."
  when: hostvars[belay_first].belay_found.status.cluster | d(belay_cluster) != belay_cluster
