-- Lists the concerns and the health figures that `waybill doctor` and the metrics report.
--
-- A concern is anything that needs a person, other than the problem of a single delivery (see `open_problems`).
-- Examples are a file that awaits approval, a blocked delivery order, and an answer that matches no job. Each has a
-- `kind`, and a `subject` that names what it is about.
--
-- The kinds that end in `_held` wait for a person's confirmation, usually after a database restore. 'serial_held' is
-- about the last serial number, 'standing_order_held' about an automatic retry, and 'rows_held' about a ledger
-- (`ledgers`).
--
-- `why` is an optional detail, either a text or a code that host/operations/src/attention/open_concerns.rs turns into
-- one.

-- Each branch must let the planner push a condition on destination_id down to its first table, so that one tenant's
-- concerns can be read without evaluating all other destinations. An OFFSET, or a function that covers all
-- destinations, would prevent that.
CREATE VIEW open_concerns AS
SELECT kind, destination_id, job_id, subject,
       CASE kind
           WHEN 'small_export' THEN (
               SELECT CASE size WHEN 0 THEN 'empty' ELSE 'small' END FROM small_exports WHERE job_id = concern.job_id
           )
       END AS why,
       NULL::uuid AS answer_id
FROM (TABLE waiting_for_people UNION ALL TABLE awaited_confirmations UNION ALL TABLE unclear_answers) AS concern
-- A failed job that blocks the delivery order needs no person if an automatic retry is about to replace it.
WHERE (
    kind <> 'order_blocked'
    OR NOT EXISTS (
        SELECT FROM export_jobs AS job, automatic_retry_outlook(job) AS outlook
        WHERE job.id = job_id AND outlook.verdict = 'due'
    )
)
  -- These kinds only block later jobs, and a retired destination gets no more jobs.
  AND NOT (
      kind IN ('order_blocked', 'serial_held', 'standing_order_held', 'rows_held', 'unknown_file')
      AND is_retired(destination_id)
  )
UNION ALL
SELECT 'unknown_outcomes', destination_id, id, delivery_key, NULL, NULL
FROM export_jobs
WHERE status = 'OutcomeUnknown'
UNION ALL
-- Someone must fix the destination, for example after a refused credential or an unknown host key.
SELECT 'needs_attention', id, NULL, name, attention_why, NULL
FROM destinations
WHERE enabled AND attention_since IS NOT NULL
UNION ALL
-- The recovery after a restore has disabled the destination.
SELECT 'needs_attention', id, NULL, name, why, NULL
FROM destinations, LATERAL (SELECT disabled_by_recovery(id) WHERE NOT enabled) AS recovery (why)
WHERE NOT enabled AND why IS NOT NULL
UNION ALL
-- A retired destination still has unfinished work, such as queued jobs or owed rows.
SELECT 'retired_owes', destination_id, NULL, concern.subject, concern.why, NULL
FROM retirements, retirement_concerns(destination_id) AS concern
UNION ALL
-- A schedule's times would give several runs the same file name.
SELECT 'schedule_stuck', destination_id, NULL, name, repeated_clash, NULL
FROM schedules
WHERE repeated_clash IS NOT NULL
UNION ALL
SELECT kind, destination_id, job_id, subject, why, NULL
FROM long_name_waits
UNION ALL
-- An answer needs a person, is overdue, or cannot be fetched. `why` is the answer's error, or a code before a colon.
-- 'unmatched_part' means that a part of the answer matches no job, and 'differences' that a changed reader reads the
-- answer differently.
SELECT kind, destination_id, job_id, subject,
       (
           SELECT CASE
               WHEN problem IS NOT NULL THEN problem
               WHEN EXISTS (SELECT FROM answer_parts AS part WHERE part.answer_id = answers.id AND part.job_id IS NULL)
                   THEN coalesce('notices_and_unmatched_part:' || notices, 'unmatched_part:')
               WHEN notices IS NOT NULL THEN 'notices:' || notices
               WHEN EXISTS (SELECT FROM answer_differences AS found WHERE found.answer_id = answers.id)
                   THEN 'differences:'
           END
           FROM answers
           WHERE id = answer_id
       ),
       answer_id
FROM answer_concerns
-- At a retired destination, a failure to fetch answers matters only while some are still expected.
WHERE kind <> 'answers_not_fetched' OR NOT is_retired(destination_id) OR (awaited_answers(destination_id)).files > 0
UNION ALL
-- A ledger has an open question, such as whether a new source has the same rows. `awaited_confirmations` lists the
-- reasons that are left out here: a restore, earlier files whose rows the ledger may lack, and a first file.
SELECT 'rows_question', destination_id, NULL, 'ledger', NULL, NULL
FROM (SELECT DISTINCT destination_id FROM ledgers WHERE retired_at IS NULL AND send <> 'all') AS keyed,
     why_rows_wait(destination_id) AS why
WHERE why NOT IN ('restored', 'earlier_files', 'first_file')
  AND (SELECT enabled FROM destinations WHERE id = destination_id)
UNION ALL
-- A batch without a job, such as a balance, has found owed rows that need a decision. `why` is the id of the latest
-- such batch, so that further rows are announced too. A balance that is still running may yet make its rows due.
SELECT 'rows_missed', destination_id, NULL, query, latest.id::text, NULL
FROM ledgers AS ledger,
     LATERAL (
         SELECT max(origin.id + 0) AS id
         FROM row_batches AS origin
         WHERE ledger_id = ledger.id
           AND has_owed_rows
           AND job_id IS NULL
           AND (built_at IS NOT NULL OR began_at < statement_timestamp() - interval '30 minutes')
           AND (
               SELECT true
               FROM owed_rows
               WHERE batch_id = origin.id
                 AND needs_person
                 -- A row that a later delivery has left on hold or found invalid is part of that delivery's problem.
                 AND CASE WHEN why IN ('held', 'bad') THEN NOT EXISTS (
                     SELECT FROM problems
                     WHERE closed_at IS NULL AND (tenant_id, delivery_key) = (
                         SELECT tenant_id, delivery_key FROM export_jobs
                         WHERE id = (SELECT job_id FROM row_batches WHERE id = upper(owed_by) - 1)
                     )
                 ) ELSE true END
               LIMIT 1
           )
     ) AS latest
WHERE retired_at IS NULL AND latest.id IS NOT NULL
UNION ALL
-- A check has shown that a query cannot run.
SELECT 'query_fails', destination_id, NULL, 'next_file', error, NULL
FROM query_errors()
WHERE is_certain AND (SELECT enabled FROM destinations WHERE id = destination_id)
UNION ALL
-- A period was built while a transaction that may have rows of it was still open. `why` has the period's bounds,
-- until a purge removes the job's scope.
SELECT DISTINCT 'period_may_lack_rows', wait.destination_id, NULL::uuid, job.delivery_key,
       nullif(concat_ws(' to ', job.scope ->> 'period_start', job.scope ->> 'period_end'), ''), NULL::uuid
FROM period_waits AS wait
JOIN export_jobs AS job ON job.id = wait.job_id
WHERE wait.has_run_out
UNION ALL
-- The latest build noticed that the source lags behind, or that a LIMIT cuts the query short. Notes of the kind
-- 'source_in_doubt' are only warnings.
SELECT kind, destination_id, NULL, 'last_build', note, NULL
FROM source_notes
WHERE kind <> 'source_in_doubt' AND NOT is_retired(destination_id);
COMMENT ON VIEW open_concerns IS 'Everything that needs a person, apart from the problems of single deliveries.';
GRANT SELECT ON open_concerns TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

-- Planning the view takes longer than running it, so this function forces a generic plan, which is made only once.
CREATE FUNCTION concerns_at(destination_ids uuid[])
RETURNS TABLE (kind text, destination_id uuid, job_id uuid, subject text, why text, answer_id uuid)
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
BEGIN
    RETURN QUERY SELECT * FROM public.open_concerns AS concern WHERE concern.destination_id = ANY (destination_ids);
END $$;
COMMENT ON FUNCTION concerns_at IS 'Returns the open concerns of a few destinations, which it finds by index.';
GRANT EXECUTE ON FUNCTION concerns_at TO PUBLIC;

CREATE FUNCTION concerns_among(tenants uuid[], wanted uuid[])
RETURNS TABLE (kind text, destination_id uuid, job_id uuid, subject text, why text, answer_id uuid)
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan ROWS 10 AS $$
DECLARE
    chosen uuid[];
BEGIN
    IF tenants IS NOT NULL OR wanted IS NOT NULL THEN
        chosen := ARRAY(SELECT id FROM public.destinations_among(tenants, wanted));
        -- This tests whether fewer than half of all destinations are chosen. For half or more, it is cheaper to read
        -- all concerns and filter them.
        IF (SELECT true FROM public.destinations OFFSET 2 * cardinality(chosen) LIMIT 1) THEN
            RETURN QUERY SELECT * FROM public.concerns_at(chosen);
            RETURN;
        END IF;
    END IF;
    RETURN QUERY
    WITH concern AS MATERIALIZED (TABLE public.open_concerns)
    SELECT * FROM concern WHERE coalesce(concern.destination_id = ANY (chosen), true);
END $$;
COMMENT ON FUNCTION concerns_among IS
    'Returns the open concerns of the `wanted` destinations of these tenants. A null array means all.';
GRANT EXECUTE ON FUNCTION concerns_among TO PUBLIC;

CREATE FUNCTION installation_health() RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    moment timestamptz := clock_timestamp();
    -- A job that awaits an approval is not due yet, so it does not count as the oldest queued job. Neither do the other
    -- files of its set, nor the jobs behind it in the delivery order.
    unapproved uuid[] := ARRAY(
        SELECT coalesce(member_of, replaces_job_id, id)
        FROM export_jobs
        WHERE id IN (SELECT job_id FROM waiting_for_people WHERE kind IN ('approval', 'small_export'))
    );
    behind_approval uuid[] := ARRAY(
        SELECT destination_id
        FROM export_jobs
        WHERE id = ANY (ARRAY(
            SELECT job_blocking_order(id) FROM destinations WHERE rules ? 'in_order' AND unapproved <> '{}'
        ))
          AND coalesce(member_of, replaces_job_id, id) = ANY (unapproved)
    );
BEGIN
    RETURN jsonb_build_object(
        'held', installation_in_recovery_mode(),
        'unsafe_settings', ARRAY(
            SELECT name
            FROM unnest('{fsync,full_page_writes,autovacuum}'::text[]) AS name
            WHERE NOT current_setting(name)::boolean
        ),
        -- This reports only a setting of the whole server or database. An administrator may have made just the reader's
        -- database role read-only, which does no harm.
        'is_read_only', EXISTS (
            SELECT FROM pg_settings
            WHERE name = 'default_transaction_read_only'
              AND setting = 'on'
              AND source NOT IN ('user', 'database user', 'client', 'session')
        ),
        -- API tokens that have been used, and expire within two weeks or have expired. One is left out if it has been
        -- rotated: a longer-lived token with the same name and at least the same tenants was used more recently.
        'expiring_tokens', ARRAY(
            SELECT jsonb_build_object(
                'id', id, 'name', name, 'expires_at', expires_at, 'has_expired', expires_at < moment
            )
            FROM api_tokens AS token
            WHERE kind = 'token'
              AND revoked_at IS NULL
              AND last_used_at IS NOT NULL
              AND expires_at < moment + interval '14 days'
              AND NOT EXISTS (
                  SELECT FROM api_tokens AS successor
                  WHERE successor.kind = 'token'
                    AND successor.name = token.name
                    AND jsonb_path_query_array(successor.grants, '$[*].tenant')
                        @> jsonb_path_query_array(token.grants, '$[*].tenant')
                    AND successor.expires_at > token.expires_at
                    AND successor.last_used_at > token.last_used_at
              )
        ),
        'refused_recipients', ARRAY(
            SELECT jsonb_build_object('address', key, 'channel', name, 'reply', value)
            FROM webhooks, jsonb_each_text(refused_recipients)
            WHERE types <> '{}'
        ),
        'destinations', ARRAY(
            SELECT to_jsonb(jobs) || jsonb_build_object(
                'id', id,
                'name', name,
                'tenant', coalesce(tenant_name, tenant_id::text),
                'enabled', enabled,
                -- The destination is unreachable: its latest connections have failed.
                'paused', pause_failures > 0,
                'has_windows', rules @? '$.window[0]'
            )
            FROM destinations,
                 LATERAL (
                     SELECT count(*) FILTER (WHERE status = 'Queued') AS queued,
                            count(*) FILTER (WHERE status = 'Running') AS running,
                            count(*) FILTER (WHERE status = 'Delivering') AS delivering,
                            count(*) FILTER (WHERE status = 'OutcomeUnknown') AS unknown,
                            -- The sweeper wakes a queued job whose wake-up message was lost. The doctor reports jobs
                            -- that needed this three times.
                            count(*) FILTER (WHERE status = 'Queued' AND sweep_count >= 3) AS swept_often,
                            (
                                array_agg(id ORDER BY greatest(created_at, not_before)) FILTER (WHERE is_due)
                            )[1] AS oldest_queued_job,
                            greatest(
                                0,
                                extract(epoch FROM moment - min(greatest(created_at, not_before)) FILTER (WHERE is_due))
                            )::integer AS oldest_queued_seconds
                     FROM export_jobs,
                          LATERAL (
                              SELECT status = 'Queued'
                                  AND destination_id <> ALL (behind_approval)
                                  AND coalesce(member_of, replaces_job_id, export_jobs.id)
                                      NOT IN (SELECT unnest(unapproved)) AS is_due
                          ) AS queue
                     WHERE destination_id = destinations.id
                       AND status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown')
                 ) AS jobs
            ORDER BY name
        ),
        -- `dead` counts the entries that were given up.
        'channels', ARRAY(
            SELECT to_jsonb(live) || jsonb_build_object(
                'name', known.name,
                'dead', (
                    SELECT count(*) FROM outbox_claims WHERE channel = known.name AND dead_lettered_at IS NOT NULL
                ),
                -- Entries that were claimed more often than their failures explain, as when a dispatcher dies.
                'reclaimed', (
                    SELECT count(*)
                    FROM outbox_claims
                    WHERE channel = known.name AND claims - failures > 1 AND ready_at > moment - interval '1 hour'
                )
            )
            FROM (
                SELECT 'broker' AS name UNION ALL SELECT kind || ':' || name FROM webhooks WHERE types <> '{}'
            ) AS known,
                 LATERAL (
                     SELECT count(*) FILTER (WHERE ready_at <= moment) AS ready,
                            count(*) FILTER (WHERE failures > 0) AS retrying,
                            count(*) FILTER (WHERE expires_at < moment) AS expired,
                            greatest(0, extract(epoch FROM moment - min(ready_at)))::integer AS oldest_ready_seconds,
                            -- A receiver that keeps asking us to wait causes no failure, and its entries are never
                            -- ready for long. Only the age of the oldest unsent entry shows that it is stuck.
                            greatest(
                                0,
                                extract(
                                    epoch
                                    FROM moment - min(
                                        CASE
                                            WHEN channel <> 'broker' THEN (
                                                SELECT created_at
                                                FROM outbox
                                                WHERE message_id = outbox_claims.message_id
                                            )
                                        END
                                    )
                                )
                            )::integer AS oldest_unsent_seconds
                     FROM outbox_claims
                     WHERE channel = known.name AND finished_at IS NULL AND dead_lettered_at IS NULL
                 ) AS live
        )
    );
END $$;
COMMENT ON FUNCTION installation_health IS
    'Returns counts of the jobs and outbox entries that are under way or stuck, with warnings about database settings, '
    'expiring tokens and refused mail recipients. The key `held` is true in recovery mode. It reads no jobs or entries '
    'that have ended successfully.';
GRANT EXECUTE ON FUNCTION installation_health TO waybill_api, waybill_reader, waybill_recovery, waybill_worker;

CREATE VIEW awaited_confirmations AS
SELECT 'standing_order_held'::text AS kind, id AS destination_id, NULL::uuid AS job_id,
       'automatic retry'::text AS subject
FROM destinations
WHERE id IN (SELECT destination_id FROM automatic_retries) AND automatic_retry_in_recovery_mode(id)
UNION ALL
-- The contract lets each file overwrite our previous one (`overwrites_last`), but a file that Waybill did not send
-- occupies the name. `adopted_by` is a person who has allowed Waybill to replace it. `overtaken` means that a later job
-- has been delivered under that name since.
SELECT 'unknown_file', job.destination_id, job.id, file.name
FROM destinations AS destination
JOIN export_jobs AS job
    ON job.destination_id = destination.id AND job.status = 'Failed' AND job.failure_reason = 'FinalNameOccupied'
CROSS JOIN LATERAL blocking_file(job) AS file
WHERE destination.contract ->> 'overwrites_last' IS NOT NULL AND file.adopted_by IS NULL AND NOT file.overtaken
UNION ALL
-- The ledger may lack sent rows, because it is new, was restored, or does not know some files.
SELECT 'rows_held', destination_id, NULL, why
FROM (SELECT DISTINCT destination_id FROM ledgers WHERE retired_at IS NULL) AS keyed,
     why_rows_wait(destination_id) AS why
WHERE why IN ('restored', 'earlier_files', 'first_file')
  AND (why = 'restored' OR (SELECT enabled FROM destinations WHERE id = destination_id))
  -- After a recovery from journals, the hosts end this wait by themselves once they have read the partner's answers. So
  -- it is not reported during the first hour.
  AND NOT (
      why = 'restored'
      AND NOT installation_in_recovery_mode()
      AND EXISTS (
          SELECT FROM recovered_losses
          JOIN accepted_losses ON id = loss_id
          WHERE destination_id = ANY (awaits_answers) AND recorded_at > statement_timestamp() - interval '1 hour'
      )
  );
COMMENT ON VIEW awaited_confirmations IS
    'Automatic retries that must be set up again after a restore, files that block a destination until they are '
    'adopted or removed, and ledgers that a person must confirm. Its columns are those of the view waiting_for_people.';
GRANT SELECT ON awaited_confirmations TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE VIEW long_name_waits AS
SELECT 'name_taken' AS kind, job.destination_id, job.id AS job_id, main_delivery_key(job) AS subject,
       file ->> 'why' AS why
FROM name_waits AS wait
JOIN export_jobs AS job ON job.id = wait.job_id
JOIN destinations ON destinations.id = job.destination_id
-- A job that waits only for other jobs is left out, and so is one that was claimed again after it saw the file.
WHERE job.status = 'Queued'
  AND enabled
  AND file IS NOT NULL
  AND wait.attempt_count = job.attempt_count
  AND since < clock_timestamp() - interval '1 hour'
  AND job_ahead_for_name(job, wait.name) IS NULL;
COMMENT ON VIEW long_name_waits IS
    'The jobs that have waited for over an hour for the partner to collect our previous file, which has the name that '
    'they need. Where several jobs wait for one name, only the first is listed.';
GRANT SELECT ON long_name_waits TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;
