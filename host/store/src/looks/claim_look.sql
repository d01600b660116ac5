-- store::claim_look
-- Leases one due check of the partner's server. $1 owner, $2 token, $3 lease in seconds, $4 the destinations that this
-- host serves, $5 the seconds after which a check is long overdue.
--
-- The first few due checks of each destination are read from the index, so checks that are due later or belong to other
-- destinations cost nothing. Unknown outcomes come before the routine checks for acknowledgments.
WITH offered AS MATERIALIZED (
    SELECT first.*
    FROM unnest($4::uuid[]) AS served (id)
    CROSS JOIN (VALUES ('outcome'), ('acknowledgment')) AS wanted (purpose)
    CROSS JOIN LATERAL (
        SELECT job_id, attempt_id, purpose, next_at
        FROM looks
        WHERE ended_at IS NULL AND destination_id = served.id AND purpose = wanted.purpose
          AND next_at <= (SELECT clock_timestamp())
          AND (token IS NULL OR expires_at < clock_timestamp())
        ORDER BY next_at LIMIT 8) AS first
    UNION ALL
    -- Checks that are long overdue, because no host serves their destination or its hosts are busy. If the attempt
    -- never passed the publish fence, any host can settle the outcome from the job's row alone.
    (SELECT job_id, attempt_id, purpose, next_at
     FROM looks
     WHERE ended_at IS NULL AND purpose = 'outcome'
       AND next_at < (SELECT clock_timestamp() - make_interval(secs => $5))
       AND (token IS NULL OR expires_at < clock_timestamp())
       AND (SELECT status = 'OutcomeUnknown' AND publish_intended_at IS NULL FROM export_jobs WHERE id = job_id)
     ORDER BY next_at LIMIT 8)
    ORDER BY purpose DESC, next_at LIMIT 16),
due AS (
    SELECT look.job_id, look.attempt_id
    FROM offered
    JOIN looks AS look USING (job_id, attempt_id)
    -- The conditions are repeated, so that they are checked again once the row is locked.
    WHERE look.ended_at IS NULL AND look.next_at <= clock_timestamp() AND (look.token IS NULL OR look.expires_at < clock_timestamp())
    ORDER BY offered.purpose DESC, offered.next_at
    LIMIT 1
    FOR UPDATE OF look SKIP LOCKED)
UPDATE looks AS look
SET owner = $1, token = $2, expires_at = clock_timestamp() + make_interval(secs => $3)
FROM due
WHERE (look.job_id, look.attempt_id) = (due.job_id, due.attempt_id)
RETURNING look.job_id, look.attempt_id, look.destination_id AS "destination_id!", look.purpose, look.looks, look.last_found,
          coalesce(look.until < clock_timestamp(), false) AS "last!"
