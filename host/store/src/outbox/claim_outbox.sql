-- store::claim_outbox
-- $1 owner, $2 token, $3 page size, $4 lease in seconds, $5 channel.
--
-- `level` lists the priorities in use, from the highest down. The index is scanned for each of them separately, so
-- entries that are not ready yet are never read. FOR UPDATE checks the conditions again on the newest version of each
-- row, so a locked entry stays due until the statement ends.
WITH RECURSIVE level (priority) AS (
    SELECT 32768
    UNION ALL
    SELECT (SELECT entry.priority FROM outbox_claims AS entry
            WHERE channel = $5 AND finished_at IS NULL AND dead_lettered_at IS NULL AND entry.priority < level.priority
            ORDER BY entry.priority DESC LIMIT 1)
    FROM level WHERE level.priority IS NOT NULL),
due AS (
    SELECT ready.message_id
    FROM level
    CROSS JOIN LATERAL (
        SELECT message_id
        FROM outbox_claims AS entry
        WHERE channel = $5
          AND finished_at IS NULL
          AND dead_lettered_at IS NULL
          AND entry.priority = level.priority
          AND ready_at <= (SELECT clock_timestamp())
          AND (expires_at IS NULL OR expires_at <= clock_timestamp())
        ORDER BY ready_at, message_id
        LIMIT $3
        FOR UPDATE SKIP LOCKED) AS ready
    LIMIT $3),
claimed AS (
    UPDATE outbox_claims AS entry
    SET owner = $1,
        token = $2,
        claimed_at = clock_timestamp(),
        expires_at = clock_timestamp() + make_interval(secs => $4),
        claims = entry.claims + 1
    WHERE entry.message_id = ANY (ARRAY(SELECT message_id FROM due))
    RETURNING entry.message_id, entry.priority, entry.ready_at, entry.claims, entry.failures)
SELECT claimed.message_id AS "message_id!",
       (SELECT job_id FROM outbox WHERE outbox.message_id = claimed.message_id),
       claimed.claims AS "claims!",
       claimed.failures AS "failures!"
FROM claimed
ORDER BY claimed.priority DESC, claimed.ready_at, claimed.message_id
