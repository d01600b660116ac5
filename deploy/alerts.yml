# Alert rules for Prometheus. docs/guides/operation/monitoring.md explains each.
# Installations are distinguished by the labels job and namespace, which every rule keeps.
# Every host reports the gauges of the whole installation, so they are joined with max.
# The rules that also query waybill_doctor_findings do not fire while those findings are snoozed.
groups:
  - name: waybill
    rules:
      - alert: WaybillDown
        expr: >-
          (
            group by (job, namespace) (last_over_time(waybill_database_up[7d]))
            unless on (job, namespace) waybill_database_up == 1
          )
          or absent_over_time(waybill_database_up[7d])
          or max by (job, namespace) (waybill_doctor_findings{check="hosts"}) > 0
        for: 3m
        labels: { severity: critical }
        annotations: { summary: "Deliveries have stopped: the database is down, or no worker or upkeep host is running." }
      - alert: WaybillHeldAfterRestore
        expr: max by (job, namespace) (waybill_doctor_findings{check="restore"}) > 0
        labels: { severity: critical }
        annotations: { summary: "Recovery mode is blocking all jobs after a database restore or failover." }
      - alert: WaybillNotDelivered
        expr: max by (job, namespace, tenant, destination) (waybill_undelivered_files) > 0
        for: 2m
        labels: { severity: critical }
        annotations: { summary: "{{ $labels.destination }} is owed files that failed, were refused or are overdue." }
      - alert: WaybillContradiction
        expr: sum by (job, namespace) (increase(waybill_contradictions_total[1h])) > 0
        labels: { severity: critical }
        annotations: { summary: "Evidence contradicts a recorded outcome." }
      - alert: WaybillPersonNeeded
        expr: max by (job, namespace, check) (waybill_doctor_findings{check=~"small_export|unclear_answer|answer_needs_person|answers_not_fetched|other_files_taken|answer_overdue|order_blocked|calendar_ended|disabled_owes|jobs_lost|retired_owes|serial_held|rows_held|rows_question|rows_missed|rows_without_job|rows_backlog|rows_limited|source_behind|period_may_lack_rows|query_fails|balance_failed|standing_order_held|unknown_file|name_taken|schedule_stuck|open_periods|schedule_overdue|schedules_overlap|query_changed|hosts_disagree"}) > 0
        for: 2m
        labels: { severity: critical }
        annotations: { summary: "Deliveries need attention ({{ $labels.check }}). Run waybill doctor." }
      - alert: WaybillApprovalWaits
        expr: max by (job, namespace) (waybill_doctor_findings{check="approval"}) > 0
        for: 30m
        labels: { severity: warning }
        annotations: { summary: "Files are waiting for approval." }
      - alert: WaybillOutcomeUnknown
        expr: >-
          max by (job, namespace, tenant, destination) (waybill_jobs{state="OutcomeUnknown"}) > 0
          and on (job, namespace) max by (job, namespace) (waybill_doctor_findings{check="unknown_outcomes"}) > 0
        for: 30m
        labels: { severity: warning }
        annotations: { summary: "It is not known whether a file reached {{ $labels.destination }}." }
      - alert: WaybillDestinationNeedsAttention
        expr: max by (job, namespace) (waybill_doctor_findings{check="needs_attention"}) > 0
        labels: { severity: critical }
        annotations: { summary: "A destination needs attention, and its jobs are blocked." }
      - alert: WaybillJobsWaiting
        expr: max by (job, namespace, check) (waybill_doctor_findings{check=~"oldest_queued|unserved"}) > 0
        for: 10m
        labels: { severity: warning }
        annotations: { summary: "Jobs are due but are not starting." }
      - alert: WaybillSerialRunsOut
        expr: max by (job, namespace) (waybill_doctor_findings{check="serial_runs_out"}) > 0
        labels: { severity: warning }
        annotations: { summary: "A destination has few serial numbers left." }
      - alert: WaybillSweptOften
        expr: >-
          max by (job, namespace, tenant, destination) (waybill_jobs_swept_often) > 0
          and on (job, namespace) max by (job, namespace) (waybill_doctor_findings{check="swept_often"}) > 0
        labels: { severity: warning }
        annotations: { summary: "Workers are not receiving job notifications for {{ $labels.destination }}." }
      - alert: WaybillDeadLetters
        expr: >-
          max by (job, namespace, channel) (waybill_outbox_entries{state="dead"}) > 0
          and on (job, namespace) max by (job, namespace) (waybill_doctor_findings{check="dead_letters"}) > 0
        labels: { severity: warning }
        annotations: { summary: "Waybill has stopped retrying some notifications for {{ $labels.channel }}." }
      - alert: WaybillLeasesLost
        expr: >-
          sum by (job, namespace) (increase(waybill_takeovers_total[1h])) > 20
          or sum by (job, namespace) (increase(waybill_leases_lost_total[1h])) > 5
        labels: { severity: warning }
        annotations: { summary: "Workers keep crashing, or stall for longer than their lease." }
      # The purge is no host, so its result comes from kube-state-metrics, or from node_exporter's collector for systemd.
      - alert: WaybillPurgeFails
        expr: >-
          group by (job, namespace, instance) (node_systemd_unit_state{name="waybill-purge.service", state="failed"} == 1)
          or group by (job, namespace, cronjob) (
            kube_cronjob_status_last_schedule_time{cronjob=~".*waybill.*-purge"}
            unless kube_cronjob_status_last_successful_time >= kube_cronjob_status_last_schedule_time
          )
        for: 3h
        labels: { severity: warning }
        annotations: { summary: "The latest purge has not succeeded, so history stays longer than it should." }
      - alert: WaybillDoctorFinding
        expr: >-
          max by (job, namespace, check) (waybill_doctor_findings{
            check=~"bundles|logins|refused_recipients|reload|keys|broker|undrained|unsent_events|expired_claims|frequent_reclaims|duplicate_workers|clock|disk|database_disk|journal_gap|expiry|database_settings"
          }) > 0
        for: 10m
        labels: { severity: warning }
        annotations: { summary: "waybill doctor reports {{ $labels.check }}." }
      - alert: WaybillDoctorNote
        expr: >-
          max by (job, namespace, check) (waybill_doctor_findings{
            check=~"removed_schedules|schedule_warnings|calendar_ends|hosts_keep_secrets_apart|retries|claim_leases|needs_restart|signs_finished_files|expiry_unknown|rows_to_follow|source_in_doubt|query_unchecked|deletions_unsent|several_finished_values"
          }) > 0
        for: 1d
        labels: { severity: info }
        annotations: { summary: "waybill doctor has noted {{ $labels.check }} for a day." }
