-- A write-off or skip outlives a restore.
-- Hosts copy its rows to their journals, and a recovery records them as skipped.

CREATE FUNCTION journal_write_off(noted jsonb) RETURNS jsonb LANGUAGE sql STABLE AS $$
    SELECT jsonb_build_object(
        'batch', batch,
        'record', known,
        'rows', coalesce(packed_rows(batch.id, lower(positions) >> 14, positions), '')
    )
    FROM row_batches AS batch
    JOIN row_records AS known ON known.id = record_id, CAST(noted ->> 'positions' AS int4multirange) AS positions
    WHERE batch.id = (noted ->> 'batch')::bigint
$$;
COMMENT ON FUNCTION journal_write_off IS 'What a journal keeps of an entry that note_write_off has made.';

CREATE FUNCTION write_offs_await_journal(OUT is_awaited boolean, OUT has_worker boolean)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT
        EXISTS (SELECT FROM audit WHERE id > (SELECT max(audit_copied_to) FROM journals) AND action = 'write_off_rows'),
        EXISTS (
            SELECT FROM hosts
            WHERE 'worker' = ANY (roles)
              AND stopped_at IS NULL
              AND seen_at > statement_timestamp() - interval '1 minute'
        )
$$;
COMMENT ON FUNCTION write_offs_await_journal IS
    'Whether a write-off is in no journal yet, and whether a host is running that will copy it.';
GRANT EXECUTE ON FUNCTION write_offs_await_journal TO waybill_api, waybill_worker;

CREATE FUNCTION restore_write_off(line journal_lines) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    entry audit := jsonb_populate_record(NULL::audit, line.content -> 'entry');
    written jsonb := line.content -> 'write_off';
    was row_batches := jsonb_populate_record(NULL::row_batches, written -> 'batch');
    known row_records := restore_ledger(entry.target::uuid, written -> 'record');
    own row_batches;
BEGIN
    IF known.id IS NULL THEN
        RETURN;
    END IF;
    UPDATE journal_lines SET is_returned = true WHERE attempt_id = line.attempt_id;
    IF entry.action = 'resend_rows' THEN
        -- Only a person repeats the release of a delivered row, because the partner may have accepted it since.
        PERFORM mark_rows_to_send_again(known.id, array_agg(key), entry.actor, entry.detail ->> 'reason')
        FROM journaled_rows(written), delivery_of_sent_row(key) AS holder
        WHERE holder.kind = 'skip' AND holder.began_at < entry.recorded_at
        HAVING count(*) > 0;
        RETURN;
    END IF;
    INSERT INTO row_batches (
        record_id, kind, decided_by, reason, send, began_at, built_at, is_open, rows_read, rows_taken, since,
        scope_digest
    )
    SELECT known.id, 'skip', entry.actor, entry.detail ->> 'reason', was.send, entry.recorded_at, entry.recorded_at,
           false, was.rows_read, count(*), was.since, was.scope_digest
    FROM journaled_rows(written)
    RETURNING * INTO own;
    PERFORM restore_entries(own, written);
END $$;
COMMENT ON FUNCTION restore_write_off IS
    'Records the rows of a lost write-off as skipped, or undoes that as a person did, unless its ledger no longer '
    'exists.';

CREATE FUNCTION restore_rows_to_send_again() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    rest record;
BEGIN
    FOR rest IN
        WITH released AS (
            SELECT one.key, holder.record_id, entry.actor, reason.given, is_withheld,
                   bool_and(is_withheld) OVER (PARTITION BY entry.target, reason.given) AS can_be_repeated
            FROM journal_lines, jsonb_populate_record(NULL::audit, content -> 'entry') AS entry,
                 jsonb_extract_path_text(entry.detail, 'reason') AS reason (given),
                 journaled_rows(content -> 'write_off') AS one, delivery_of_sent_row(one.key) AS holder,
                 coalesce(holder.began_at < entry.recorded_at, false) AS is_withheld
            WHERE part = 'request' AND entry.action = 'resend_rows' AND entry.recorded_at > last_acceptance())
        SELECT record_id, actor, given, array_agg(DISTINCT key) AS keys FROM released
        WHERE is_withheld AND NOT can_be_repeated AND filters_sent_rows(record_id) GROUP BY record_id, actor, given
    LOOP
        PERFORM mark_rows_to_send_again(rest.record_id, rest.keys, rest.actor, rest.given);
        -- The partner may have accepted these rows since, so they are not sent without a person.
        UPDATE row_debts SET why = 'unsure' WHERE key = ANY (rest.keys);
        PERFORM report_stuck_owed_rows(rest.record_id);
    END LOOP;
END $$;
COMMENT ON FUNCTION restore_rows_to_send_again IS
    'Makes the remaining rows of a partly sent release owed again. Repeating the request would send the others twice.';
