-- Derives the status of single rows, for balances and lookups. The column `standing` is that status.
--
-- A row's current entry in the ledger (`row_entries`) names its batch and its position there. A batch is the rows of
-- one query in one build, or in one skip, by which a person marks rows as already sent or writes them off. Several jobs
-- can have a file with that batch's rows, such as the members of a set, replacements and resends. The status follows
-- from the outcomes of those jobs, and from the partner's answers to them.
--
-- `job_answers` sums up all answers to one job. An answer part (`answer_parts`) is the section of an answer that is
-- about one file. A finding (findings_about) is what such a part says about one row.

-- Sequential scans are off, because a plan that was cached while the tables were small would scan a whole table for
-- each row. Hash joins are on for the final join of many rows with few files, even if the connection has them off.
CREATE FUNCTION status_of_rows(keys uuid[])
RETURNS TABLE (place bigint, standing text, digest bigint, built_at timestamptz, job uuid, created_by text)
LANGUAGE plpgsql STABLE SET enable_hashjoin = on SET work_mem = '32MB' SET enable_seqscan = off AS $$
BEGIN
    RETURN QUERY
    WITH found AS MATERIALIZED (
        SELECT one.place, one.key, entry.*
        FROM unnest(keys) WITH ORDINALITY AS one (key, place)
        LEFT JOIN LATERAL (
            SELECT stored.batch_id, stored.position, stored.digest
            FROM row_entries AS stored
            WHERE stored.key = one.key AND is_current
            LIMIT 1
        ) AS entry ON true
    ),
    -- One row for each job whose file has rows of these batches, with the status that applies to the file as a whole. A
    -- batch without a job, such as a skip, gets one row for all its positions.
    file AS (
        SELECT batch.id, batch.built_at, (carrier.job).id AS job, (carrier.job).created_at,
               creation_limit(batch) AS created_by,
               coalesce(carrier.positions, '{[0,)}') AS positions, summary.refused_rows > 0 AS has_refusals,
               -- The answer parts whose refusals a person has written off, while later refusals may still be undecided.
               CASE WHEN summary.refused_rows > 0 THEN written_off_parts((carrier.job).id) END AS decided_parts,
               -- The partner has refused rows without saying which, so any row that no answer names may be one of them.
               -- That is so if its counts do not match the file or the rows that it names, if it refuses a group of
               -- rows as a whole, or if it names no refused row. `accepts_the_rest` means that unnamed rows count as
               -- accepted.
               summary.result = 'partly_accepted'
                   AND NOT summary.accepts_the_rest
                   AND (
                       summary.counts_disagree OR summary.refused_groups > 0 OR summary.refused_rows = 0
                   ) AS has_unnamed_refusals,
               CASE
                   WHEN summary.result IN ('partly_accepted', 'refused')
                       THEN refusals_are_written_off((carrier.job).id)
               END AS is_written_off,
               CASE
                   -- A skip takes effect only once it is finished, which sets `built_at`.
                   WHEN batch.kind = 'skip' THEN CASE WHEN batch.built_at IS NULL THEN 'owed' ELSE 'written_off' END
                   WHEN rows_outcome = 'pending' THEN 'on_its_way'
                   -- `is_disputed` means that the partner has refused the whole file, and also accepted some or all of
                   -- it.
                   WHEN rows_outcome = 'in_doubt' OR summary.is_disputed THEN 'in_doubt'
                   WHEN rows_outcome IS DISTINCT FROM 'arrived' THEN 'owed'
                   WHEN summary.result = 'refused' THEN 'refused'
                   -- The file has arrived, but its set is incomplete, so the partner may not have imported it.
                   WHEN is_unconfirmed_member(carrier.job) THEN 'in_doubt'
                   -- Later evidence contradicts the delivery. That does not count if it was a refusal which a second
                   -- reading of the answer has taken back.
                   WHEN EXISTS (
                       SELECT FROM events
                       WHERE job_id = (carrier.job).id
                         AND type = 'job.contradicted'
                         AND detail ->> 'status' = 'Completed'
                         AND NOT was_misread(job_id, detail)
                   ) THEN 'in_doubt'
                   ELSE 'delivered'
               END AS standing
        FROM row_batches AS batch
        LEFT JOIN LATERAL (
            -- `OFFSET 0` keeps the planner from merging a subquery into the outer query. Here, that makes it compute
            -- the outcome once for each job. Further down, it keeps the lookups of findings row by row.
            SELECT one.*, outcome_of_rows(one.job) AS rows_outcome FROM jobs_with_batch(batch) AS one OFFSET 0
        ) AS carrier ON true
        LEFT JOIN LATERAL (SELECT * FROM job_answers WHERE job_id = (carrier.job).id LIMIT 1) AS summary ON true
        WHERE batch.id = ANY (ARRAY(SELECT DISTINCT batch_id FROM found))
    ),
    -- If several files have the same row, the one that got furthest decides its status: delivered comes first, then
    -- refused, in_doubt, on_its_way and the rest. Among equals, the oldest job decides. `own_positions` are the
    -- positions that a file decides.
    deciding AS MATERIALIZED (
        SELECT file.*,
               positions - coalesce(
                   range_agg(positions) OVER (
                       PARTITION BY id
                       ORDER BY array_position('{delivered,refused,in_doubt,on_its_way}', file.standing),
                                created_at ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING
                   ),
                   '{}'
               ) AS own_positions
        FROM file
    )
    SELECT found.place,
           CASE
               -- The partner has refused this row. The first two tests are cheap, and spare most rows the third. The
               -- refusal is disputed if the partner has also accepted the row.
               WHEN has_refusals
                   AND EXISTS (SELECT FROM findings_about(found.key) WHERE result = 'refused' OFFSET 0)
                   AND (verdict_of_row(deciding.job, found.key)).result = 'refused'
               THEN CASE
                   WHEN (verdict_of_row(deciding.job, found.key)).is_disputed THEN 'in_doubt'
                   WHEN is_written_off OR is_refused_in(decided_parts, found.key) THEN 'written_off'
                   ELSE 'refused'
               END
               WHEN deciding.standing = 'refused' AND is_written_off THEN 'written_off'
               WHEN deciding.standing = 'delivered'
                   AND has_unnamed_refusals
                   AND NOT EXISTS (
                       SELECT FROM findings_about(found.key) AS finding
                       JOIN answer_parts AS answer_part ON answer_part.id = finding.part_id
                       WHERE finding.result = 'accepted' AND answer_part.job_id = deciding.job
                       OFFSET 0
                   ) THEN 'in_doubt'
               WHEN found.batch_id IS NOT NULL THEN coalesce(deciding.standing, 'owed')
           END,
           found.digest, deciding.built_at, deciding.job, deciding.created_by COLLATE "default"
    FROM found
    LEFT JOIN deciding ON deciding.id = found.batch_id AND found.position <@ own_positions;
END $$;
COMMENT ON FUNCTION status_of_rows IS
    'Returns the status of the latest recorded version of each row, and the job whose file has it. `keys` are digests '
    'of row keys, and `place` is the index in keys, from 1. `standing` is delivered, on_its_way (its file is still to '
    'be sent), in_doubt (the partner may or may not have it), refused, owed or decided_parts, or null if the row has '
    'no current entry. `digest` is that of the recorded values, and built_at is when the row''s batch was finished. '
    'created_by is a time in ISO format, and not a person: the recorded row was created in the source no later than '
    'that. A source row with the same key and a later creation time is therefore a new row that reuses the key.';
