-- What has become of each row that a partner has refused or returned. The table of rows, a job's figures and the
-- statement all read it here.

CREATE FUNCTION positions_accepted_elsewhere(this_job export_jobs, batch row_batches, positions int4multirange)
RETURNS int4multirange LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT coalesce(range_agg(other.positions), '{}')
        FROM jobs_with_batch(batch) AS other
        WHERE (other.job).delivery_key <> this_job.delivery_key
          AND other.positions <@ positions_accepted_elsewhere.positions
          AND coalesce(
              (SELECT result IN ('accepted', 'partly_accepted') FROM job_answers WHERE job_id = (other.job).id),
              EXISTS (
                  SELECT FROM export_attempt_events
                  WHERE job_id = (other.job).id AND detail @? '$.acknowledgments[*] ? (@.says == "accepted")'
              )
          )
    );
END $$;
COMMENT ON FUNCTION positions_accepted_elsewhere IS
    'Returns those of a job''s positions in a batch that are in another file, which the partner has accepted. The '
    'summary file of a set counts as having all rows that its builder has read, but its refusal does not refuse them.';

CREATE FUNCTION refusals_of_job(of_job uuid)
RETURNS TABLE (
    key uuid, is_return boolean, decision text, amount numeric, currency text, query text, part_id bigint,
    number integer, is_disputed boolean, is_current boolean, is_filtered boolean, can_decide boolean
)
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off
SET jit = off SET plan_cache_mode = force_generic_plan SET work_mem = '32MB' AS $$
#variable_conflict use_column
DECLARE
    this_job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_job);
    is_refused_whole boolean := partner_has_refused(this_job);
    is_given_up boolean := refusals_are_written_off(of_job);
    decided_parts bigint[] := written_off_parts(of_job);
    has_write_offs boolean := is_given_up OR decided_parts IS NOT NULL;
    returning_parts bigint[] := ARRAY(SELECT parts_with_returns(of_job));
    refusing_part bigint := (
        SELECT (part).id FROM parts_of_job(of_job) WHERE (part).file_result = 'refused' ORDER BY listed_at DESC LIMIT 1
    );
    carried record;
    -- These arrays have one element for each refused row. They have no nulls, so that a subscript takes constant time.
    keys uuid[];
    places integer[];
    parts bigint[];
    numbers integer[];
    disputes boolean[];
    are_current boolean[];
    are_released boolean[];
BEGIN
    FOR carried IN
        SELECT batch.id, one.positions, ledger.query, filters_sent_rows(ledger.id) AS filters,
               CASE
                   WHEN is_refused_whole
                       THEN one.positions - positions_accepted_elsewhere(this_job, batch, one.positions)
               END AS refused_positions
        FROM rows_in_file_of(this_job) AS one
        JOIN row_batches AS batch ON batch.id = one.batch_id
        JOIN ledgers AS ledger ON ledger.id = batch.ledger_id
    LOOP
        SELECT array_agg(key), array_agg(position), array_agg(coalesce(part_id, 0)), array_agg(coalesce(number, -1)),
               array_agg(is_disputed), array_agg(is_current), array_agg(released_by IS NOT NULL)
        INTO keys, places, parts, numbers, disputes, are_current, are_released
        FROM (
            SELECT DISTINCT ON (key) *
            FROM (
                SELECT entry.*, verdict.part_id, verdict.number, verdict.is_disputed
                FROM row_verdicts(of_job) AS verdict,
                     LATERAL (
                         SELECT * FROM entries_of_row(verdict.row_digest) AS one
                         WHERE one.batch_id + 0 = carried.id AND one.position <@ carried.positions
                         LIMIT 1
                     ) AS entry
                WHERE verdict.result = 'refused' AND NOT verdict.is_group
                UNION ALL
                SELECT entry.*, refusing_part, NULL, false
                FROM row_entries AS entry
                WHERE is_refused_whole AND batch_id = carried.id AND position <@ carried.refused_positions
            ) AS either
            ORDER BY key, number
        ) AS refused;
        CONTINUE WHEN keys IS NULL;
        RETURN QUERY
        SELECT keys[place], parts[place] = ANY (returning_parts),
               CASE
                   WHEN are_current[place] THEN CASE
                       WHEN standing IN ('written_off', 'delivered') THEN standing
                       WHEN standing = 'in_doubt' AND is_given_up THEN 'disputed'
                       WHEN standing IN ('refused', 'in_doubt') THEN 'open'
                       ELSE 'retried'
                   END
                   -- An acceptance after the write-off needs a person, because the row may have been paid another way.
                   WHEN next.kind = 'skip'
                       THEN CASE WHEN disputes[place] AND NOT is_given_up THEN 'open' ELSE 'written_off' END
                   -- A return needs a decision even if a newer version of the row was sent before it arrived.
                   WHEN parts[place] = ANY (returning_parts) AND NOT are_released[place] THEN CASE
                       WHEN is_given_up OR is_refused_in(decided_parts, keys[place]) THEN 'written_off'
                       ELSE 'open'
                   END
                   -- A newer version that is sent after a write-off does not undo that.
                   WHEN CASE WHEN NOT are_released[place] AND has_write_offs THEN (
                       describe_write_off(keys[place], of_job, (
                           SELECT listed_at FROM answers
                           WHERE id = (SELECT answer_id FROM answer_parts WHERE id = parts[place])
                       )) ->> 'at'
                   )::timestamptz < next.began_at END THEN 'written_off'
                   ELSE 'retried'
               END,
               sent.amount, sent.currency, carried.query, nullif(parts[place], 0), nullif(numbers[place], -1),
               disputes[place], are_current[place], carried.filters,
               are_current[place] AND standing = 'refused' AND carried.filters
        FROM status_of_rows(keys)
        -- The next file that has had the row, or else a skip of it that nobody has undone.
        LEFT JOIN LATERAL (
            SELECT its.kind, its.began_at
            FROM entries_of_row(keys[place]) AS later,
                 LATERAL (SELECT * FROM row_batches WHERE id = later.batch_id OFFSET 0) AS its
            WHERE NOT are_current[place]
              AND later.batch_id + 0 > carried.id
              AND CASE its.kind WHEN 'skip' THEN later.released_by IS NULL ELSE later.position <@ its.held END
            ORDER BY later.batch_id + 0
            LIMIT 1
        ) AS next ON true
        LEFT JOIN LATERAL (
            SELECT * FROM row_amounts WHERE batch_id = carried.id AND position = places[place] LIMIT 1
        ) AS sent ON true;
    END LOOP;
END $$;
COMMENT ON FUNCTION refusals_of_job IS
    'Returns the rows of a job''s file that the partner has refused or returned, by name or with the whole file, and '
    'the amounts that they had in it. `decision` is open, retried (it is owed again, or was sent again), written_off, '
    'delivered (the partner has it from another file) or disputed (the partner may have it, and a person has closed '
    'the matter). `part_id` and `number` name the finding, and `number` is '
    'null if the row was refused with its file. is_current means that the row still counts as sent by this file, '
    'is_filtered that later files skip sent rows, and can_decide that a person can retry it or write it off '
    'singly.';
GRANT EXECUTE ON FUNCTION refusals_of_job TO waybill_api;
