-- A ledger is valid for one receiver, one source and one type of key. The type matters because keys are compared as
-- text. When one of them changes, jobs wait until a person answers a question with yes or no. In this file, an answer
-- is always that person's, and never a partner's report.
--
-- These are the questions. why_ledger_waits returns the open one of a ledger, and why_rows_wait that of a destination.
-- - other_receiver: is it the same receiver?
-- - other_source: does the new source have the same rows under the same keys?
-- - other_key_type: is every key written as before?
-- - takeover: does this destination replace another?
-- - purged: does the partner already have the old rows of a new scope, or of a query that has lost its watermark? The
--   ledger cannot tell, because its old entries were deleted.

CREATE FUNCTION has_sent_rows(of_ledger integer) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM row_batches AS batch
        WHERE ledger_id = of_ledger
          AND rows_taken > 0
          AND NOT isempty(held)
          AND (
              kind = 'skip'
              OR EXISTS (
                  SELECT FROM jobs_with_batch(batch)
                  WHERE (job).status IN ('Running', 'Delivering') OR outcome_of_rows(job) IN ('arrived', 'in_doubt')
              )
          )
    );
END $$;
COMMENT ON FUNCTION has_sent_rows IS
    'True if a ledger has a row that was skipped, was or may have been sent, or is being sent. Until then, no change '
    'of settings can make the ledger wrong.';

CREATE FUNCTION former_ledger(this_ledger ledgers, source text) RETURNS integer LANGUAGE sql STABLE
    RETURN (SELECT max(id) FROM ledgers
            WHERE destination_id = (this_ledger).destination_id AND former_query = (this_ledger).query
              AND row_key = (this_ledger).row_key
              AND receiver = active_receiver(destination_id) AND (source IS NULL OR source = ANY (sources)));
COMMENT ON FUNCTION former_ledger IS
    'Returns the retired ledger that the query of this ledger had when it last delivered to the present receiver. If '
    'source is not null, that ledger must also have read from that source.';

CREATE FUNCTION ledger_to_resume(this_ledger ledgers) RETURNS integer LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN CASE why_ledger_waits(this_ledger)
        WHEN 'other_receiver' THEN former_ledger(this_ledger, NULL)
        WHEN 'other_source' THEN former_ledger(this_ledger, this_ledger.question_about)
    END;
END $$;
COMMENT ON FUNCTION ledger_to_resume IS
    'If the open question is about going back to an earlier receiver or source, returns the ledger that was in use '
    'then. That ledger is resumed whether the answer is yes or no.';

CREATE FUNCTION sync_receiver(new_version destination_versions, old_version destination_versions) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    earlier uuid;
BEGIN
    -- A ledger adopts the new receiver without a question if it has sent nothing, unless an earlier ledger for that
    -- receiver can be resumed.
    UPDATE ledgers AS ledger
    SET receiver = new_version.receiver
    WHERE destination_id = new_version.destination_id
      AND retired_at IS NULL
      AND (
          receiver IS NULL
          OR (receiver <> new_version.receiver AND NOT has_sent_rows(id) AND former_ledger(ledger, NULL) IS NULL)
      );
    -- A ledger from an earlier release has no recorded source, and adopts that of the next build. If the query's
    -- address is edited before that build, this placeholder makes the build ask whether the source is the same.
    UPDATE ledgers SET sources = '{the database at its former address}'
    WHERE destination_id = new_version.destination_id AND sources = '{}' AND old_version.digest IS NOT NULL AND EXISTS (
        SELECT FROM unnest('{url,url_file,url_env}'::text[]) AS name, format('queries.%s.%s', query, name) AS key
        WHERE new_version.description -> key IS DISTINCT FROM old_version.description -> key);
    -- A query with both a new name and new SQL may return other rows under the same keys. This placeholder matches no
    -- source, so the next build asks.
    UPDATE ledgers
    SET sources = '{renamed_query}'
    WHERE destination_id = new_version.destination_id
      AND retired_at IS NULL
      AND NOT old_version.description ? format('queries.%s.sql', query)
      AND (
          SELECT bool_and(value <> new_version.description -> format('queries.%s.sql', query))
          FROM jsonb_each(old_version.description)
          WHERE key LIKE 'queries.%.sql' AND NOT new_version.description ? key
      );
    -- The edit may have undone the change that raised the question. If it has not, the next build asks again.
    UPDATE ledgers
    SET question = NULL
    WHERE destination_id = new_version.destination_id AND question <> 'takeover'
      AND new_version.digest <> old_version.digest;
    -- An approval was given for the former receiver, so it must not let the file go to another.
    IF new_version.receiver <> old_version.receiver THEN
        UPDATE kept_files
        SET approved_by = NULL, approved_at = NULL, approved_by_second_person = false, token_issued_by = NULL
        WHERE approved_by IS NOT NULL
          AND job_id IN (
              SELECT id
              FROM export_jobs
              WHERE destination_id = new_version.destination_id AND status IN ('Queued', 'Running', 'Failed')
          );
    END IF;
    -- A destination that is new, or has a new receiver, may replace one with the same name or receiver. With an empty
    -- ledger, it would send that destination's rows again.
    IF old_version.digest IS NULL OR new_version.receiver <> old_version.receiver THEN
        SELECT other.id
        INTO earlier
        FROM destinations AS new
        JOIN destinations AS other ON other.tenant_id = new.tenant_id AND other.id <> new.id
        JOIN destination_versions AS other_version
            ON other_version.destination_id = other.id AND other_version.active_since IS NOT NULL
        WHERE new.id = new_version.destination_id
          AND new.rules ? 'rows'
          AND (other.name = new.name OR other_version.receiver = new_version.receiver)
          -- Two destinations may send different rows to one folder. So this is a takeover only if the other one is
          -- disabled, has the same queries, or is not served by any host.
          AND (
              NOT other.enabled
              OR other_version.query_digest = new_version.query_digest
              OR NOT EXISTS (
                  SELECT FROM served_versions AS served WHERE destination_id = other.id AND is_still_served(served)
              )
          )
          AND EXISTS (
              SELECT FROM ledgers
              WHERE destination_id = other.id AND retired_at IS NULL AND send <> 'all' AND has_sent_rows(id)
          )
        ORDER BY other.name = new.name DESC, other_version.query_digest = new_version.query_digest DESC, other.enabled,
                 other.updated_at DESC LIMIT 1;
        UPDATE ledgers
        SET question = 'takeover', question_about = earlier
        WHERE destination_id = new_version.destination_id
          AND retired_at IS NULL
          AND earlier IS NOT NULL
          AND NOT has_sent_rows(id);
    END IF;
END $$;
COMMENT ON FUNCTION sync_receiver IS
    'Updates a destination''s ledgers when new_version becomes active in place of old_version, which is null for a new '
    'destination. Ledgers that have sent nothing adopt the new receiver. If the receiver has changed, it withdraws the '
    'approvals of unsent files. If the destination seems to replace another one, it raises the question takeover.';

CREATE FUNCTION question_about_source(this_ledger ledgers, source text, new_key_type text) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN CASE
        WHEN this_ledger.sources = '{}' OR this_ledger.send = 'all' THEN NULL
        WHEN source = ANY (this_ledger.sources)
            THEN CASE
                WHEN this_ledger.key_type <> new_key_type AND has_sent_rows(this_ledger.id) THEN 'other_key_type'
            END
        WHEN has_sent_rows(this_ledger.id) OR former_ledger(this_ledger, source) IS NOT NULL THEN 'other_source'
    END;
END $$;
COMMENT ON FUNCTION question_about_source IS
    'Returns the question that a person must answer before a ledger takes rows from this source with this type of key: '
    'other_source, other_key_type, or null if there is none.';
GRANT EXECUTE ON FUNCTION question_about_source TO waybill_worker;

CREATE FUNCTION check_source_of_batch(
    of_batch bigint, source text, new_key_type text, complete_until timestamptz, is_behind boolean
) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    this_batch row_batches := (SELECT one FROM row_batches AS one WHERE id = of_batch);
    ledger ledgers;
    new_question text;
BEGIN
    SELECT * INTO ledger FROM ledgers WHERE id = this_batch.ledger_id FOR NO KEY UPDATE;
    IF ledger.key_type IS DISTINCT FROM new_key_type OR NOT source = ANY (ledger.sources) THEN
        new_question := question_about_source(ledger, source, new_key_type);
        IF new_question IS NULL THEN
            UPDATE ledgers SET sources = ARRAY[source], key_type = new_key_type WHERE id = ledger.id;
        ELSE
            UPDATE ledgers
            SET question = new_question,
                question_about = CASE WHEN source = ANY (sources) THEN new_key_type ELSE source END
            WHERE id = ledger.id;
            RETURN 'Waits';
        END IF;
    END IF;
    -- A lagging replica would make older values look like a change, and the partner would get them last.
    IF is_behind
       AND this_batch.send = 'changes'
       AND complete_until < (
           SELECT coalesce(source_time, began_at)
           FROM row_batches
           WHERE ledger_id = ledger.id AND rows_taken > 0 AND kind = 'file'
           ORDER BY id DESC LIMIT 1
       )
    THEN
        RETURN 'Behind';
    END IF;
    -- The watermark must not pass changes that the source does not have yet.
    UPDATE row_batches
    SET source_time = complete_until,
        covers_until = CASE WHEN covers_until > complete_until THEN complete_until ELSE covers_until END
    WHERE id = of_batch;
    RETURN 'Open';
END $$;
COMMENT ON FUNCTION check_source_of_batch IS
    'Checks the source and key type of a batch before any row is offered to it. The source has all changes up to '
    'complete_until, and is_behind says that it is a replica that may lag. Returns Open if the batch can go on, Waits '
    'if a person must answer a question first, or Behind if the source may have older versions of rows than an earlier '
    'file had.';
GRANT EXECUTE ON FUNCTION check_source_of_batch TO waybill_worker;

CREATE FUNCTION start_new_ledger(this_ledger ledgers, of_question text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    former integer := ledger_to_resume(this_ledger);
    -- In the time that a restore has lost, a person may have given the same answer, and rows may have been sent after
    -- it. The new ledger would lack those rows, so it needs confirmation.
    may_have_sent boolean := this_ledger.restored_after IS NOT NULL
        AND NOT EXISTS (
            SELECT FROM row_batches WHERE ledger_id = this_ledger.id AND id > this_ledger.restored_after AND is_whole
        );
BEGIN
    -- The retired ledger gets another query name, because name and row key must be unique in a destination.
    UPDATE ledgers
    SET retired_at = clock_timestamp(), former_query = query, query = format('%s (former record %s)', query, id),
        question = NULL
    WHERE id = this_ledger.id;
    UPDATE ledgers
    SET retired_at = NULL, query = former_query, former_query = NULL, send = this_ledger.send
    WHERE id = former;
    -- Create an empty ledger only if there was none to resume. After a change of the key's type, the partner still has
    -- the old rows, so that ledger needs confirmation.
    INSERT INTO ledgers (
        destination_id, query, row_key, send, lacks_earlier_files, known_system, known_timeline, receiver, sources
    )
    SELECT this_ledger.destination_id, this_ledger.query, this_ledger.row_key, this_ledger.send,
           of_question = 'other_key_type' OR may_have_sent,
           this_ledger.known_system, this_ledger.known_timeline, active_receiver(this_ledger.destination_id),
           CASE of_question WHEN 'other_source' THEN ARRAY[this_ledger.question_about] ELSE '{}' END
    WHERE NOT FOUND;
END $$;
COMMENT ON FUNCTION start_new_ledger IS
    'Retires a ledger because the receiver, the source or the keys have changed, and replaces it with ledger_to_resume '
    'or else with an empty one. `of_question` is the question that was answered. People can still find the rows of the '
    'retired ledger.';

CREATE FUNCTION take_over_ledger(this_ledger ledgers) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    earlier ledgers := (
        SELECT one
        FROM ledgers AS one
        WHERE destination_id = this_ledger.question_about::uuid
          AND query = this_ledger.query
          AND row_key = this_ledger.row_key
          AND retired_at IS NULL
    );
BEGIN
    UPDATE ledgers SET question = NULL, lacks_earlier_files = true WHERE id = this_ledger.id;
    IF earlier.id IS NOT NULL THEN
        -- The two destinations swap ledgers. The earlier one gets the empty, unconfirmed ledger, so its jobs wait for a
        -- person if it is ever used again. The empty query name avoids a unique violation during the swap.
        UPDATE ledgers SET query = '' WHERE id = this_ledger.id;
        UPDATE ledgers
        SET destination_id = this_ledger.destination_id, send = this_ledger.send, receiver = this_ledger.receiver
        WHERE id = earlier.id;
        UPDATE ledgers
        SET destination_id = earlier.destination_id, send = earlier.send, receiver = earlier.receiver,
            query = earlier.query
        WHERE id = this_ledger.id;
    END IF;
END $$;
COMMENT ON FUNCTION take_over_ledger IS
    'Gives a new destination the ledger of the destination that it replaces. If that has no ledger with the same query '
    'name and row key, jobs wait until a person has skipped the rows that were sent and confirmed the ledger.';

CREATE FUNCTION answer_ledger_question(destination uuid, of_question text, is_yes boolean, person text, why text)
RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    ledger ledgers;
BEGIN
    PERFORM FROM ledgers WHERE destination_id = destination ORDER BY id FOR NO KEY UPDATE;
    IF installation_in_recovery_mode() OR why_rows_wait(destination) IS DISTINCT FROM of_question THEN
        RETURN false;
    END IF;
    FOR ledger IN
        SELECT *
        FROM ledgers AS one
        WHERE destination_id = destination AND retired_at IS NULL AND why_ledger_waits(one) = of_question
    LOOP
        UPDATE ledgers SET question = NULL WHERE id = ledger.id AND question = of_question;
        IF of_question = 'takeover' THEN
            PERFORM take_over_ledger(ledger) WHERE is_yes;
        ELSIF of_question = 'purged' AND ledger.question_about LIKE 'unbounded %' THEN
            -- An empty skip records the answer. Without a watermark, only a person can tell the old rows from new ones,
            -- so after a yes they must be skipped.
            INSERT INTO row_batches (
                ledger_id, kind, decided_by, reason, send, built_at, is_open, scope_digest, lower_bound
            )
            VALUES (
                ledger.id, 'skip', person, why, ledger.send, clock_timestamp(), false,
                decode(split_part(ledger.question_about, ' ', 2), 'hex'), 'none'
            );
            UPDATE ledgers SET lacks_earlier_files = true WHERE id = ledger.id AND is_yes;
        ELSIF of_question = 'purged' AND is_yes THEN
            -- The partner has the old rows. An empty skip moves the watermark of the new scope past the purged ones.
            INSERT INTO row_batches (
                ledger_id, kind, decided_by, reason, send, built_at, is_open, scope_digest, covers_until
            )
            SELECT ledger.id, 'skip', person, why, ledger.send, clock_timestamp(), false,
                   decode(ledger.question_about, 'hex'),
                   greatest(max(watermark(ledger.id, scope_digest)), ledger.purged_until)
            FROM (
                SELECT DISTINCT scope_digest FROM row_batches WHERE ledger_id = ledger.id AND covers_until IS NOT NULL
            ) AS earlier;
        ELSIF of_question = 'purged' THEN
            -- The partner lacks the old rows, so the new scope may read from the beginning.
            UPDATE ledgers
            SET scopes_past_purge = scopes_past_purge || decode(question_about, 'hex')
            WHERE id = ledger.id;
        ELSIF is_yes AND ledger_to_resume(ledger) IS NULL THEN
            -- Only the address or type has changed, so the ledger stays in use and adopts it.
            UPDATE ledgers
            SET receiver = active_receiver(destination),
                sources = CASE of_question WHEN 'other_source' THEN sources || question_about ELSE sources END,
                key_type = CASE of_question WHEN 'other_key_type' THEN question_about ELSE key_type END
            WHERE id = ledger.id;
        ELSE
            PERFORM start_new_ledger(ledger, of_question);
        END IF;
    END LOOP;
    UPDATE ledgers
    SET last_answer = is_yes, confirmed_at = coalesce(confirmed_at, clock_timestamp()),
        question = nullif(question, 'first_file')
    WHERE destination_id = destination;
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
COMMENT ON FUNCTION answer_ledger_question IS
    'Applies a person''s answer to the question `of_question`, and wakes the destination''s queued jobs. Yes always '
    'means that rows which were sent before still count as sent. Returns false in recovery mode, or if that question '
    'is not the open one.';
GRANT EXECUTE ON FUNCTION answer_ledger_question TO waybill_api;

CREATE FUNCTION last_ledger_decision(destination uuid) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT bool_or(last_answer)
    FROM ledgers
    WHERE destination_id = destination AND retired_at IS NULL AND why_rows_wait(destination) IS NULL
$$;
COMMENT ON FUNCTION last_ledger_decision IS
    'True if a person answered the last question about a destination''s ledgers with yes, and false if with no. Null '
    'if there was none, or while its jobs wait again.';
GRANT EXECUTE ON FUNCTION last_ledger_decision TO waybill_api;

CREATE FUNCTION describe_ledger_question(destination uuid) RETURNS jsonb
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT CASE why_ledger_waits(ledger)
        WHEN 'other_receiver' THEN jsonb_build_object('was', receiver, 'now', active_receiver(destination))
        WHEN 'other_source' THEN jsonb_build_object('was', sources[cardinality(sources)], 'now', question_about)
        WHEN 'other_key_type' THEN jsonb_build_object('was', key_type, 'now', question_about)
        WHEN 'earlier_files' THEN jsonb_build_object(
            'write_offs', nullif(former_write_offs(destination), 0), 'is_new', has_new_ledger(destination)
        )
        WHEN 'first_file' THEN jsonb_build_object(
            'first_rows', question_about::bigint,
            'period_start', (
                SELECT scope ->> 'period_start'
                FROM export_jobs
                WHERE destination_id = destination AND status = 'Queued'
                ORDER BY (scope ->> 'period_start') IS NULL, created_at LIMIT 1
            )
        )
        WHEN 'takeover'
            THEN (
                SELECT jsonb_build_object('other_destination', name) FROM destinations WHERE id::text = question_about
            )
    END || jsonb_build_object(
        'wait', why_ledger_waits(ledger), 'query', query, 'was_used_before', ledger_to_resume(ledger) IS NOT NULL
    )
    FROM ledgers AS ledger
    WHERE destination_id = destination
      AND retired_at IS NULL
      AND why_ledger_waits(ledger) = why_rows_wait(destination)
    LIMIT 1
$$;
COMMENT ON FUNCTION describe_ledger_question IS
    'Returns the facts behind the open question about a destination''s ledgers, or null if there is none. `wait` is '
    'its code, and `was` and `now` are the former and the new receiver, source or key type. was_used_before says that '
    'an earlier ledger would be resumed. For a ledger that needs confirmation (earlier_files), write_offs counts the '
    'rows written off in retired ledgers, and is_new says that the destination has never sent a file. For first_file, '
    'first_rows counts the rows that the build has found, and period_start is that of the oldest waiting job.';
GRANT EXECUTE ON FUNCTION describe_ledger_question TO waybill_api, waybill_corrector, waybill_reader,
    waybill_reconciler, waybill_recovery, waybill_worker;

CREATE FUNCTION ledgers_with_same_question(destination uuid)
RETURNS TABLE (other uuid, ledger integer, question text, about text)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT theirs.destination_id, theirs.id, ours.question, ours.question_about
    FROM ledgers AS ours, ledgers AS theirs
    WHERE ours.destination_id = destination
      AND ours.retired_at IS NULL
      AND theirs.retired_at IS NULL
      AND theirs.destination_id <> ours.destination_id
      AND ours.question = why_rows_wait(ours.destination_id)
      -- The answer holds only for the same query and key. In a new database, one table can keep its keys while another
      -- starts again at 1.
      AND (theirs.query, theirs.row_key) = (ours.query, ours.row_key)
      -- The active versions of both destinations have identical queries.
      AND (
          SELECT count(DISTINCT query_digest) = 1 AND count(*) = 2
          FROM destination_versions
          WHERE destination_id IN (ours.destination_id, theirs.destination_id) AND active_since IS NOT NULL
      )
      AND former_ledger(ours, ours.question_about) IS NULL
      AND former_ledger(theirs, ours.question_about) IS NULL
      AND CASE ours.question
          WHEN 'other_source'
              THEN theirs.sources && ours.sources
                  AND ours.question_about <> ALL (theirs.sources)
                  -- That placeholder (see sync_receiver) is about a changed query, and not about a database.
                  AND ours.sources[1] <> 'renamed_query'
          WHEN 'other_key_type'
              THEN theirs.key_type = ours.key_type
                  AND (theirs.question, theirs.question_about) = (ours.question, ours.question_about)
      END
      AND theirs.send <> 'all'
      AND coalesce(why_rows_wait(theirs.destination_id) = ours.question, true)
      -- One answer applies to all ledgers of the other destination, so it must have no question that this one lacks.
      AND NOT EXISTS (
          SELECT FROM ledgers AS asking
          WHERE destination_id = theirs.destination_id
            AND question IS NOT NULL
            AND NOT EXISTS (
                SELECT FROM ledgers AS alike
                WHERE alike.destination_id = ours.destination_id
                  AND (alike.query, alike.question, alike.question_about)
                      = (asking.query, asking.question, asking.question_about)
            )
      )
$$;
COMMENT ON FUNCTION ledgers_with_same_question IS
    'Returns the ledgers of other destinations that have the same open question as this destination, about the same '
    'query and source, or that will have it at their next build.';
GRANT EXECUTE ON FUNCTION ledgers_with_same_question TO waybill_api;

CREATE FUNCTION share_ledger_question(destination uuid, with_other uuid) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    UPDATE ledgers SET question = same.question, question_about = about
    FROM ledgers_with_same_question(destination) AS same
    WHERE id = ledger AND destination_id = with_other
$$;
COMMENT ON FUNCTION share_ledger_question IS
    'Raises a destination''s open question at the destination with_other too, if ledgers_with_same_question lists it. '
    'A person can then answer it there without waiting for a build.';
GRANT EXECUTE ON FUNCTION share_ledger_question TO waybill_api;
