-- Read-only reports on owed rows and on the amounts in files. Everybody who may read can see counts and sums. The
-- values of row keys are only for those who may see content. Parameters named `keys` are digests of row keys.
--
-- To the reasons in `owed_rows.why`, reports add `missing` (no longer in the query) and `on_its_way` (in a later file).
--
-- A job's delivery is found by main_delivery_key, which is its delivery key or, for a member of a set, that of the set.

CREATE FUNCTION owed_rows_of(this_job export_jobs) RETURNS jsonb LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
DECLARE
    batches row_batches[] := ARRAY(
        SELECT one FROM batches_of_delivery(this_job.tenant_id, main_delivery_key(this_job)) AS one
    );
    -- A row that an earlier build owes may be waiting in this job's own file or set. It must not be reported as being
    -- in a later file.
    own_batches bigint[] := ARRAY(
        SELECT batch.id
        FROM unnest(batches) AS batch
        WHERE (SELECT created_at FROM export_jobs WHERE id = batch.job_id) <= this_job.created_at
    );
BEGIN
    RETURN jsonb_build_object(
        'state', (delivery_state(this_job.tenant_id, main_delivery_key(this_job))).state,
        'dropped', (SELECT coalesce(sum(rows_dropped), 0) FROM unnest(batches)),
        'withdrawn', (
            SELECT count(DISTINCT key)
            FROM unnest(batches) AS batch,
                 LATERAL (
                     SELECT * FROM withdrawn_rows WHERE upper(owed_by) > batch.id AND owed_by @> batch.id OFFSET 0
                 ) AS gone
            WHERE batch.ledger_id = (SELECT ledger_id FROM row_batches WHERE id = gone.batch_id)
        ),
        'has_counted', EXISTS (
            SELECT FROM unnest(batches) AS batch
            JOIN ledgers AS ledger ON ledger.id = batch.ledger_id
            WHERE tracks_owed_rows AND rows_taken > 0 AND retired_at IS NULL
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
                FROM unnest(batches) AS batch, rows_owed_by(batch) AS owed_row
                WHERE needs_person
                   OR NOT is_carried
                   OR (
                       SELECT batch_id = ANY (own_batches) FROM row_entries WHERE key = owed_row.key AND is_current
                   ) IS NOT TRUE
                GROUP BY key
            ) AS owed
            GROUP BY why
        ) AS counted
    );
END $$;
COMMENT ON FUNCTION owed_rows_of IS
    'Describes the rows that a job''s delivery owes. `counts` has their number for each reason, and `surplus` how many '
    'of them were never in its file. `dropped` counts the rows that its builder dropped, and `withdrawn` those that '
    'were withdrawn. `state` is the delivery''s state. is_known says that a build has read all its rows, and '
    'has_counted that it has taken rows which an active ledger tracks.';

CREATE FUNCTION amounts_between(batch bigint, first integer, until integer)
RETURNS TABLE (currency text, decimals integer, rows integer, amount numeric) LANGUAGE sql STABLE AS $$
    -- `>> 10` divides by the chunk size of 1,024, and `& ~1023` rounds down to a multiple of it. Adding 1023 first
    -- rounds up instead.
    SELECT currency, decimals, rows, amount
    FROM row_sums
    WHERE batch_id = batch AND chunk >= (first + 1023) >> 10 AND chunk < until >> 10
    UNION ALL
    SELECT currency, scale(amount), 1, amount
    FROM row_amounts
    WHERE batch_id = batch AND position >= first AND position < least(until, (first + 1023) & ~1023)
    UNION ALL
    SELECT currency, scale(amount), 1, amount
    FROM row_amounts
    WHERE batch_id = batch AND position >= greatest(until & ~1023, (first + 1023) & ~1023) AND position < until
    OFFSET 0
$$;
COMMENT ON FUNCTION amounts_between IS
    'Returns partial sums that add up to the amounts of a batch from the position `first` up to, but excluding, '
    '`until`. They are the stored sums of the whole chunks of 1,024 rows in that range, and the single amounts before '
    'and after those.';

-- A verdict is the partner's result for a row: accepted, received or refused. A row is called named if an answer
-- mentions it singly, and unnamed otherwise. `parts` are the ids of the sections of answers that are about its file.
--
-- To avoid reading every row, this sums whole ranges of positions under the verdict that applies to unnamed rows. It
-- then corrects the sums for each named row. The verdicts sort alphabetically from best to worst, so max and greatest
-- choose the worst.
--
-- PostgreSQL inlines this function into its caller, which must set enable_seqscan to off.
CREATE FUNCTION sums_of(of_jobs export_jobs[]) RETURNS TABLE (sums jsonb) LANGUAGE sql STABLE AS $$
    -- The range of positions that each file has in each batch. `unnamed` is the verdict on rows that no answer names.
    WITH file AS MATERIALIZED (
        SELECT batch.id AS batch_id, batch.query, bounds.*, job_parts.parts, said.*,
               answers.pending_rows > 0 AS has_pending_rows,
               -- If the answers name more than a quarter of the rows, reading all rows in order is cheaper than looking
               -- up each named one.
               coalesce(said.unnamed IS NULL AND answers.accepted_rows * 4 > answers.total_rows, false) AS names_many
        FROM unnest(of_jobs) AS file_job
        LEFT JOIN LATERAL (SELECT * FROM job_answers WHERE job_id = file_job.id OFFSET 0) AS answers ON true
        CROSS JOIN LATERAL (SELECT array_agg((part).id) AS parts FROM parts_of_job(file_job.id)) AS job_parts
        CROSS JOIN LATERAL (
            SELECT is_clear AND answers.result <> 'refused' AS is_judged_by_row,
                   CASE
                       WHEN NOT is_clear THEN NULL
                       WHEN answers.result = 'refused' THEN 'refused'
                       WHEN NOT answers.accepts_the_rest THEN NULL
                       WHEN answers.refused_rows = 0 THEN 'accepted'
                       -- If the partner refuses a key that the file did not have, any row may be meant.
                       WHEN NOT EXISTS (SELECT FROM refused_rows_in_ledger(file_job.id) WHERE ledger_id IS NULL)
                           THEN 'accepted'
                   END AS unnamed
            -- The answers are clear if they do not both accept and refuse the whole file.
            FROM coalesce(NOT answers.is_disputed, false) AS is_clear
            OFFSET 0
        ) AS said
        CROSS JOIN rows_in_file_of(file_job) AS carried
        CROSS JOIN LATERAL (
            SELECT id, built_at, rows_read, (SELECT query FROM ledgers WHERE id = ledger_id)
            FROM row_batches
            WHERE id = carried.batch_id
            OFFSET 0
        ) AS batch
        CROSS JOIN LATERAL (
            SELECT lower(carried.positions) AS first, coalesce(upper(carried.positions), batch.rows_read) AS until
        ) AS bounds
        WHERE batch.built_at IS NOT NULL AND bounds.first < bounds.until
    ),
    -- The rows whose verdict may differ from that of their file's unnamed rows.
    named_row AS (
        SELECT file.batch_id, file.query, priced.position, priced.currency, priced.amount,
               -- This is verdict_of_row, without reading the job's answers again for each row.
               max(coalesce(
                   (
                       SELECT nullif(result, CASE WHEN NOT has_pending_rows THEN 'received' END)
                       FROM findings_about(priced.key)
                       WHERE part_id + 0 = ANY (parts) AND NOT is_group
                       ORDER BY severity(result) DESC LIMIT 1
                   ),
                   unnamed
               )) AS verdict,
               count(*) FILTER (WHERE unnamed = 'accepted') AS accepting_files
        FROM file
        CROSS JOIN LATERAL (
            SELECT *
            FROM row_amounts
            WHERE names_many AND batch_id = file.batch_id AND position >= first AND position < until
            UNION ALL
            SELECT found.*
            FROM (
                SELECT DISTINCT row_digest
                FROM unnest(parts) AS job_parts (id), LATERAL (
                    SELECT row_digest FROM answer_rows WHERE part_id = job_parts.id AND result <> 'accepted'
                    UNION ALL
                    SELECT row_digest FROM answer_rows WHERE unnamed IS NULL AND part_id = job_parts.id
                    OFFSET 0
                ) AS said
                WHERE NOT names_many
            ) AS finding
            CROSS JOIN LATERAL (
                SELECT position FROM row_entries
                WHERE key = row_digest AND is_current AND batch_id + 0 = file.batch_id
                UNION ALL
                SELECT position FROM row_entries
                WHERE key = row_digest AND NOT is_current AND batch_id + 0 = file.batch_id
                OFFSET 0
            ) AS entry
            CROSS JOIN LATERAL (
                SELECT * FROM row_amounts WHERE batch_id = file.batch_id AND position = entry.position OFFSET 0
            ) AS found
            WHERE entry.position >= first AND entry.position < until
            OFFSET 0
        ) AS priced
        WHERE is_judged_by_row
        GROUP BY file.batch_id, file.query, priced.position, priced.currency, priced.amount
    ),
    -- Several files of a set can have the same row, which must count once, with the worst of their verdicts. So this
    -- sweeps over the positions of each batch. `step` is 1 where a file begins, -1 where it ends, and 0 at a named row,
    -- and its running sum is the number of files that include the position.
    point AS MATERIALIZED (
        SELECT batch_id, query, position, currency, amount, verdict, step = 0 AS is_named,
               lead(position) OVER (PARTITION BY batch_id, step = 0 ORDER BY position) AS until,
               sum(step) OVER walk > 0 AS is_sent,
               CASE
                   WHEN sum(step) FILTER (WHERE unnamed = 'refused') OVER walk > 0 THEN 'refused'
                   WHEN sum(step) FILTER (WHERE unnamed = 'accepted') OVER walk > 0 THEN 'accepted'
               END AS unnamed,
               sum(step) FILTER (WHERE unnamed = 'accepted') OVER walk > accepting_files AS is_accepted_unnamed
        FROM (
            SELECT batch_id, query, position, currency, amount, verdict, accepting_files, 0 AS step, NULL AS unnamed
            FROM named_row
            UNION ALL
            SELECT batch_id, query, edge.position, NULL, NULL, NULL, NULL, edge.step, unnamed
            FROM file, LATERAL (VALUES (first, 1), (until, -1)) AS edge (position, step)
        ) AS marked
        WINDOW walk AS (PARTITION BY batch_id ORDER BY position)
    ),
    -- All rows are first counted as unnamed. Each named one is then moved to its own verdict.
    term AS (
        SELECT query, unnamed AS verdict, stored.*
        FROM point, amounts_between(batch_id, position, until) AS stored
        WHERE NOT is_named AND is_sent AND position < until
        UNION ALL
        SELECT query, moved.verdict, currency, scale(amount), moved.rows, moved.rows * amount
        FROM point, LATERAL (
            VALUES (unnamed, -1),
                   (greatest(verdict, CASE WHEN unnamed = 'refused' OR is_accepted_unnamed THEN unnamed END), 1)
        ) AS moved (verdict, rows)
        WHERE is_named
    )
    SELECT coalesce(jsonb_agg(total ORDER BY query, currency), '[]')
    FROM (
        SELECT query, currency, sum(rows) AS rows, sum(amount)::text AS sent,
               (sum(amount) FILTER (WHERE verdict = 'accepted'))::text AS accepted,
               (sum(amount) FILTER (WHERE verdict = 'refused'))::text AS refused
        FROM (
            -- Grouping by the number of decimals too keeps a row that was moved to another verdict from adding decimal
            -- places to the sum that it has left.
            SELECT query, currency, verdict, sum(rows) AS rows, sum(amount) AS amount
            FROM term
            GROUP BY query, currency, verdict, decimals
            HAVING sum(rows) > 0
        ) AS judged
        GROUP BY query, currency
    ) AS total
$$;
COMMENT ON FUNCTION sums_of IS
    'Returns the exact sums of the amounts in these jobs'' files, by query and currency: sent, accepted and refused. A '
    'file that the partner has both accepted and refused counts only as sent, and such a row as refused.';

CREATE FUNCTION owed_rows_at(destination uuid)
RETURNS TABLE (query text, batch bigint, why text, words text[], cause text, key uuid)
LANGUAGE sql STABLE AS $$
    SELECT ledger.query, owed.*
    FROM public.ledgers AS ledger,
         LATERAL (
             SELECT batch_id,
                    CASE
                        WHEN carried_by IN (
                            SELECT id
                            FROM public.row_batches AS one
                            WHERE ledger_id = ledger.id AND is_open AND isempty(public.rows_to_owe_again(one))
                        ) THEN 'on_its_way'
                        WHEN is_missing THEN 'missing'
                        ELSE why
                    END,
                    words, CASE why WHEN 'bad' THEN cause END, key
             FROM public.owed_rows_in(ledger.id)
             UNION ALL
             -- The rows of files that did not arrive are owed even before the next build adds them to `owed_rows`.
             SELECT one.id, 'due', NULL, NULL, owed_again.key
             FROM public.row_batches AS one, public.rows_to_owe_again(one) AS positions,
                  LATERAL (
                      SELECT entry.key FROM public.row_entries AS entry
                      WHERE NOT isempty(positions)
                        AND batch_id = one.id
                        AND is_current
                        AND position <@ positions
                        AND (SELECT true FROM public.owed_rows WHERE key = entry.key) IS NULL
                        AND NOT (
                            (SELECT public.may_repeat_found_file(one)) AND public.is_held_by_found_file(entry.key, one)
                        )
                      OFFSET 0
                  ) AS owed_again
             WHERE ledger_id = ledger.id AND (is_open OR held <> applied)
         ) AS owed
    WHERE destination_id = destination AND retired_at IS NULL
$$;
COMMENT ON FUNCTION owed_rows_at IS
    'Returns the rows that a destination owes, each with the batch that found it. `words` has the values of the key if '
    'they are stored, and `cause` the builder''s error for an invalid row.';

CREATE FUNCTION list_owed_rows(destination uuid, max_items integer) RETURNS jsonb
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
        FROM owed_rows_at(destination)
        GROUP BY query, batch, why, words, cause
        ORDER BY why IN ('due', 'on_its_way'), batch, length(words::text), words LIMIT max_items
    ) AS listed
$$;
COMMENT ON FUNCTION list_owed_rows IS
    'Lists the owed rows of a destination in up to max_items items, beginning with those that need a person. Rows '
    'whose keys are not stored are grouped by batch and reason, and `rows` is their number.';
GRANT EXECUTE ON FUNCTION list_owed_rows TO waybill_api;

CREATE FUNCTION count_undecided_refusals(destination uuid) RETURNS bigint
LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
BEGIN
    -- A file with such rows always has an open problem, which the files of a set share.
    RETURN (
        SELECT count(DISTINCT entry.key)
        FROM problems AS problem,
             LATERAL (
                 SELECT original_job_id FROM deliveries
                 WHERE tenant_id = problem.tenant_id AND delivery_key = problem.delivery_key OFFSET 0
             ) AS delivery,
             LATERAL (
                 SELECT (job).id, partner_has_refused(job) AS is_refused_whole
                 FROM jobs_of_set(delivery.original_job_id)
                 WHERE (job).status = 'Completed' AND NOT refusals_are_written_off((job).id)
                 OFFSET 0
             ) AS file,
             refused_entries(file.id, file.is_refused_whole) AS entry
        WHERE problem.tenant_id = (SELECT tenant_id FROM destinations WHERE id = destination)
          AND problem.closed_at IS NULL
          AND problem.destination_id = destination
    );
END $$;
COMMENT ON FUNCTION count_undecided_refusals IS
    'Counts the rows that a destination''s partner has refused, singly or with their whole file, and that nobody has '
    'retried or written off.';

CREATE FUNCTION describe_ledger_of(destination uuid) RETURNS jsonb
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT jsonb_build_object(
        'owed', (
            SELECT coalesce(jsonb_object_agg(why, count), '{}')
            FROM (SELECT why, count(*) FROM owed_rows_at(destination) GROUP BY why) AS counted
        ),
        'refused', count_undecided_refusals(destination),
        'delivered_until', (
            SELECT coalesce(jsonb_object_agg(query, delivered_until(ledger.id, scope_digest)), '{}')
            FROM ledgers AS ledger,
                 LATERAL (
                     SELECT scope_digest
                     FROM row_batches
                     WHERE ledger_id = ledger.id AND covers_until IS NOT NULL
                     ORDER BY id DESC LIMIT 1
                 ) AS last
            WHERE destination_id = destination AND retired_at IS NULL
        ),
        'balanced_at', (SELECT ended_at FROM row_balances WHERE destination_id = destination),
        'balance_figures', coalesce((SELECT figures FROM row_balances WHERE destination_id = destination), '[]'),
        'balance', (SELECT sentence FROM row_balances WHERE destination_id = destination)
    )
$$;
COMMENT ON FUNCTION describe_ledger_of IS
    'Returns the number of rows that a destination owes for each reason (`owed` and `refused`), the next '
    ':delivered_until of each query for its latest scope, and the time, figures and summary of the last balance.';
GRANT EXECUTE ON FUNCTION describe_ledger_of TO waybill_api, waybill_reader, waybill_worker;

CREATE FUNCTION look_up_rows(keys uuid[]) RETURNS jsonb
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT jsonb_agg(
        jsonb_build_object(
            'standing', CASE
                WHEN owed_row.why = 'unsure' THEN 'in_doubt'
                WHEN owed_row.why IS NOT NULL THEN 'owed'
                ELSE coalesce(standing, 'not_on_record')
            END,
            'job', job,
            'delivery_key', (SELECT main_delivery_key(one) FROM export_jobs AS one WHERE id = job),
            'verdict', (SELECT (verdict_of_row(job, keys[place])).result FROM job_answers WHERE job_id = job)
        )
        ORDER BY place
    )
    FROM status_of_rows(keys)
    LEFT JOIN LATERAL (
        SELECT why FROM owed_rows WHERE key = keys[place] AND carried_by IS NULL LIMIT 1
    ) AS owed_row ON true
$$;
COMMENT ON FUNCTION look_up_rows IS
    'Returns the status (standing), job and partner''s verdict of each of these rows, in the order of keys. The status '
    'is not_on_record if a row is neither in the ledger nor owed.';
GRANT EXECUTE ON FUNCTION look_up_rows TO waybill_api;

CREATE FUNCTION doctor_notes_on_rows() RETURNS TABLE (kind text, destination uuid, subject text, why text)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp ROWS 10 AS $$
BEGIN
    RETURN QUERY
    WITH keyed AS MATERIALIZED (
        SELECT id, rules, enabled
        FROM destinations
        WHERE id IN (SELECT destination_id FROM ledgers WHERE retired_at IS NULL AND send <> 'all')
    )
    SELECT DISTINCT 'rows_to_follow', keyed.id, query, NULL::text
    FROM keyed
    JOIN ledgers AS ledger ON destination_id = keyed.id AND retired_at IS NULL
    -- Queued pieces are passed over only to save time.
    JOIN row_batches AS batch ON ledger_id = ledger.id AND (has_owed_rows OR is_open AND NOT is_queued_piece(job_id))
    WHERE enabled AND (SELECT true FROM rows_owed_by(batch) WHERE NOT needs_person AND NOT is_carried LIMIT 1)
    UNION ALL
    SELECT 'deletions_unsent', keyed.id, query, NULL
    FROM keyed JOIN ledgers ON destination_id = keyed.id AND retired_at IS NULL
    WHERE enabled AND send = 'changes'
    UNION ALL
    SELECT DISTINCT 'source_in_doubt', keyed.id, 'ledger',
           format(
               'Rows of the query %s have changed since they were sent. If a new row can get the key of an old one, '
               'set `created` beside `row_key` to a time that no edit moves, because such a row is otherwise neither '
               'sent nor reported. If keys are never reused, snooze this note.',
               query
           )
    FROM keyed
    JOIN row_balances AS last ON last.destination_id = keyed.id
    JOIN ledgers AS ledger ON ledger.destination_id = keyed.id AND retired_at IS NULL,
         jsonb_array_elements(nullif(last.figures, 'null')) AS balanced
    WHERE enabled
      AND query = split_part(balanced ->> 'subject', ', ', 1)
      AND (balanced ->> 'changed_rows')::bigint > 0
      AND NOT rules #> ARRAY['rows', 'queries', query] ? 'created'
    UNION ALL
    SELECT 'source_in_doubt', keyed.id, 'unbalanced ' || query,
           format(
               'The rows of the query %s change with the length of its period, so no balance finds a row that misses '
               'its period. If that is only because of a column such as :period_end, let the builder write it.',
               query
           )
    FROM keyed
    JOIN ledgers AS ledger ON ledger.destination_id = keyed.id AND retired_at IS NULL
    JOIN destination_versions AS active ON active.destination_id = keyed.id AND active_since IS NOT NULL
    WHERE enabled AND unbalanced_query = active.query_digest
    UNION ALL
    SELECT DISTINCT 'several_finished_values', id, listed::text, NULL
    FROM destinations, jsonb_path_query(rules, '$.answers.**.finished_values') AS listed
    WHERE enabled
    UNION ALL
    SELECT 'query_unchecked', id, 'next_file', error
    FROM query_errors()
    JOIN destinations ON id = destination_id
    WHERE enabled AND NOT is_certain
    UNION ALL
    SELECT notes.kind, id, 'last_build', note
    FROM source_notes AS notes
    JOIN destinations ON id = destination_id
    WHERE notes.kind = 'source_in_doubt' AND NOT is_retired(id);
END $$;
COMMENT ON FUNCTION doctor_notes_on_rows IS
    'Returns the notes about rows and sources that `waybill doctor` shows. Those that need a person are in '
    'open_concerns instead. The kinds are rows_to_follow (owed rows wait for the next file), deletions_unsent (send = '
    '"changes" does not report deleted rows), query_unchecked (a query has an error that is not certain) and '
    'source_in_doubt (a build has left a note about its source, or a reused key or late row would go unnoticed).';
GRANT EXECUTE ON FUNCTION doctor_notes_on_rows TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE FUNCTION unknown_rows(keys uuid[]) RETURNS uuid[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
    SELECT ARRAY(
        SELECT one
        FROM unnest(keys) AS one
        WHERE (SELECT digest FROM row_entries WHERE key = one AND is_current) IS NULL
          AND (SELECT true FROM owed_rows WHERE key = one) IS NULL
          AND (SELECT true FROM withdrawn_rows WHERE key = one) IS NULL
    )
$$;
COMMENT ON FUNCTION unknown_rows IS
    'Returns those of these keys that have no current entry in a ledger, and are neither owed nor withdrawn. The '
    'entry of a key that was skipped without being in the query does not count, because it may be a mistake too.';
GRANT EXECUTE ON FUNCTION unknown_rows TO waybill_api, waybill_worker;
