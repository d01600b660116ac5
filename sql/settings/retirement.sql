-- Retires a destination, and undoes that when it is enabled again. A retired destination is disabled, has no schedules,
-- has no deadlines for files and accepts no new jobs. Whatever it still owes the partner continues to be reported.

CREATE FUNCTION awaited_answers(destination uuid, OUT files bigint, OUT until timestamptz) LANGUAGE plpgsql STABLE AS $$
BEGIN
    SELECT count(DISTINCT job_id), max(ends_at)
    INTO files, until
    FROM (
        SELECT job AS job_id, sent_at + period AS ends_at
        FROM public.answer_waits(destination, NULL, statement_timestamp())
        -- `is_silent` means that the reader treats silence as acceptance. It then lacks no answer, but a refusal may
        -- still come until the period ends.
        WHERE lacks_answer OR is_silent
        UNION ALL
        SELECT job_id, looks.until
        FROM public.looks
        WHERE ended_at IS NULL
          AND destination_id = destination
          AND purpose = 'acknowledgment'
          AND looks.until > statement_timestamp()
    ) AS awaited
    WHERE (SELECT status FROM public.export_jobs WHERE id = job_id) = 'Completed';
END $$;
COMMENT ON FUNCTION awaited_answers IS
    'Returns how many delivered files still await an answer or acknowledgment within the agreed time, and when the '
    'last of those times ends.';
GRANT EXECUTE ON FUNCTION awaited_answers TO PUBLIC;

CREATE FUNCTION still_owed(destination uuid) RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp STABLE AS $$
BEGIN
    RETURN (
        SELECT jsonb_build_object(
            'open_jobs', (
                SELECT count(*)
                FROM export_jobs
                WHERE destination_id = destination AND status IN ('Queued', 'Running', 'Delivering')
            ),
            'unknown_outcomes', (
                SELECT count(*) FROM export_jobs WHERE destination_id = destination AND status = 'OutcomeUnknown'
            ),
            'problems', (
                SELECT count(*)
                FROM open_problems
                -- Unknown outcomes are counted above.
                WHERE destination_id = destination AND needs_person AND state <> 'unknown'
            ),
            'rows', (SELECT count(*) FROM owed_rows_at(destination)),
            'open_periods', (
                SELECT count(*) FROM open_periods WHERE destination_id = destination AND closed_at IS NULL
            ),
            'awaited_answers', files,
            'answers_until', until,
            'last_runs', ARRAY(
                SELECT jsonb_build_object('schedule', name, 'at', last_occurrence)
                FROM (
                    SELECT name, last_occurrence
                    FROM schedules
                    WHERE destination_id = destination
                    UNION ALL
                    SELECT name, last_occurrence
                    FROM removed_schedules
                    WHERE destination_id = destination
                      -- A schedule that only the retirement has closed is still listed.
                      AND (
                          NOT closed
                          OR chain IN (SELECT unnest(chains) FROM retirements WHERE destination_id = destination)
                      )
                ) AS known
                ORDER BY name
            )
        )
        FROM awaited_answers(destination)
    );
END $$;
COMMENT ON FUNCTION still_owed IS
    'Returns, as JSON, what is unfinished at a destination: open jobs, unknown outcomes, problems, owed rows, open '
    'periods and awaited answers. It also gives the last run of each schedule.';
GRANT EXECUTE ON FUNCTION still_owed TO waybill_api;

CREATE FUNCTION retire_destination(destination uuid, person text, reason text) RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    tenant uuid;
    definitions jsonb;
    owed jsonb;
BEGIN
    -- The scheduler locks this row too, and so does the registrar, which stores a host's bundles in the database.
    -- Another request can still create a job at this very moment. That job stays queued, and `retirement_concerns`
    -- reports it.
    SELECT tenant_id INTO STRICT tenant FROM destinations WHERE id = destination FOR UPDATE;
    IF NOT is_retired(destination) THEN
        UPDATE destinations SET enabled = false WHERE id = destination;
        definitions := (SELECT jsonb_agg(definition) FROM schedules WHERE destination_id = destination);
        PERFORM sync_schedules(destination, '[]');
        WITH closed_schedules AS (
            UPDATE removed_schedules SET closed = true WHERE destination_id = destination AND NOT closed RETURNING chain
        ),
        removed_deadlines AS (DELETE FROM expected_files WHERE destination_id = destination RETURNING definition)
        INSERT INTO retirements (destination_id, chains, schedules, expected)
        VALUES (destination, ARRAY(TABLE closed_schedules), definitions, (TABLE removed_deadlines));
    END IF;
    owed := still_owed(destination);
    INSERT INTO audit (tenant_id, actor, action, target, detail)
    VALUES (
        tenant, person, 'retire_destination', destination::text, jsonb_build_object('reason', reason, 'owed', owed)
    );
    RETURN owed;
END $$;
COMMENT ON FUNCTION retire_destination IS
    'Retires a destination, and returns still_owed, which it also writes to the audit log. Each schedule remembers its '
    'last run.';
GRANT EXECUTE ON FUNCTION retire_destination TO waybill_api;

CREATE FUNCTION end_retirement() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    ended retirements;
BEGIN
    DELETE FROM retirements WHERE destination_id = NEW.id RETURNING * INTO ended;
    IF FOUND THEN
        UPDATE removed_schedules SET closed = false WHERE chain = ANY (ended.chains);
        PERFORM sync_schedules(NEW.id, ended.schedules);
        PERFORM sync_expected_files(NEW.id, ended.expected);
    END IF;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION end_retirement IS
    'Restores the schedules and expected files of a retired destination that is enabled again. Each schedule continues '
    'where its last period ended.';

CREATE TRIGGER end_retirement AFTER UPDATE OF enabled ON destinations FOR EACH ROW
    WHEN (NEW.enabled AND NOT OLD.enabled) EXECUTE FUNCTION end_retirement();

CREATE FUNCTION retirement_concerns(destination uuid) RETURNS TABLE (subject text, why text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp STABLE ROWS 1 AS $$
BEGIN
    RETURN QUERY
    SELECT concern.subject, concern.why
    FROM destinations AS retired,
        LATERAL (
            VALUES (
                'queued_jobs', NULL,
                EXISTS (SELECT FROM export_jobs WHERE destination_id = retired.id AND status = 'Queued')
            ),
                   ('owed_rows', NULL, EXISTS (SELECT FROM owed_rows_at(retired.id))),
                   (
                       'open_periods', NULL,
                       EXISTS (SELECT FROM open_periods WHERE destination_id = retired.id AND closed_at IS NULL)
                   ),
                   (
                       -- Answers are still fetched after a retirement, so they are a concern only if that may not work.
                       'awaited_answers', attention_why,
                       (
                           attention_since IS NOT NULL
                           OR NOT EXISTS (
                               SELECT FROM served_versions AS served
                               WHERE destination_id = retired.id AND is_still_served(served)
                           )
                       )
                       AND (awaited_answers(retired.id)).files > 0
                   )
        ) AS concern (subject, why, applies)
    WHERE retired.id = destination AND applies;
END $$;
COMMENT ON FUNCTION retirement_concerns IS
    'Lists the unfinished work of a retired destination, which would otherwise wait unnoticed. subject is queued_jobs, '
    'owed_rows, open_periods or awaited_answers. Answers are listed only if the destination needs attention, for the '
    'reason in why, or no host serves it.';
GRANT EXECUTE ON FUNCTION retirement_concerns TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;
