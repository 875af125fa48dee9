# /usr/share/doc/belay/docs/automation.md explains these.
belay_group: belay
belay_cluster: "{{ belay_group }}"
belay_packages: []
belay_address: ""
belay_second_address: ""
belay_bmc_address: ""
belay_bmc_port: ""
belay_bmc_user: ""
belay_bmc_password: ""
belay_fence_fallback: ""
belay_vms: {}
belay_config: ""
belay_prune: false
belay_timeout: 10m
