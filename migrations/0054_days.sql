-- The files that were due in a span of time, for the day's page and for each partner's last days.

-- Most deliveries have no deadline, and an index without them shows that much sooner than the primary key.
CREATE INDEX ix_deliveries_with_deadline ON deliveries (original_job_id) WHERE deadline IS NOT NULL;

-- A contradiction that the console had stopped showing does not come back with the upgrade.
INSERT INTO problems (tenant_id, destination_id, delivery_key, closed_at, closed_as, dismissed_by, dismissed_because, state, job_id)
SELECT DISTINCT ON (job.tenant_id, job.delivery_key)
       job.tenant_id, job.destination_id, job.delivery_key, clock_timestamp(), 'dismissed', 'The upgrade',
       'evidence against its outcome was more than 30 days old', 'contradicted', job.id
FROM events JOIN export_jobs AS job ON job.id = events.job_id
WHERE events.type = 'job.contradicted' AND events.detail ->> 'status' = job.status
  AND NOT EXISTS (SELECT FROM problems WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key);
