-- Derives the status of single rows, for balances and lookups. The column `standing` is that status.
--
-- A row's current entry names its batch and its position there. Several jobs can have a file with that batch's rows,
-- such as the members of a set, replacements and resends. The status follows from the outcomes of those jobs, and from
-- the partner's answers to them.

CREATE FUNCTION files_of_batches(batches bigint[])
RETURNS TABLE (
    id bigint, own_positions int4multirange, job uuid, standing text, has_refusals boolean,
    has_unnamed_refusals boolean, is_written_off boolean, decided_parts bigint[], may_repeat boolean,
    built_at timestamptz, created_by text
)
LANGUAGE plpgsql STABLE ROWS 10 SET enable_seqscan = off SET plan_cache_mode = force_generic_plan AS $$
#variable_conflict use_column
BEGIN
    RETURN QUERY
    WITH file AS (
        SELECT batch.id, batch.built_at, (carrier.job).id AS job, (carrier.job).created_at,
               creation_limit(batch) AS created_by,
               coalesce(carrier.positions, '{[0,)}') AS positions, summary.refused_rows > 0 AS has_refusals,
               -- The answer parts whose refusals a person has written off, while later refusals may still be undecided.
               CASE WHEN summary.refused_rows > 0 THEN written_off_parts((carrier.job).id) END AS decided_parts,
               -- The partner has refused rows without saying which, so any row that no answer names may be one of them.
               -- That is so if its counts do not match the file or the rows that it names, if it refuses a group of
               -- rows as a whole, or if it names no refused row.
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
                   WHEN summary.result IN ('partly_accepted', 'refused') OR rows_outcome = 'returned'
                       THEN may_repeat_found_file(batch)
               END AS may_repeat,
               CASE
                   -- A skip takes effect only once it is finished, which sets `built_at`.
                   WHEN batch.kind = 'skip' THEN CASE WHEN batch.built_at IS NULL THEN 'owed' ELSE 'written_off' END
                   WHEN rows_outcome = 'pending' THEN 'on_its_way'
                   WHEN rows_outcome = 'in_doubt' OR summary.is_disputed THEN 'in_doubt'
                   WHEN rows_outcome IS DISTINCT FROM 'arrived' THEN 'owed'
                   WHEN summary.result = 'refused' THEN 'refused'
                   -- The file has arrived, but its set is incomplete, so the partner may not have imported it.
                   WHEN is_unconfirmed_member(carrier.job) THEN 'in_doubt'
                   WHEN is_delivery_in_doubt((carrier.job).id) THEN 'in_doubt'
                   ELSE 'delivered'
               END AS standing
        FROM row_batches AS batch
        LEFT JOIN LATERAL (
            -- `OFFSET 0` makes PostgreSQL compute the outcome once for each job.
            SELECT one.*, outcome_of_rows(one.job) AS rows_outcome FROM jobs_with_batch(batch) AS one OFFSET 0
        ) AS carrier ON true
        LEFT JOIN LATERAL (SELECT * FROM job_answers WHERE job_id = (carrier.job).id LIMIT 1) AS summary ON true
        WHERE batch.id = ANY (batches)
    )
    -- If several files have the same row, the one that got furthest decides its status: delivered comes first, then
    -- refused, in_doubt, on_its_way and the rest. Among equals, the oldest job decides.
    SELECT id,
           positions - coalesce(
               range_agg(positions) OVER (
                   PARTITION BY id
                   ORDER BY array_position('{delivered,refused,in_doubt,on_its_way}', standing),
                            created_at ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING
               ),
               '{}'
           ),
           job, standing, has_refusals, has_unnamed_refusals, is_written_off, decided_parts, may_repeat, built_at,
           created_by COLLATE "default"
    FROM file;
END $$;
COMMENT ON FUNCTION files_of_batches IS
    'Returns a row for each job whose file has rows of these batches, with the status that applies to the file as a '
    'whole (`standing`). `id` is the batch, and own_positions are its positions whose status that file decides. A '
    'batch without a job, such as a skip, gets one row for all its positions. has_refusals says that the partner has '
    'refused single rows by name. may_repeat is from may_repeat_found_file. status_of_rows describes the statuses, '
    'built_at and created_by.';

-- Hash joins are on for the final join of many rows with few files, even if the connection has them off.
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
    deciding AS MATERIALIZED (SELECT * FROM files_of_batches(ARRAY(SELECT DISTINCT batch_id FROM found)))
    SELECT found.place,
           CASE
               -- What becomes of a second copy does not matter once the partner has accepted the first.
               WHEN CASE WHEN may_repeat THEN is_in_earlier_file(found.key, found.batch_id, true) END THEN 'delivered'
               -- The partner has refused this row. The first two tests are cheap, and spare most rows the third. The
               -- refusal is disputed if the partner has also accepted the row.
               WHEN has_refusals
                   AND EXISTS (SELECT FROM findings_about(found.key) WHERE result = 'refused' OFFSET 0)
                   AND (verdict_of_row(deciding.job, found.key)).result = 'refused'
               THEN CASE
                   WHEN (verdict_of_row(deciding.job, found.key)).is_disputed THEN 'in_doubt'
                   WHEN CASE WHEN may_repeat THEN is_in_earlier_file(found.key, found.batch_id) END THEN 'in_doubt'
                   WHEN is_written_off OR is_refused_in(decided_parts, found.key) THEN 'written_off'
                   ELSE 'refused'
               END
               WHEN CASE
                   WHEN deciding.standing IN ('refused', 'owed') AND may_repeat
                       THEN is_in_earlier_file(found.key, found.batch_id)
               END THEN 'in_doubt'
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
           found.digest, deciding.built_at, deciding.job, deciding.created_by
    FROM found
    LEFT JOIN deciding ON deciding.id = found.batch_id AND found.position <@ own_positions;
END $$;
COMMENT ON FUNCTION status_of_rows IS
    'Returns the status of the latest recorded version of each row, and the job whose file has it. `keys` are digests '
    'of row keys, and `place` is the index in keys, from 1. `standing` is delivered, on_its_way (its file is still to '
    'be sent), in_doubt (the partner may or may not have it), refused, owed or written_off, or null if the row has '
    'no current entry. `digest` is that of the recorded values, and built_at is when the row''s batch was finished. '
    'created_by is a time in ISO format, and not a person: the recorded row was created in the source no later than '
    'that. A source row with the same key and a later creation time is therefore a new row that reuses the key.';

-- A balance mostly reads delivered rows that have not changed, in the order in which they were sent. This recognizes
-- them by reading whole chunks of entries, as rows_to_offer does, which is several times faster than looking up each
-- key. The generic plan makes PostgreSQL compare with a hash table, however many rows there are.
CREATE FUNCTION count_unchanged_rows(
    keys uuid[], digests bigint[], INOUT amounts numeric[], INOUT currencies text[], INOUT creations text[],
    OUT places integer[], OUT tallies jsonb
)
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off
SET work_mem = '32MB' AS $$
BEGIN
    WITH near AS MATERIALIZED (SELECT * FROM chunks_with_rows(keys)),
    offered AS (
        SELECT place, amount, currency, created,
               (
                   (key, digest) IN (
                       SELECT entry.key, entry.digest
                       FROM files_of_batches(ARRAY(SELECT DISTINCT batch_id FROM near)) AS file
                       JOIN near ON near.batch_id = file.id,
                            LATERAL (
                                SELECT key, digest
                                FROM row_entries
                                WHERE batch_id = near.batch_id
                                  AND position >> 14 = near.chunk
                                  AND position <@ file.own_positions
                                  AND is_current
                                  AND digest IS NOT NULL
                                OFFSET 0
                            ) AS entry
                       WHERE standing = 'delivered'
                         AND (has_refusals OR has_unnamed_refusals) IS NOT TRUE
                         AND file.own_positions && int4range(near.chunk << 14, (near.chunk + 1) << 14)
                   )
               ) IS TRUE AS is_unchanged
        FROM (
            SELECT generate_subscripts(keys, 1), unnest(keys), unnest(digests), unnest(amounts), unnest(currencies),
                   unnest(creations)
        ) AS one (place, key, digest, amount, currency, created)
        OFFSET 0
    ),
    -- The unchanged rows form a group for each currency, and all other rows form one more group.
    grouped AS MATERIALIZED (
        SELECT is_unchanged, CASE WHEN is_unchanged THEN currency END AS currency, count(*) AS rows,
               sum(amount)::text AS sum,
               array_agg(place) FILTER (WHERE NOT is_unchanged) AS other_places,
               array_agg(amount) FILTER (WHERE NOT is_unchanged) AS other_amounts,
               array_agg(currency) FILTER (WHERE NOT is_unchanged) AS other_currencies,
               array_agg(created) FILTER (WHERE NOT is_unchanged) AS other_creations
        FROM offered
        GROUP BY 1, 2
    )
    SELECT other_places, other_amounts, other_currencies, other_creations, unchanged.tallies
    INTO places, amounts, currencies, creations, tallies
    FROM (
        SELECT coalesce(jsonb_agg(tally), '[]') AS tallies
        FROM (
            SELECT 'delivered' AS standing, currency, rows, sum, 0 AS with_other_values FROM grouped WHERE is_unchanged
        ) AS tally
    ) AS unchanged
    LEFT JOIN grouped AS other ON NOT other.is_unchanged;
END $$;
COMMENT ON FUNCTION count_unchanged_rows IS
    'Finds many of the rows that were delivered with these values, in a file of which the partner has refused nothing, '
    'and returns their `tallies` as balance_rows does. The other results are about the remaining rows: their places '
    'among the keys, from 1, with their amounts, currencies and creation times in the same order.';
