# /usr/share/doc/belay/docs/how-to/ansible.md explains these.
belay_group: belay
belay_cluster: "{{ belay_group }}"
belay_packages: []
belay_address: ""
belay_second_address: ""
belay_bmc_address: ""
belay_bmc_port: ""
belay_bmc_user: ""
belay_bmc_password: ""
belay_bmc_protocol: ""
belay_bmc_fingerprint: ""
belay_bmc_system: ""
belay_fence_agent: ""
belay_fence_settings: {}
belay_fence_secret: ""
belay_fence_secret_name: passwd
belay_fence_fallback: ""
belay_firewall: false
belay_vms: {}
belay_config: ""
belay_prune: false
belay_timeout: 10m
