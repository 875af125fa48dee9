galaxy_info:
  namespace: belay
  role_name: belay
  author: The Belay developers
  description: Makes a Belay cluster of the hosts of a group
  license: MIT OR Apache-2.0
  min_ansible_version: "2.14"
  platforms:
    - name: Debian
