-- Which attempts count: as a possible delivery, and against a job's limit.

-- A login that the partner refuses holds the destination, whoever met it.
GRANT UPDATE (attention_since, attention_why) ON destinations TO waybill_recovery, waybill_reconciler;

-- A replacement that found an earlier replacement's file keeps further ones away, but not that one's correction.
DROP INDEX uq_export_jobs_one_replacement;
CREATE UNIQUE INDEX uq_export_jobs_one_replacement ON export_jobs (tenant_id, replaces_job_id)
    WHERE replaces_job_id IS NOT NULL AND status NOT IN ('Canceled', 'Rejected', 'Stopped', 'Failed');
CREATE UNIQUE INDEX uq_export_jobs_none_after_found ON export_jobs (tenant_id, replaces_job_id)
    WHERE replaces_job_id IS NOT NULL
      AND (status NOT IN ('Canceled', 'Rejected', 'Stopped', 'Failed', 'Completed') OR failure_reason = 'OriginalDelivered');
