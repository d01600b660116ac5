-- Keeps write-offs and skips of rows from being lost in a restore, after which those rows would be sent. Both are a
-- person's decision that rows count as sent although no file has delivered them, and are batches of the kind `skip`.
--
-- `audit_row_decision` makes an audit entry for each such decision (`write_off_rows`), and for each decision to send
-- rows again (`resend_rows`). Hosts copy these entries to their journals together with the rows, which are under the
-- key `write_off` for both actions. A recovery records the written-off rows as skipped.

CREATE FUNCTION journal_write_off(audit_detail jsonb) RETURNS jsonb LANGUAGE sql STABLE AS $$
    SELECT jsonb_build_object(
        'batch', journal_batch(batch),
        'record', ledger,
        'rows', coalesce(packed_rows(batch.id, lower(positions) >> 14, positions), '')
    )
    FROM row_batches AS batch
    JOIN ledgers AS ledger ON ledger.id = ledger_id,
         CAST(audit_detail ->> 'positions' AS int4multirange) AS positions
    WHERE batch.id = (audit_detail ->> 'batch')::bigint
$$;
COMMENT ON FUNCTION journal_write_off IS
    'Returns what a journal stores for an audit entry of audit_row_decision: the batch, its ledger (record) and the '
    'packed rows. audit_detail has the id of the batch and the positions of the rows in it, which all lie in one '
    'chunk of 16,384 (position >> 14).';

CREATE FUNCTION write_offs_await_journal(OUT is_awaited boolean, OUT has_worker boolean)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT
        -- One journal is enough.
        EXISTS (SELECT FROM audit WHERE id > (SELECT max(audit_copied_to) FROM journals) AND action = 'write_off_rows'),
        EXISTS (
            SELECT FROM hosts
            WHERE 'worker' = ANY (roles)
              AND stopped_at IS NULL
              AND seen_at > statement_timestamp() - interval '1 minute'
        )
$$;
COMMENT ON FUNCTION write_offs_await_journal IS
    'Returns whether any write-off has not been copied to a journal yet, and whether a worker is running that will '
    'copy it.';
GRANT EXECUTE ON FUNCTION write_offs_await_journal TO waybill_api, waybill_worker;

CREATE FUNCTION restore_write_off(line journal_lines) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    entry audit := jsonb_populate_record(NULL::audit, line.content -> 'entry');
    rows_json jsonb := line.content -> 'write_off';
    lost_batch row_batches := journaled_batch(rows_json -> 'batch');
    -- The ledger in this database. The target of the audit entry is its destination.
    known ledgers := restore_ledger(entry.target::uuid, rows_json -> 'record');
    skip_batch row_batches;
BEGIN
    IF known.id IS NULL THEN
        RETURN;
    END IF;
    UPDATE journal_lines SET is_returned = true WHERE attempt_id = line.attempt_id;
    -- The audit log gets the decision back under another action, which hosts do not copy to their journals again.
    INSERT INTO audit (tenant_id, actor, action, target, detail, recorded_at)
    SELECT entry.tenant_id, entry.actor,
           CASE entry.action WHEN 'resend_rows' THEN 'restored_resend' ELSE 'restored_write_off' END, entry.target,
           jsonb_build_object('figures', jsonb_build_object(
               'rows', (SELECT count(*) FROM journaled_rows(rows_json)), 'sums', '[]'::jsonb
           )) || (entry.detail - 'batch' - 'positions'),
           entry.recorded_at
    WHERE NOT EXISTS (SELECT FROM audit WHERE id = entry.id AND recorded_at = entry.recorded_at);
    IF entry.action = 'resend_rows' THEN
        -- The decision is restored only for rows that were skipped or written off. A row that was delivered is sent
        -- again only if a person repeats the request, because the partner may have accepted it since.
        PERFORM mark_rows_to_send_again(known.id, array_agg(key), entry.actor, entry.detail ->> 'reason')
        FROM journaled_rows(rows_json), batch_of_sent_row(key) AS sent_in
        WHERE sent_in.kind = 'skip' AND sent_in.began_at < entry.recorded_at
        HAVING count(*) > 0;
        RETURN;
    END IF;
    INSERT INTO row_batches (
        ledger_id, kind, decided_by, reason, send, began_at, built_at, is_open, rows_read, rows_taken, since,
        scope_digest
    )
    SELECT known.id, 'skip', entry.actor, entry.detail ->> 'reason', lost_batch.send,
           entry.recorded_at, entry.recorded_at,
           false, lost_batch.rows_read, count(*), lost_batch.since, lost_batch.scope_digest
    FROM journaled_rows(rows_json)
    RETURNING * INTO skip_batch;
    PERFORM restore_entries(skip_batch, rows_json);
END $$;
COMMENT ON FUNCTION restore_write_off IS
    'Restores one lost decision about rows from a journal line. It records the rows of a write-off as skipped, and '
    'undoes an earlier skip for rows that a person asked to send again. Does nothing if the ledger no longer exists.';

CREATE FUNCTION restore_rows_to_send_again() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    remaining record;
BEGIN
    FOR remaining IN
        -- `still_sent` means that the row counts as sent because of a batch from before the request, so no restored
        -- file has sent it again. If that holds for all rows of a request, a person can safely repeat it.
        WITH requested AS (
            SELECT one.key, sent_in.ledger_id, entry.actor, reason.given, still_sent,
                   bool_and(still_sent) OVER (PARTITION BY entry.target, reason.given) AS can_be_repeated
            FROM journal_lines, jsonb_populate_record(NULL::audit, content -> 'entry') AS entry,
                 jsonb_extract_path_text(entry.detail, 'reason') AS reason (given),
                 journaled_rows(content -> 'write_off') AS one, batch_of_sent_row(one.key) AS sent_in,
                 coalesce(sent_in.began_at < entry.recorded_at, false) AS still_sent
            WHERE part = 'request' AND entry.action = 'resend_rows' AND entry.recorded_at > last_acceptance())
        SELECT ledger_id, actor, given, array_agg(DISTINCT key) AS keys FROM requested
        WHERE still_sent AND NOT can_be_repeated AND filters_sent_rows(ledger_id) GROUP BY ledger_id, actor, given
    LOOP
        PERFORM mark_rows_to_send_again(remaining.ledger_id, remaining.keys, remaining.actor, remaining.given);
        -- The partner may have accepted these rows since. `unsure` makes them wait for a person's decision.
        -- To ask the partner, that person needs their keys, which are known if an answer has refused them.
        UPDATE owed_rows
        SET why = 'unsure',
            words = coalesce(words, (
                SELECT coalesce(row_key, reported.words)
                FROM findings_about(key) AS reported
                WHERE result = 'refused' AND row_key IS DISTINCT FROM '{}'
                LIMIT 1
            ))
        WHERE key = ANY (remaining.keys);
        PERFORM report_stuck_owed_rows(remaining.ledger_id);
    END LOOP;
END $$;
COMMENT ON FUNCTION restore_rows_to_send_again IS
    'Handles lost requests to send rows again of which only some rows have been sent, by making the remaining rows '
    'owed again. Repeating such a request would send the other rows twice.';
