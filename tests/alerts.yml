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
            exp_annotations: &down { summary: "Deliveries have stopped: the database is down, or no worker or upkeep host is running." }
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
            exp_annotations: { summary: "Waybill has stopped retrying some notifications for broker." }
  - name: a purge has failed, has never succeeded or has failed under systemd; others have succeeded, still run or are not ours
    interval: 1m
    input_series:
      - { series: 'kube_cronjob_status_last_schedule_time{namespace="failed", cronjob="waybill-purge"}', values: 200x240 }
      - { series: 'kube_cronjob_status_last_successful_time{namespace="failed", cronjob="waybill-purge"}', values: 110x240 }
      - { series: 'kube_cronjob_status_last_schedule_time{namespace="never", cronjob="shop-waybill-purge"}', values: 200x240 }
      - { series: 'kube_cronjob_status_last_schedule_time{namespace="well", cronjob="waybill-purge"}', values: 200x240 }
      - { series: 'kube_cronjob_status_last_successful_time{namespace="well", cronjob="waybill-purge"}', values: 210x240 }
      - { series: 'kube_cronjob_status_last_schedule_time{namespace="runs", cronjob="waybill-purge"}', values: 100x200 200x40 }
      - { series: 'kube_cronjob_status_last_successful_time{namespace="runs", cronjob="waybill-purge"}', values: 110x240 }
      - { series: 'kube_cronjob_status_last_schedule_time{namespace="failed", cronjob="cache-purge"}', values: 200x240 }
      - { series: 'node_systemd_unit_state{instance="a", name="waybill-purge.service", state="failed"}', values: 1x240 }
      - { series: 'node_systemd_unit_state{instance="b", name="waybill-purge.service", state="failed"}', values: 0x240 }
    alert_rule_test:
      - eval_time: 4h
        alertname: WaybillPurgeFails
        exp_alerts:
          - exp_labels: { severity: warning, namespace: failed, cronjob: waybill-purge }
            exp_annotations: &purge { summary: "The latest purge has not succeeded, so history stays longer than it should." }
          - exp_labels: { severity: warning, namespace: never, cronjob: shop-waybill-purge }
            exp_annotations: *purge
          - exp_labels: { severity: warning, instance: a }
            exp_annotations: *purge
