# Alerts for Prometheus. Each runbook_url is a section of docs/reference/metrics.md.
groups:
  - name: belay
    rules:
      - alert: BelayDown
        # An endpoint that is gone has no belay_up. Prometheus knows it by its job's name, or by what it said before.
        expr: belay_up == 0 or up{job=~"belay.*"} == 0 or (up == 0 and last_over_time(belay_up[7d]))
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: belayd on {{ $labels.instance }} does not answer
          runbook_url: file://@DOCDIR@/docs/reference/metrics.md#belaydown
      - alert: BelayNoQuorum
        expr: belay_quorate == 0 and belay_up == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has no quorum and starts no VMs"
          runbook_url: file://@DOCDIR@/docs/reference/metrics.md#belaynoquorum
      - alert: BelayHostNotFenced
        expr: max without (instance) (belay_hosts{state="lost"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Lost hosts that are not proven to be off: {{ $value }}. Their VMs wait"
          runbook_url: file://@DOCDIR@/docs/reference/metrics.md#belayhostnotfenced
      - alert: BelayHostFenced
        expr: max without (instance) (changes(belay_host_fenced_timestamp_seconds[15m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.host }} was fenced"
          runbook_url: file://@DOCDIR@/docs/reference/metrics.md#belayhostfenced
      - alert: BelayHostDown
        expr: max without (instance) (belay_hosts{state="down"}) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Hosts that are off: {{ $value }}"
          runbook_url: file://@DOCDIR@/docs/reference/metrics.md#belayhostdown
      - alert: BelayHostUnprotected
        expr: max without (instance) (belay_hosts_unprotected) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Hosts whose VMs may not be recovered: {{ $value }}"
          runbook_url: file://@DOCDIR@/docs/reference/metrics.md#belayhostunprotected
      - alert: BelayServiceFailed
        expr: max without (instance) (belay_services{state="failed"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "VMs that have failed: {{ $value }}"
          runbook_url: file://@DOCDIR@/docs/reference/metrics.md#belayservicefailed
      - alert: BelayServiceWaits
        expr: max without (instance) (belay_services_waiting) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "VMs that should run and cannot: {{ $value }}"
          runbook_url: file://@DOCDIR@/docs/reference/metrics.md#belayservicewaits
      - alert: BelayResourceGroupFailed
        expr: max without (instance) (belay_resource_groups{state="failed"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Services that could not be stopped: {{ $value }}"
          runbook_url: file://@DOCDIR@/docs/reference/metrics.md#belayresourcegroupfailed
      - alert: BelayResourceGroupWaits
        expr: max without (instance) (belay_resource_groups_waiting) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Services that should run and cannot: {{ $value }}"
          runbook_url: file://@DOCDIR@/docs/reference/metrics.md#belayresourcegroupwaits
      - alert: BelayResourceGroupPartial
        expr: max without (instance) (belay_resource_groups_partial) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Services that run without some of their resources: {{ $value }}"
          runbook_url: file://@DOCDIR@/docs/reference/metrics.md#belayresourcegrouppartial
      - alert: BelayCriticalAlarm
        expr: max without (instance) (belay_alarms_critical) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Alarms about VMs that are down or in danger: {{ $value }}"
          runbook_url: file://@DOCDIR@/docs/reference/metrics.md#belaycriticalalarm
      - alert: BelayAlarm
        expr: >-
          max without (instance) (belay_alarms_by_name or (belay_alarms unless ignoring (name) belay_alarms_by_name)) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Alarms that need an administrator: {{ $value }} {{ $labels.name }}"
          manual: "file://@DOCDIR@/docs/reference/alarms.md#{{ $labels.name }}"
          runbook_url: file://@DOCDIR@/docs/reference/metrics.md#belayalarm
