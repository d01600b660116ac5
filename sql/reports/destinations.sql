-- Gathers the facts that show whether a destination needs attention although no file has failed.
--
-- A condition is something that should be true of a healthy destination, for example that its owed rows are sent soon
-- and that its files are answered. host/rules/src/status/ decides from these facts whether one is violated, and
-- `DestinationFacts` there describes them.
--
-- The parameter `wanted` has the ids of destinations.

CREATE FUNCTION rows_awaiting_file(destination uuid) RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        WITH waiting AS (
            SELECT row_ledger.id AS ledger, query, batch.scope_digest, batch.kind = 'balance' AS is_found_by_balance,
                   min(batch.id) AS first_batch,
                   -- A row waits from when it was last found or became owed again, or its job was canceled.
                   min(greatest(batch.began_at, batch.returned_at, seen.began_at, seen.returned_at,
                                (SELECT max(recorded_at) FROM cancellation_requests
                                 WHERE tenant_id = job.tenant_id AND job_id = job.id))) AS since
            FROM ledgers AS row_ledger
            JOIN row_batches AS batch ON ledger_id = row_ledger.id AND (has_owed_rows OR is_open OR held <> applied)
            LEFT JOIN export_jobs AS job ON job.id = batch.job_id
            -- At most 1,000 owed rows of a batch are read. A larger backlog is judged by whether it shrinks, which
            -- `backlogs` shows.
            CROSS JOIN LATERAL (
                SELECT min(seen_by) AS seen_by
                FROM (SELECT seen_by FROM owed_rows
                      WHERE batch_id = batch.id AND NOT needs_person AND carried_by IS NULL LIMIT 1000) AS some_rows
            ) AS due
            LEFT JOIN row_batches AS seen ON seen.id = due.seen_by
            WHERE row_ledger.destination_id = destination AND retired_at IS NULL AND row_ledger.send <> 'all'
              AND CASE WHEN due.seen_by IS NULL AND isempty(rows_to_owe_again(batch)) THEN false
                       -- A failed file is reported as a problem of its own, so its rows are left out here.
                       WHEN job.status IN ('Failed', 'Rejected')
                           THEN (delivery_state(job.tenant_id, job.delivery_key)).state NOT IN ('failed', 'rejected')
                       ELSE true END
            GROUP BY row_ledger.id, batch.scope_digest, is_found_by_balance)
        SELECT coalesce(jsonb_agg(jsonb_build_object(
            'query', query, 'since', since, 'is_found_by_balance', is_found_by_balance, 'scope', selected.scope,
            'skipped_since', (
                SELECT began_at FROM row_batches AS file
                WHERE ledger_id = ledger AND scope_digest = waiting.scope_digest AND rows_taken > 0
                  -- The search starts at the ledger's first batch with owed rows, because the last skipped export still
                  -- carries the rows that earlier ones owe.
                  AND id >= least(first_batch,
                                  (SELECT min(id) FROM row_batches WHERE ledger_id = ledger AND has_owed_rows))
                  AND id > coalesce(latest.batch, 0)
                  AND CASE WHEN (SELECT skip FROM small_exports WHERE job_id = file.job_id)
                           THEN EXISTS (SELECT FROM rows_owed_by(file) WHERE NOT needs_person) END
                ORDER BY id LIMIT 1),
            'has_job', EXISTS (
                SELECT FROM export_jobs AS job
                WHERE destination_id = destination AND status IN ('Queued', 'Running')
                  AND coalesce(not_before <= statement_timestamp(), true)
                  AND NOT EXISTS (SELECT FROM jsonb_each_text(selected.scope) WHERE value <> job.scope ->> key)),
            'backlogs', coalesce(latest.backlogs, '{}'))), '[]')
        FROM waiting, LATERAL (
            -- The last two delivered files of this scope.
            SELECT array_agg(job_id ORDER BY id DESC) AS jobs, max(id) FILTER (WHERE rows_taken > 0) AS batch,
                   array_agg(CASE WHEN rows_taken >= max_rows THEN rows_left ELSE 0 END ORDER BY id DESC) AS backlogs
            FROM (SELECT * FROM row_batches AS file
                  WHERE ledger_id = ledger AND scope_digest = waiting.scope_digest AND kind = 'file'
                    AND batch_has_arrived(file) ORDER BY id DESC LIMIT 2) AS files
        ) AS latest, LATERAL (
            -- The ledger stores only a digest of the scope, so its parameters are taken from the latest delivered job.
            SELECT coalesce(jsonb_object_agg(key, job.scope ->> key), '{}') AS scope
            FROM export_jobs AS job, destination_versions AS version, unnest(parameters) AS key
            WHERE job.id = latest.jobs[1] AND version.destination_id = destination AND active_since IS NOT NULL
              AND key NOT IN ('period_start', 'period_end', 'delivered_until') AND job.scope ->> key IS NOT NULL
        ) AS selected);
END $$;
COMMENT ON FUNCTION rows_awaiting_file IS
    'Returns one JSON object for each query and scope with owed rows that the next file should take. It says since '
    'when they have waited (`since`), since when small exports with those rows have been skipped (`skipped_since`), '
    'and whether a job that can take them is queued or running (`has_job`). `backlogs` has the number of rows that '
    'max_rows left over in each of the last two delivered files, newest first.';

-- This filter must not miss a violation. Each fact that can show one, in condition_facts or in the schedules, needs a
-- matching alternative in this WHERE clause.
CREATE FUNCTION destinations_with_conditions(tenants uuid[], wanted uuid[]) RETURNS uuid[]
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET jit = off AS $$
BEGIN
    RETURN ARRAY(
        SELECT id
        FROM destinations_among(tenants, wanted)
        WHERE NOT enabled
           OR rules ?| '{rows,answers}'
           OR contract ->> 'small' = 'skip'
           OR id IN (SELECT destination_id FROM removed_schedules)
           OR id IN (SELECT destination_id FROM looks WHERE last_found ? 'not_understood')
           OR id::text IN (SELECT detail ->> 'owed_to' FROM audit WHERE outcome = 'LostInRestore')
    );
END $$;
COMMENT ON FUNCTION destinations_with_conditions IS
    'Returns those of these destinations at which a condition can be violated, so that the caller need not read the '
    'facts about the others. A null array means all.';
GRANT EXECUTE ON FUNCTION destinations_with_conditions
    TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;

CREATE FUNCTION condition_facts(tenants uuid[], wanted uuid[]) RETURNS SETOF jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET jit = off AS $$
DECLARE
    -- A balance needs a running worker. A host counts as running if it has reported within the last 30 seconds.
    can_balance boolean := NOT installation_in_recovery_mode()
        AND EXISTS (
            SELECT FROM hosts
            WHERE 'worker' = ANY (roles)
              AND stopped_at IS NULL
              AND seen_at > statement_timestamp() - interval '30 seconds'
        );
    migrated_at timestamptz := (SELECT max(installed_on) FROM _sqlx_migrations);
BEGIN
    RETURN QUERY
    SELECT jsonb_build_object(
        'id', id,
        'name', name,
        'tenant', tenant_id,
        'now', statement_timestamp(),
        'is_enabled', enabled,
        'is_retired', NOT enabled AND is_retired(id),
        -- For a disabled destination: since when its oldest queued job has been due.
        'job_due_since', (
            SELECT min(greatest(coalesce(occurrence, created_at), not_before))
            FROM export_jobs
            WHERE NOT enabled AND destination_id = destination.id AND status = 'Queued'
        ),
        -- The times by which the destination's settings expect a file to be delivered.
        'expected', (SELECT definition FROM expected_files WHERE destination_id = destination.id),
        'owed', CASE WHEN rules ? 'rows' THEN rows_awaiting_file(id) ELSE '[]' END,
        -- Without a ledger, there are no owed rows to show that data is piling up. This is when the first export since
        -- the last delivery was skipped although it was not empty.
        'skipped_since', CASE
            WHEN contract ->> 'small' = 'skip' AND NOT EXISTS (
                SELECT FROM ledgers WHERE destination_id = destination.id AND retired_at IS NULL AND send <> 'all'
            ) THEN (
                SELECT min(greatest(created_at, not_before))
                FROM export_jobs AS job
                WHERE destination_id = destination.id
                  AND status = 'Rejected'
                  AND (SELECT skip AND size > 0 FROM small_exports WHERE job_id = job.id)
                  AND created_at > (
                      SELECT coalesce(max(created_at), '-infinity')
                      FROM export_jobs WHERE destination_id = destination.id AND status = 'Completed'
                  )
            )
        END,
        -- Null unless the destination is balanced daily and a ledger has a batch. The next balance is awaited since the
        -- last one ended. Before the first, it is awaited since the first batch or the activation of this version,
        -- whichever is later. An upgrade starts the wait anew, because it may have made the balance a daily one.
        -- `rows_changed_at` is when a balance last found that a sent row had changed.
        'balance', (
            SELECT jsonb_build_object(
                'why_incomplete', why_incomplete,
                'why_not_full', why_not_full,
                'rows_changed_at', rows_changed_at(destination.id),
                'can_start', can_balance AND why_rows_wait(destination.id) IS NULL,
                'awaited_since', greatest(migrated_at, coalesce(
                    ended_at,
                    greatest(
                        first.began_at,
                        (SELECT max(active_since) FROM destination_versions WHERE destination_id = destination.id)
                    )
                ))
            )
            FROM ledgers AS ledger
            CROSS JOIN LATERAL (
                SELECT began_at FROM row_batches WHERE ledger_id = ledger.id ORDER BY id LIMIT 1
            ) AS first
            LEFT JOIN row_balances USING (destination_id)
            WHERE destination_id = destination.id
              AND retired_at IS NULL
              AND send <> 'all'
              AND is_balanced_daily(destination.id)
            ORDER BY first.began_at LIMIT 1
        ),
        'query_digest', (
            SELECT query_digest FROM destination_versions
            WHERE destination_id = destination.id AND active_since IS NOT NULL
        ),
        -- The keys of the newest four jobs that were lost in a restore, and have not been created again. The recovery
        -- has put each into the audit, with its key as `target` and its destination as `owed_to`.
        'lost_jobs', ARRAY(
            SELECT target
            FROM audit AS lost
            WHERE outcome = 'LostInRestore'
              AND detail ->> 'owed_to' = destination.id::text
              AND (
                  SELECT true FROM deliveries WHERE tenant_id = destination.tenant_id AND delivery_key = target
              ) IS NULL
              -- If the query has no parameters but the tenant and the watermark, the ledger alone selects the rows. Any
              -- later file has then taken the rows of the lost job.
              AND NOT EXISTS (
                  SELECT FROM ledgers AS ledger, LATERAL (
                      SELECT began_at FROM row_batches
                      WHERE ledger_id = ledger.id AND kind = 'file' ORDER BY id DESC LIMIT 1
                  ) AS latest
                  WHERE destination_id = destination.id AND send <> 'all' AND latest.began_at > lost.recorded_at
                    AND EXISTS (
                        SELECT FROM destination_versions
                        WHERE destination_id = destination.id AND active_since IS NOT NULL
                          AND parameters <@ '{tenant,delivered_until}'
                    )
              )
            ORDER BY recorded_at DESC LIMIT 4
        ),
        -- Files that look like answers but were not understood, once the last check was over a week ago. Until then,
        -- the view `unclear_answers` reports them.
        'unclear_answers', ARRAY(
            SELECT subject
            FROM looks, jsonb_array_elements_text(last_found -> 'not_understood') AS subject
            WHERE destination_id = destination.id AND last_found ? 'not_understood'
            GROUP BY subject
            HAVING max(coalesce(ended_at, 'infinity')) <= statement_timestamp() - interval '7 days'
            ORDER BY max(ended_at) DESC, subject LIMIT 4
        ),
        'unanswered', CASE WHEN rules ? 'answers' THEN long_unanswered_files(id) ELSE '{}' END
    )
    FROM destinations_among(tenants, wanted) AS destination
    ORDER BY name, id;
END $$;
COMMENT ON FUNCTION condition_facts IS
    'Returns the facts about each of the `wanted` destinations of these tenants. A null array means all.';
GRANT EXECUTE ON FUNCTION condition_facts
    TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;

CREATE FUNCTION obstacles_at(wanted uuid[])
RETURNS TABLE (destination uuid, ledger_waits boolean, protection text[], query_fault text)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    -- Protection (encryption, signing or approval) can be missing only where a host serves a version other than the
    -- active one, or has refused a version. The other destinations need not be checked.
    to_check uuid[] := ARRAY(
        SELECT destination_id
        FROM served_versions JOIN destination_versions USING (destination_id, digest)
        WHERE destination_id = ANY (wanted) AND active_since IS NULL
        UNION
        SELECT jsonb_object_keys(report -> 'refused_protection')::uuid FROM hosts WHERE stopped_at IS NULL
    );
BEGIN
    RETURN QUERY
    SELECT one_id,
           EXISTS (SELECT FROM ledgers WHERE destination_id = one_id) AND why_rows_wait(one_id) IS NOT NULL,
           CASE WHEN one_id = ANY (to_check) THEN missing_protection(one_id) ELSE '{}' END,
           (SELECT error FROM query_errors() WHERE destination_id = one_id AND is_certain LIMIT 1)
    FROM unnest(wanted) AS one_id;
END $$;
COMMENT ON FUNCTION obstacles_at IS
    'Returns what makes the jobs of these destinations wait even if they are enabled: a ledger that needs a person''s '
    'decision, the kinds of protection that are missing, and an error in a query (`query_fault`).';
GRANT EXECUTE ON FUNCTION obstacles_at TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;
