# Tests of the alert rules, for `promtool test rules`: two installations in one Prometheus do not hide each other.
rule_files: [../deploy/alerts.yml]
tests:
  - name: one has lost its database, one has vanished, and one has lost only one of its hosts
    interval: 1m
    input_series:
      - { series: 'waybill_database_up{job="production", instance="a"}', values: 1 0x60 }
      - { series: 'waybill_database_up{job="waybill", namespace="gone", instance="b"}', values: 1 stale }
      - { series: 'waybill_database_up{job="waybill", namespace="staging", instance="c"}', values: 1 stale }
      - { series: 'waybill_database_up{job="waybill", namespace="staging", instance="d"}', values: 1x60 }
    alert_rule_test:
      - eval_time: 1h
        alertname: WaybillDown
        exp_alerts:
          - exp_labels: { severity: critical, job: production }
            exp_annotations: &down { summary: "Nothing is delivered: the database, the workers or upkeep are away." }
          - exp_labels: { severity: critical, job: waybill, namespace: gone }
            exp_annotations: *down
  - name: no host was ever seen
    alert_rule_test:
      - eval_time: 5m
        alertname: WaybillDown
        exp_alerts: [{ exp_labels: { severity: critical }, exp_annotations: *down }]
  - name: a finding that is acknowledged in one stays quiet while the other has the same
    interval: 1m
    input_series:
      - { series: 'waybill_outbox_entries{job="production", channel="broker", state="dead"}', values: 1x5 }
      - { series: 'waybill_doctor_findings{job="production", check="dead_letters"}', values: 0x5 }
      - { series: 'waybill_outbox_entries{job="staging", channel="broker", state="dead"}', values: 1x5 }
      - { series: 'waybill_doctor_findings{job="staging", check="dead_letters"}', values: 1x5 }
    alert_rule_test:
      - eval_time: 5m
        alertname: WaybillDeadLetters
        exp_alerts:
          - exp_labels: { severity: warning, job: staging, channel: broker }
            exp_annotations: { summary: "The outbox has given up on entries for broker." }
