-- Creates, retires and confirms ledgers.
--
-- A ledger is valid only while its key, source and receiver are unchanged. Otherwise a person must confirm it (see also
-- questions.sql). Jobs wait for that if the ledger may lack rows that were sent, or if the database was restored.
-- why_ledger_waits calls these two reasons 'earlier_files' and 'restored'.

CREATE FUNCTION sync_ledgers() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    -- Maps the name of each query that has a row key to its settings, such as `row_key`, `send` and `created`.
    queries jsonb := coalesce(NEW.rules #> '{rows,queries}', '{}');
    renamed record;
BEGIN
    -- If exactly one query has disappeared and one with the same row key has appeared, the query was renamed, and keeps
    -- its ledger.
    FOR renamed IN
        SELECT min(ledger.query) AS former, min(rule.key) AS name, ledger.row_key
        FROM ledgers AS ledger
        JOIN jsonb_each(queries) AS rule ON rule.value -> 'row_key' = to_jsonb(ledger.row_key)
        WHERE destination_id = NEW.id
          AND retired_at IS NULL
          AND NOT queries ? ledger.query
          AND NOT EXISTS (
              SELECT FROM ledgers WHERE destination_id = NEW.id AND query = rule.key AND row_key = ledger.row_key
          )
        GROUP BY ledger.row_key
        HAVING count(*) = 1
    LOOP
        UPDATE ledgers
        SET query = renamed.name
        WHERE destination_id = NEW.id AND query = renamed.former AND row_key = renamed.row_key;
        UPDATE ledgers
        SET former_query = renamed.name
        WHERE destination_id = NEW.id AND former_query = renamed.former;
        UPDATE answers
        SET rules = rules || jsonb_build_object('query', renamed.name)
        WHERE destination_id = NEW.id AND rules ->> 'query' = renamed.former;
    END LOOP;
    UPDATE ledgers
    SET retired_at = clock_timestamp()
    WHERE destination_id = NEW.id
      AND retired_at IS NULL
      AND queries #> ARRAY[query, 'row_key'] IS DISTINCT FROM to_jsonb(row_key);
    -- The setting `created` names the column with a row's creation time. If it names a different column, the stored
    -- creation times cannot be compared with its values.
    UPDATE row_batches
    SET latest_creation = NULL
    WHERE latest_creation IS NOT NULL
      AND ledger_id IN (
          SELECT id
          FROM ledgers
          WHERE destination_id = NEW.id
            AND queries #> ARRAY[query, 'created']
                IS DISTINCT FROM OLD.rules #> ARRAY['rows', 'queries', query, 'created']
      );
    -- A new ledger needs confirmation if files were sent or rows written off without it. A running job counts too,
    -- because it may be authorized to send (cutoff 2) before this commits.
    --
    -- A row key that appears during recovery mode may have been in use after the backup was made. Its ledger gets
    -- `known_system` 0, so that it waits like a restored one.
    INSERT INTO ledgers AS ledger (
        destination_id, query, row_key, send, lacks_earlier_files, known_system, known_timeline
    )
    SELECT NEW.id, rule.key, ARRAY(SELECT jsonb_array_elements_text(rule.value -> 'row_key')), rule.value ->> 'send',
           EXISTS (
               SELECT FROM export_jobs
               WHERE destination_id = NEW.id AND status IN ('Running', 'Delivering', 'Completed', 'OutcomeUnknown')
           )
               OR former_write_offs(NEW.id) > 0,
           CASE WHEN may_have_lost_rules(NEW.id) THEN 0 ELSE system END, timeline
    FROM jsonb_each(queries) AS rule, database_history()
    -- A retired ledger whose key comes back is used again. It needs confirmation if files were sent or rows skipped
    -- while it was retired.
    ON CONFLICT (destination_id, query, row_key) DO UPDATE
    SET send = excluded.send, retired_at = NULL,
        lacks_earlier_files = ledger.lacks_earlier_files
            OR (
                ledger.retired_at IS NOT NULL
                AND EXISTS (
                    SELECT FROM export_jobs
                    WHERE destination_id = NEW.id AND (status = 'Running' OR delivery_authorized_at > ledger.retired_at)
                    UNION ALL
                    SELECT FROM ledgers AS other
                    JOIN row_batches ON ledger_id = other.id
                    WHERE other.destination_id = NEW.id AND kind = 'skip' AND built_at > ledger.retired_at
                )
            );
    RETURN NULL;
END $$;
COMMENT ON FUNCTION sync_ledgers IS
    'Gives each query of a destination that has a row_key a ledger, and retires the destination''s other ledgers.';

CREATE TRIGGER begin_row_rules AFTER INSERT ON destinations
FOR EACH ROW WHEN (NEW.rules ? 'rows')
EXECUTE FUNCTION sync_ledgers();

CREATE TRIGGER follow_row_rules AFTER UPDATE OF rules ON destinations FOR EACH ROW
    WHEN (NEW.rules -> 'rows' IS DISTINCT FROM OLD.rules -> 'rows') EXECUTE FUNCTION sync_ledgers();

CREATE FUNCTION written_off_rows(of_ledger integer) RETURNS bigint LANGUAGE sql STABLE AS $$
    SELECT (
        SELECT coalesce(
            sum(
                CASE
                    WHEN was_passed THEN (SELECT count(*) FROM row_entries WHERE batch_id = id AND is_current)
                    ELSE rows_taken
                END
            ),
            0
        )
        FROM row_batches
        WHERE ledger_id = of_ledger AND kind = 'skip' AND built_at IS NOT NULL
    ) + (
        -- Refused rows are written off by dismissing the problem of their delivery.
        SELECT count(*)
        FROM status_of_rows(ARRAY(
            SELECT DISTINCT entry.key
            FROM problems, batches_of_delivery(tenant_id, delivery_key) AS batch,
                 LATERAL (SELECT key FROM row_entries WHERE batch_id = batch.id AND is_current OFFSET 0) AS entry
            WHERE closed_as = 'dismissed'
              AND state IN ('rows_refused', 'contradicted')
              AND batch.ledger_id = of_ledger
              AND destination_id = (SELECT destination_id FROM ledgers WHERE id = of_ledger)
        ))
        WHERE standing = 'written_off'
    )
$$;
COMMENT ON FUNCTION written_off_rows IS
    'How many rows of a ledger people have skipped or written off, including refused ones.';

CREATE FUNCTION former_write_offs(destination uuid) RETURNS bigint LANGUAGE sql STABLE AS $$
    SELECT coalesce(sum(written_off_rows(id)), 0)
    FROM ledgers
    WHERE destination_id = destination
      AND retired_at IS NOT NULL
      AND coalesce(receiver = active_receiver(destination), true)
$$;
COMMENT ON FUNCTION former_write_offs IS
    'How many rows people have skipped or written off in the retired ledgers that a destination had for its present '
    'receiver.';

CREATE FUNCTION require_ledger_confirmation(of_ledger integer) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    UPDATE ledgers SET lacks_earlier_files = true WHERE id = of_ledger
$$;
COMMENT ON FUNCTION require_ledger_confirmation IS 'Makes jobs wait until a person has confirmed the ledger.';
GRANT EXECUTE ON FUNCTION require_ledger_confirmation TO waybill_worker;

CREATE FUNCTION confirm_ledgers(destination uuid) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF installation_in_recovery_mode() THEN
        RETURN false;
    END IF;
    -- A withdrawn row may have come back and been sent in the time that is missing from the ledger, so it must not be
    -- sent without a decision.
    UPDATE withdrawn_rows
    SET needs_decision = true
    WHERE batch_id = ANY (ARRAY(
        SELECT origin.id
        FROM (SELECT * FROM ledgers WHERE destination_id = destination ORDER BY id FOR NO KEY UPDATE) AS ledger
        JOIN row_batches AS origin ON ledger_id = ledger.id AND withdrawn_at IS NOT NULL
        WHERE why_rows_wait(destination) IN ('restored', 'earlier_files')
    ));
    -- With `checked_since` at 'infinity', a balance reports unknown rows beyond the lookback as possibly sent, and not
    -- merely as late. Under send = "changes", builds use `restored_after` to send rows again whose latest sent version
    -- may have been lost.
    UPDATE ledgers AS ledger
    SET lacks_earlier_files = false, known_system = here.system, known_timeline = here.timeline,
        confirmed_at = coalesce(confirmed_at, clock_timestamp()), question = nullif(question, 'first_file'),
        checked_since = CASE
            WHEN why_ledger_waits(ledger) IN ('restored', 'earlier_files') THEN 'infinity'
            ELSE checked_since
        END,
        restored_after = CASE
            WHEN why_ledger_waits(ledger) = 'restored' THEN (SELECT max(id) FROM row_batches)
            ELSE restored_after
        END
    FROM database_history() AS here
    WHERE destination_id = destination AND retired_at IS NULL;
    -- The limit keeps the transaction short. Further jobs go on at their next regular wake-up.
    PERFORM wake_job(id)
    FROM (
        SELECT id
        FROM export_jobs
        WHERE destination_id = destination AND status = 'Queued'
        ORDER BY created_at LIMIT 1000
    ) AS waiting;
    RETURN true;
END $$;
COMMENT ON FUNCTION confirm_ledgers IS
    'Records a person''s confirmation that a destination''s ledgers have every row that was sent, and wakes its queued '
    'jobs. In recovery mode, it does nothing and returns false.';
GRANT EXECUTE ON FUNCTION confirm_ledgers TO waybill_api;
