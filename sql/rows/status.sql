-- Derives the status of single rows, for balances and lookups. The column `standing` is that status.
--
-- A row's current entry in the ledger names its batch, which is the rows of one query in one build or skip. Several
-- jobs can have a file with that batch's rows, such as the members of a set, replacements and resends. The status
-- follows from the outcomes of those jobs, and from the partner's answers to them.

-- Sequential scans are off, because a plan that was cached while the tables were small would scan a whole table for
-- each row.
CREATE FUNCTION status_of_rows(keys uuid[])
RETURNS TABLE (place bigint, standing text, digest bigint, built_at timestamptz, job uuid, created_by text)
LANGUAGE plpgsql STABLE SET enable_hashjoin = on SET work_mem = '32MB' SET enable_seqscan = off AS $$
BEGIN
    RETURN QUERY
    WITH found AS MATERIALIZED (
        SELECT one.place, one.key, entry.*
        FROM unnest(keys) WITH ORDINALITY AS one (key, place)
        LEFT JOIN LATERAL (
            SELECT own.batch_id, own.position, own.digest
            FROM row_entries AS own
            WHERE own.key = one.key AND is_current
            LIMIT 1
        ) AS entry ON true
    ),
    -- One row for each job whose file has rows of these batches, with the status that applies to the file as a whole.
    file AS (
        SELECT batch.id, batch.built_at, (carrier.job).id AS job, (carrier.job).created_at,
               creation_limit(batch) AS created_by,
               coalesce(carrier.positions, '{[0,)}') AS positions, answers.refused_rows > 0 AS has_refusals,
               CASE WHEN answers.refused_rows > 0 THEN written_off_parts((carrier.job).id) END AS written_off,
               -- The partner has refused rows without saying which, so any row that no answer names may be one of them.
               answers.result = 'partly_accepted'
                   AND NOT answers.accepts_the_rest
                   AND (
                       answers.counts_disagree OR answers.refused_groups > 0 OR answers.refused_rows = 0
                   ) AS has_unnamed_refusals,
               CASE
                   WHEN answers.result IN ('partly_accepted', 'refused')
                       THEN refusals_are_written_off((carrier.job).id)
               END AS is_given_up,
               CASE
                   WHEN batch.kind = 'skip' THEN CASE WHEN batch.built_at IS NULL THEN 'owed' ELSE 'written_off' END
                   WHEN rows_outcome = 'pending' THEN 'on_its_way'
                   WHEN rows_outcome = 'in_doubt' OR answers.is_disputed THEN 'in_doubt'
                   WHEN rows_outcome IS DISTINCT FROM 'arrived' THEN 'owed'
                   WHEN answers.result = 'refused' THEN 'refused'
                   WHEN is_unconfirmed_member(carrier.job) THEN 'in_doubt'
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
            SELECT one.*, outcome_of_rows(one.job) AS rows_outcome FROM jobs_with_batch(batch) AS one OFFSET 0
        ) AS carrier ON true
        LEFT JOIN LATERAL (SELECT * FROM job_answers WHERE job_id = (carrier.job).id LIMIT 1) AS answers ON true
        WHERE batch.id = ANY (ARRAY(SELECT DISTINCT batch_id FROM found))
    ),
    -- If several files have the same row, the one that got furthest decides its status. `own_positions` are the
    -- positions that a file decides.
    part AS MATERIALIZED (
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
               WHEN has_refusals
                   AND EXISTS (SELECT FROM findings_about(found.key) WHERE result = 'refused' OFFSET 0)
                   AND (verdict_of_row(part.job, found.key)).result = 'refused'
               THEN CASE
                   WHEN (verdict_of_row(part.job, found.key)).is_disputed THEN 'in_doubt'
                   WHEN is_given_up OR is_refused_in(written_off, found.key) THEN 'written_off'
                   ELSE 'refused'
               END
               WHEN part.standing = 'refused' AND is_given_up THEN 'written_off'
               WHEN part.standing = 'delivered'
                   AND has_unnamed_refusals
                   AND NOT EXISTS (
                       SELECT FROM findings_about(found.key) AS said
                       JOIN answer_parts AS answer_part ON answer_part.id = said.part_id
                       WHERE said.result = 'accepted' AND answer_part.job_id = part.job
                       OFFSET 0
                   ) THEN 'in_doubt'
               WHEN found.batch_id IS NOT NULL THEN coalesce(part.standing, 'owed')
           END,
           found.digest, part.built_at, part.job, part.created_by COLLATE "default"
    FROM found
    LEFT JOIN part ON part.id = found.batch_id AND found.position <@ own_positions;
END $$;
COMMENT ON FUNCTION status_of_rows IS
    'Returns the status of the latest recorded version of each row, and the job whose file has it. `place` is the '
    'index in keys. `standing` is delivered, on_its_way, in_doubt, refused, owed or written_off, or null if the row '
    'has no current entry. `digest` is that of the recorded values, and created_by is the creation_limit of the row''s '
    'batch.';
