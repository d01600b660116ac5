-- store::concerns
-- Lists the newest open concerns of each kind (see sql/reports/concerns.sql). `identity` names a concern independently of
-- its text, so that a snooze still applies when the text changes.
SELECT kind AS "kind!", tenant_id AS "tenant!", id AS "destination!", name AS "destination_name!", job_id AS job, subject AS "subject!",
       why, answer_id AS answer,
       -- The doctor counts unknown outcomes by destination, so they are snoozed together.
       id || '/' || CASE WHEN kind IN ('unknown_outcomes', 'needs_attention') THEN ''
                         WHEN kind = 'rows_missed' THEN subject || '/' || why
                         ELSE coalesce(answer_id::text, job_id::text, nullif(subject, name), '') END AS "identity!",
       (SELECT created_at FROM export_jobs
        WHERE id = (SELECT coalesce(replaces_job_id, id) FROM export_jobs WHERE id = ranked.job_id)) AS "created_at?: _"
FROM (SELECT *, row_number() OVER (PARTITION BY kind ORDER BY
                 (SELECT created_at FROM export_jobs WHERE export_jobs.id = job_id) DESC,
                 (SELECT listed_at FROM answers WHERE answers.id = answer_id) DESC, name, subject) AS place
      FROM concerns_among($1, $2),
           LATERAL (SELECT id, tenant_id, name FROM destinations WHERE id = destination_id OFFSET 0) AS destination) AS ranked
WHERE coalesce(place <= $3, true) ORDER BY place
