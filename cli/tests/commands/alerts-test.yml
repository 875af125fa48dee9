# For promtool: BelayDown fires for each way in which a host stops saying that belayd runs, and for no other endpoint.
rule_files: [../../../packaging/monitoring/alerts.yml]
tests:
  - interval: 1m
    input_series:
      - { series: 'up{job="alpha", instance="healthy"}', values: 1x30 }
      - { series: 'belay_up{job="alpha", instance="healthy"}', values: 1x30 }
      - { series: 'up{job="alpha", instance="no-daemon"}', values: 1x30 }
      - { series: 'belay_up{job="alpha", instance="no-daemon"}', values: 0x30 }
      - { series: 'up{job="alpha", instance="gone"}', values: 1 1 0x28 }
      - { series: 'belay_up{job="alpha", instance="gone"}', values: 1 1 stale }
      - { series: 'up{job="belay", instance="never-there"}', values: 0x30 }
      - { series: 'up{job="node", instance="another-program"}', values: 0x30 }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="BelayDown", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{instance="no-daemon"}', value: 1 }
          - { labels: '{instance="gone"}', value: 1 }
          - { labels: '{instance="never-there"}', value: 1 }
  # BelayAlarm fires once for each name, whichever hosts report it, and without a name for an older Belay.
  - interval: 1m
    input_series:
      - { series: 'belay_alarms_by_name{job="alpha", instance="node1", name="vm-down"}', values: 2x30 }
      - { series: 'belay_alarms_by_name{job="alpha", instance="node2", name="vm-down"}', values: 2x30 }
      - { series: 'belay_alarms_by_name{job="alpha", instance="node1", name="host-missing"}', values: 0x30 }
      - { series: 'belay_alarms{job="alpha", instance="node1"}', values: 2x30 }
      - { series: 'belay_alarms{job="older", instance="node3"}', values: 1x30 }
    promql_expr_test:
      - expr: count by (job, name) (ALERTS{alertname="BelayAlarm", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{job="alpha", name="vm-down"}', value: 1 }
          - { labels: '{job="older"}', value: 1 }
