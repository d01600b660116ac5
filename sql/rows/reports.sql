-- Counts and sums of what is owed are for everybody who may read. Keys are only for those who may see content.

-- A plan that was made while the tables were small would read one of them again for each batch.
CREATE FUNCTION owed_rows_of(own export_jobs) RETURNS jsonb LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
DECLARE
    batches row_batches[] := ARRAY(SELECT one FROM batches_of_delivery(own.tenant_id, owed_key(own)) AS one);
    -- What an earlier build owes may now wait in this job's own file or set, which is not a later file.
    own_batches bigint[] := ARRAY(
        SELECT batch.id
        FROM unnest(batches) AS batch
        WHERE (SELECT created_at FROM export_jobs WHERE id = batch.job_id) <= own.created_at
    );
BEGIN
    RETURN jsonb_build_object(
        'state', (delivery_state(own.tenant_id, owed_key(own))).state,
        'dropped', (SELECT coalesce(sum(rows_dropped), 0) FROM unnest(batches)),
        'withdrawn', (
            SELECT count(DISTINCT key)
            FROM unnest(batches) AS batch,
                 LATERAL (
                     SELECT * FROM withdrawn_rows WHERE upper(owed_by) > batch.id AND owed_by @> batch.id OFFSET 0
                 ) AS gone
            WHERE batch.record_id = (SELECT record_id FROM row_batches WHERE id = gone.batch_id)
        ),
        'has_counted', EXISTS (
            SELECT FROM unnest(batches) AS batch
            JOIN row_records AS known ON known.id = batch.record_id
            WHERE counts_debts AND rows_taken > 0 AND retired_at IS NULL
        ),
        'is_known', (SELECT coalesce(bool_or(built_at IS NOT NULL), false) FROM unnest(batches))
    ) || (
        SELECT jsonb_build_object(
            'counts', coalesce(jsonb_object_agg(why, count), '{}'),
            'surplus', coalesce(sum(surplus), 0)
        )
        FROM (
            SELECT why, count(*), count(*) FILTER (WHERE is_surplus) AS surplus
            FROM (
                SELECT
                    coalesce(
                        min(why) FILTER (WHERE needs_person),
                        CASE WHEN bool_and(is_carried) THEN 'on_its_way' ELSE 'due' END
                    ) AS why,
                    bool_and(is_surplus) AS is_surplus
                FROM unnest(batches) AS batch, rows_owed_by(batch) AS debt
                WHERE needs_person
                   OR NOT is_carried
                   OR (
                       SELECT batch_id = ANY (own_batches) FROM row_entries WHERE key = debt.key AND is_current
                   ) IS NOT TRUE
                GROUP BY key
            ) AS owed
            GROUP BY why
        ) AS counted
    );
END $$;
COMMENT ON FUNCTION owed_rows_of IS 'How many rows a job''s delivery owes, by the reason.';
REVOKE ALL ON FUNCTION owed_rows_of FROM PUBLIC;

-- PostgreSQL inlines this into its caller, which must set enable_seqscan to off. Otherwise a plan that was made while
-- the tables were small would read one of them again for each row.
CREATE FUNCTION sums_of(senders export_jobs[]) RETURNS TABLE (sums jsonb) LANGUAGE sql STABLE AS $$
    SELECT coalesce(jsonb_agg(total ORDER BY query, currency), '[]')
    FROM (
        SELECT query, currency, count(*) AS rows, sum(amount)::text AS sent,
               (sum(amount) FILTER (WHERE verdict = 'accepted'))::text AS accepted,
               (sum(amount) FILTER (WHERE verdict = 'refused'))::text AS refused
        FROM (
            SELECT DISTINCT ON (own.batch_id, own.position) batch.query, own.currency, own.amount,
                   CASE
                       WHEN answers.job_id IS NULL OR answers.is_disputed OR answers.disputed_rows > 0 THEN NULL
                       WHEN answers.result = 'refused' THEN 'refused'
                       -- This is verdict_of_row, without reading the job's answers again for each row.
                       ELSE coalesce(
                           (
                               SELECT max(result) FILTER (WHERE result <> 'received' OR answers.pending_rows > 0)
                               FROM (
                                   SELECT result
                                   FROM findings_about(own.key)
                                   WHERE part_id + 0 = ANY (tied.parts) AND NOT is_group
                                   ORDER BY severity(result) DESC LIMIT 1
                               ) AS named
                           ),
                           CASE WHEN answers.accepts_the_rest AND tied.knows_refused_rows THEN 'accepted' END
                       )
                   END AS verdict
            FROM unnest(senders) AS sender
            CROSS JOIN rows_carried_by(sender) AS carried
            CROSS JOIN LATERAL (
                SELECT array_agg((part).id) AS parts,
                       CASE
                           WHEN (SELECT refused_rows > 0 FROM job_answers WHERE job_id = sender.id)
                               THEN NOT EXISTS (
                                   SELECT FROM refused_rows_on_record(sender.id) WHERE record_id IS NULL
                               )
                           ELSE true
                       END AS knows_refused_rows
                FROM parts_of_job(sender.id)
            ) AS tied
            CROSS JOIN LATERAL (
                SELECT id, built_at, rows_read, (SELECT query FROM row_records WHERE id = record_id)
                FROM row_batches
                WHERE id = carried.batch_id
                OFFSET 0
            ) AS batch
            CROSS JOIN LATERAL (
                SELECT *
                FROM row_amounts
                WHERE batch_id = batch.id
                  AND position >= lower(carried.positions)
                  AND position < coalesce(upper(carried.positions), batch.rows_read)
                OFFSET 0
            ) AS own
            LEFT JOIN job_answers AS answers ON answers.job_id = sender.id
            WHERE batch.built_at IS NOT NULL
            ORDER BY own.batch_id, own.position, verdict DESC NULLS LAST
        ) AS judged
        GROUP BY query, currency
    ) AS total
$$;
COMMENT ON FUNCTION sums_of IS
    'The exact sums of the rows in these jobs'' files, and of those that the partner has accepted and refused, unless '
    'their answers about a file disagree.';
REVOKE ALL ON FUNCTION sums_of FROM PUBLIC;

CREATE FUNCTION owed_at(destination uuid) RETURNS TABLE (query text, batch bigint, why text, words text[], cause text)
LANGUAGE sql STABLE AS $$
    SELECT known.query, owed.*
    FROM public.row_records AS known,
         LATERAL (
             SELECT batch_id,
                    CASE
                        WHEN carried_by IN (
                            SELECT id
                            FROM public.row_batches AS one
                            WHERE record_id = known.id AND is_open AND isempty(public.returning_rows(one))
                        ) THEN 'on_its_way'
                        WHEN is_missing THEN 'missing'
                        ELSE why
                    END,
                    words, CASE why WHEN 'bad' THEN cause END
             FROM public.debts_in(known.id)
             UNION ALL
             SELECT one.id, 'due', NULL, NULL
             FROM public.row_batches AS one, public.returning_rows(one) AS positions,
                  LATERAL (
                      SELECT FROM public.row_entries AS entry
                      WHERE NOT isempty(positions)
                        AND batch_id = one.id
                        AND is_current
                        AND position <@ positions
                        AND (SELECT true FROM public.row_debts WHERE key = entry.key) IS NULL
                      OFFSET 0
                  ) AS returned
             WHERE record_id = known.id AND (is_open OR held <> applied)
         ) AS owed
    WHERE destination_id = destination AND retired_at IS NULL
$$;
COMMENT ON FUNCTION owed_at IS 'The rows that a destination owes, each with the batch that found it.';
REVOKE ALL ON FUNCTION owed_at FROM PUBLIC;

CREATE FUNCTION list_owed_rows(destination uuid, most integer) RETURNS jsonb
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT coalesce(
        jsonb_agg(jsonb_build_object(
            'query', query,
            'why', why,
            'key', words,
            'cause', cause,
            'rows', count,
            'delivery_key', (
                SELECT delivery_key
                FROM row_batches
                JOIN export_jobs ON export_jobs.id = job_id
                WHERE row_batches.id = batch
            )
        )),
        '[]'
    )
    FROM (
        SELECT query, batch, why, words, cause, count(*)
        FROM owed_at(destination)
        GROUP BY query, batch, why, words, cause
        ORDER BY why IN ('due', 'on_its_way'), batch, length(words::text), words LIMIT most
    ) AS listed
$$;
COMMENT ON FUNCTION list_owed_rows IS
    'The first owed rows of a destination, beginning with those that need a person. Rows whose keys are not stored '
    'are counted by file.';
REVOKE ALL ON FUNCTION list_owed_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION list_owed_rows TO waybill_api;

CREATE FUNCTION describe_record_of(destination uuid) RETURNS jsonb
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT jsonb_build_object(
        'owed', (
            SELECT coalesce(jsonb_object_agg(why, count), '{}')
            FROM (SELECT why, count(*) FROM owed_at(destination) GROUP BY why) AS counted
        ),
        'delivered_until', (
            SELECT coalesce(jsonb_object_agg(query, delivered_until(known.id, scope_digest)), '{}')
            FROM row_records AS known,
                 LATERAL (
                     SELECT scope_digest
                     FROM row_batches
                     WHERE record_id = known.id AND covers_until IS NOT NULL
                     ORDER BY id DESC LIMIT 1
                 ) AS last
            WHERE destination_id = destination AND retired_at IS NULL
        ),
        'balanced_at', (SELECT ended_at FROM row_balances WHERE destination_id = destination),
        'balance_figures', coalesce((SELECT figures FROM row_balances WHERE destination_id = destination), '[]'),
        'balance', (SELECT sentence FROM row_balances WHERE destination_id = destination)
    )
$$;
COMMENT ON FUNCTION describe_record_of IS
    'What a destination owes, how far it has delivered, and what its last balance found.';
REVOKE ALL ON FUNCTION describe_record_of FROM PUBLIC;
GRANT EXECUTE ON FUNCTION describe_record_of TO waybill_api, waybill_reader, waybill_worker;

CREATE FUNCTION look_up_rows(keys uuid[]) RETURNS jsonb
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT jsonb_agg(
        jsonb_build_object(
            'standing', CASE
                WHEN debt.why = 'unsure' THEN 'in_doubt'
                WHEN debt.why IS NOT NULL THEN 'owed'
                ELSE coalesce(standing, 'not_on_record')
            END,
            'job', job,
            'delivery_key', (SELECT owed_key(one) FROM export_jobs AS one WHERE id = job),
            'verdict', (SELECT (verdict_of_row(job, keys[place])).result FROM job_answers WHERE job_id = job)
        )
        ORDER BY place
    )
    FROM standing_of_rows(keys)
    LEFT JOIN LATERAL (SELECT why FROM row_debts WHERE key = keys[place] AND carried_by IS NULL LIMIT 1) AS debt ON true
$$;
COMMENT ON FUNCTION look_up_rows IS 'The status of each of these rows, in their order.';
REVOKE ALL ON FUNCTION look_up_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION look_up_rows TO waybill_api;

CREATE FUNCTION row_findings() RETURNS TABLE (kind text, destination uuid, subject text, why text, is_concern boolean)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp ROWS 10 AS $$
BEGIN
    RETURN QUERY
    WITH keyed AS MATERIALIZED (
        SELECT id, rules, enabled
        FROM destinations
        WHERE id IN (SELECT destination_id FROM row_records WHERE retired_at IS NULL AND send <> 'all')
    )
    SELECT 'rows_question', id, 'ledger', NULL::text, true
    FROM keyed
    WHERE enabled AND why_rows_wait(id) NOT IN ('restored', 'earlier_files')
    UNION ALL
    SELECT 'rows_missed', destination_id, query, NULL, true
    FROM row_records AS known
    WHERE retired_at IS NULL
      AND EXISTS (
          SELECT FROM row_batches AS origin
          WHERE record_id = known.id
            AND has_debts
            AND job_id IS NULL
            AND (SELECT true FROM row_debts WHERE batch_id = origin.id AND needs_person LIMIT 1)
      )
    UNION ALL
    SELECT DISTINCT 'rows_to_follow', keyed.id, query, NULL::text, false
    FROM keyed
    JOIN row_records AS known ON destination_id = keyed.id AND retired_at IS NULL
    JOIN row_batches AS batch ON record_id = known.id AND (has_debts OR is_open AND NOT is_queued_piece(job_id))
    WHERE enabled AND (SELECT true FROM rows_owed_by(batch) WHERE NOT needs_person AND NOT is_carried LIMIT 1)
    UNION ALL
    SELECT 'deletions_unsent', keyed.id, query, NULL, false
    FROM keyed JOIN row_records ON destination_id = keyed.id AND retired_at IS NULL
    WHERE enabled AND send = 'changes'
    UNION ALL
    SELECT 'no_balance', id, 'ledger', NULL, false
    FROM keyed
    WHERE enabled AND NOT rules -> 'rows' ? 'balance_seconds'
    UNION ALL
    SELECT CASE WHEN is_certain THEN 'query_fails' ELSE 'query_unchecked' END, id, 'next_file', fault, is_certain
    FROM query_faults()
    JOIN destinations ON id = destination_id
    WHERE enabled
    UNION ALL
    SELECT notes.kind, id, 'last_build', note, notes.kind <> 'source_in_doubt'
    FROM source_notes AS notes
    JOIN destinations ON id = destination_id
    WHERE NOT is_retired(id);
END $$;
COMMENT ON FUNCTION row_findings IS
    'What the doctor says about rows and sources, apart from the problems of single files.';
REVOKE ALL ON FUNCTION row_findings FROM PUBLIC;
GRANT EXECUTE ON FUNCTION row_findings TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE FUNCTION unknown_rows(keys uuid[]) RETURNS uuid[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
    SELECT ARRAY(
        SELECT one
        FROM unnest(keys) AS one
        WHERE (SELECT true FROM row_entries WHERE key = one AND is_current) IS NULL
          AND (SELECT true FROM row_debts WHERE key = one) IS NULL
          AND (SELECT true FROM withdrawn_rows WHERE key = one) IS NULL
    )
$$;
COMMENT ON FUNCTION unknown_rows IS 'Those of these rows that are neither in the ledger, nor owed or withdrawn.';
REVOKE ALL ON FUNCTION unknown_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION unknown_rows TO waybill_api, waybill_worker;
