-- store::decisions_about_jobs
-- Finds people's decisions about these jobs in the audit log. A command such as retry or give-up has an `action.*`
-- entry, and also records each of its steps as a request of its own (`job.*`). So that no decision is listed twice, an
-- `action.*` entry counts only for outcomes that have no step about the job. The outcome 'Released' means that rows are
-- sent again, and `job.look` asks for a check of the partner's server.
WITH kinds (action, outcome, kind) AS (
    VALUES ('job.approve', 'Approved', 'approved'), ('job.give_up', 'GivenUp', 'gave_up'),
           ('job.cancel', 'Canceled', 'canceled'), ('job.cancel', 'StopRequested', 'canceled'),
           ('job.reconcile', 'Reconciled', 'settled'), ('job.correct', 'Corrected', 'settled'),
           ('job.replace', 'Created', 'retried'), ('job.resend', 'Created', 'resent'), ('job.look', 'Due', 'checked'),
           ('action.retry', 'Released', 'retried_rows'), ('action.resend', 'Released', 'resent_rows'),
           ('action.give_up', 'WrittenOff', 'wrote_off_rows'), ('action.give_up', 'Dismissed', 'gave_up')
)
SELECT jsonb_build_object(
           'job', asked, 'at', entry.recorded_at, 'by', actor, 'reason', detail ->> 'reason',
           'kind', CASE WHEN kind = 'gave_up' AND describe_refusal(subject) @> jsonb_build_object('by', actor, 'reason', detail ->> 'reason')
                        THEN 'refused' ELSE kind END
       ) AS "decision!: Json<Decision>"
FROM unnest($1::uuid[]) AS asked
CROSS JOIN LATERAL (SELECT DISTINCT unnest(ARRAY[id, member_of]) AS id FROM export_jobs WHERE id = asked) AS related
CROSS JOIN LATERAL (SELECT one AS subject FROM export_jobs AS one WHERE id = related.id OFFSET 0) AS found
CROSS JOIN LATERAL (SELECT * FROM audit WHERE target = related.id::text OFFSET 0) AS entry
JOIN kinds USING (action, outcome)
WHERE related.id = asked OR kind IN ('approved', 'gave_up')
ORDER BY entry.id
