-- store::receive_wakeups
-- $1 worker, $2 token, $3 the destinations that it serves, $4 most wake-ups, $5 seconds for which they are held.
--
-- Only the first few wake-ups of each destination are read from the index, so a long backlog costs no more than a short
-- one. Twice as many candidates as needed are read, so that those which other workers have locked can be skipped.
-- `turn` numbers the wake-ups of a destination. Within a priority, every destination's first comes before any other's
-- second.
--
-- The parameters are wrapped in subqueries, so that one cached plan serves all calls. Planning would cost more than
-- running.
WITH RECURSIVE sorted AS MATERIALIZED (
    SELECT ARRAY(SELECT unnest((SELECT $3::uuid[])) ORDER BY 1) AS ids),
-- Finds the destinations that have wake-ups with a loose index scan. Each step jumps to the next served destination,
-- and from there to the next one that has a wake-up. So idle destinations and those of other hosts are not read one by
-- one.
waiting (id) AS (
    SELECT (SELECT destination_id FROM wakeups WHERE destination_id >= ids[1] ORDER BY destination_id LIMIT 1)
    FROM sorted
    UNION ALL
    SELECT (SELECT destination_id FROM wakeups WHERE destination_id >= ids[width_bucket(waiting.id, ids) + 1]
            ORDER BY destination_id LIMIT 1)
    FROM waiting, sorted WHERE waiting.id IS NOT NULL),
offered AS MATERIALIZED (
    SELECT first.message_id, first.priority, first.turn, served.place
    FROM (SELECT id, place FROM waiting, array_position((SELECT $3::uuid[]), id) AS place WHERE place IS NOT NULL) AS served
    CROSS JOIN LATERAL (
        -- Each priority is scanned separately, so that wake-ups which are not ready yet are never read.
        WITH RECURSIVE level (priority) AS (
            SELECT 32768
            UNION ALL
            SELECT (SELECT wakeups.priority FROM wakeups
                    WHERE destination_id = served.id AND wakeups.priority < level.priority
                    ORDER BY wakeups.priority DESC LIMIT 1)
            FROM level WHERE level.priority IS NOT NULL)
        SELECT due.message_id, level.priority, row_number() OVER () AS turn
        FROM level
        CROSS JOIN LATERAL (
            SELECT message_id
            FROM wakeups
            WHERE destination_id = served.id
              AND wakeups.priority = level.priority
              AND ready_at <= (SELECT clock_timestamp())
              AND (taken_until IS NULL OR taken_until <= clock_timestamp())
            ORDER BY ready_at
            LIMIT (SELECT 2 * $4::bigint)) AS due
        LIMIT (SELECT 2 * $4::bigint)) AS first
    ORDER BY first.priority DESC, first.turn, served.place
    LIMIT (SELECT 2 * $4::bigint)),
ready AS (
    SELECT wakeup.message_id, offered.priority, offered.turn, offered.place
    FROM wakeups AS wakeup
    JOIN offered ON offered.message_id = wakeup.message_id
    -- Once the row is locked, check again that no worker holds it. A wake-up that was handed back with a delay in the
    -- meantime may be received too early once, which only costs an extra read of the job.
    WHERE wakeup.message_id = ANY (ARRAY(SELECT message_id FROM offered))
      AND (wakeup.taken_until IS NULL OR wakeup.taken_until <= clock_timestamp())
    ORDER BY offered.priority DESC, offered.turn, offered.place
    LIMIT (SELECT $4::bigint)
    FOR UPDATE OF wakeup SKIP LOCKED),
taken AS (
    UPDATE wakeups AS wakeup
    SET taken_by = $1,
        taken_token = $2,
        taken_until = clock_timestamp() + make_interval(secs => $5),
        deliveries = wakeup.deliveries + 1
    FROM ready
    WHERE wakeup.message_id = ready.message_id
    RETURNING wakeup.message_id, wakeup.job_id, wakeup.destination_id, wakeup.deliveries, ready.priority, ready.turn, ready.place)
SELECT message_id AS "message_id!",
       job_id AS "job_id!",
       destination_id AS "destination_id!",
       deliveries AS "deliveries!"
FROM taken
ORDER BY priority DESC, turn, place
