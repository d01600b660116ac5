-- Restores the rows of a lost file to their ledger, so that they are not sent again. If the ledger cannot be brought to
-- the state that it had at the publish, a person must complete and confirm it. The entry point is `restore_rows`.
--
-- journal_entries.sql composes the JSON that these functions get, and explains its keys. A journal has a batch's rows
-- in several lines, called "parts".

CREATE FUNCTION restore_entries(into_batch row_batches, content jsonb) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    keys uuid[];
    digests bigint[];
    places integer[];
    labels bytea := decode(content ->> 'labels', 'base64');
    newest_batch bigint := (SELECT max(id) FROM row_batches);
BEGIN
    -- Rows that the batch already has are left out. `place` is a row's position in the batch.
    SELECT array_agg(key), array_agg(digest), array_agg(place)
    INTO keys, digests, places
    FROM journaled_rows(content) AS one
    WHERE (SELECT true FROM entries_of_row(one.key) WHERE batch_id + 0 = into_batch.id LIMIT 1) IS NULL;
    -- A delivered row is sent again only by a person's decision, or under `changes` if its values differ. So if this
    -- file repeats rows that had already arrived, a person must have asked for that, and the decision is recorded
    -- again.
    PERFORM mark_rows_to_send_again(
        into_batch.ledger_id, array_agg(key), 'a person before the restore',
        'A journal shows that these rows were sent again.'
    )
    FROM (
        SELECT array_agg(key) AS sent_keys, array_agg(position) AS positions, batch_id,
               -- One file of a set may have arrived while another is not settled.
               (
                   SELECT arrived_rows(earlier)
                   FROM row_batches AS earlier
                   WHERE id = batch_id
                     AND began_at < into_batch.began_at
                     AND id NOT IN (
                         SELECT same.id
                         FROM export_jobs AS job, batches_of_delivery(tenant_id, delivery_key) AS same
                         WHERE job.id = into_batch.job_id
                     )
               ) AS arrived
        FROM unnest(keys, digests) AS one (key, digest),
             LATERAL (
                 SELECT batch_id, position
                 FROM row_entries
                 WHERE key = one.key
                   AND is_current
                   AND (into_batch.send = 'once' OR (into_batch.send = 'changes' AND digest = one.digest))
                 LIMIT 1
             ) AS entry
        WHERE into_batch.kind <> 'skip'
        GROUP BY batch_id
    ) AS sent_in, unnest(sent_keys, positions) AS sent (key, place)
    WHERE place <@ arrived
       -- The restore may also have lost the proof that the earlier file arrived.
       OR (batch_id, key) IN (
           SELECT earlier.id, resent.key
           FROM journal_lines AS line, jsonb_populate_record(NULL::audit, line.content -> 'entry') AS audit_entry,
                journaled_batch(line.content #> '{write_off,batch}') AS lost_batch,
                row_batches AS earlier, journaled_rows(line.content -> 'write_off') AS resent
           WHERE line.part = 'request'
             AND audit_entry.action = 'resend_rows'
             AND audit_entry.recorded_at BETWEEN last_acceptance() AND into_batch.built_at
             AND (earlier.job_id, earlier.began_at, earlier.ledger_id)
                 = (lost_batch.job_id, lost_batch.began_at, into_batch.ledger_id)
       )
    GROUP BY batch_id;
    -- That decision was made before this file was built, so it is backdated. With the time of the recovery, the second
    -- copy of the rows would look like an accidental duplicate.
    UPDATE row_batches SET built_at = into_batch.began_at
    WHERE id > newest_batch AND kind = 'release' AND ledger_id + 0 = into_batch.ledger_id;
    WITH superseded AS (
        UPDATE row_entries SET is_current = false WHERE key = ANY (keys) AND is_current RETURNING batch_id
    )
    UPDATE row_batches SET was_passed = true WHERE id = ANY (ARRAY(SELECT DISTINCT batch_id FROM superseded));
    INSERT INTO row_entries (key, digest, batch_id, position)
    SELECT key, digest, into_batch.id, place
    FROM unnest(keys, digests, places) AS one (key, digest, place);
    -- The keys and the amounts are joined by grouping them on their position, so a row needs both halves. An amount is
    -- [position, amount, currency].
    INSERT INTO row_amounts (batch_id, position, key, amount, currency)
    SELECT into_batch.id, place, min(key::text)::uuid, min(amount), min(currency)
    FROM (
        SELECT place, key, NULL AS amount, NULL AS currency
        FROM unnest(places, keys) AS one (place, key)
        WHERE content -> 'amounts' <> '[]'
        UNION ALL
        SELECT (one ->> 0)::integer, NULL, (one ->> 1)::numeric, one ->> 2
        FROM jsonb_array_elements(content -> 'amounts') AS one
    ) AS half
    GROUP BY place
    HAVING count(*) = 2
    ON CONFLICT DO NOTHING;
    -- A label takes 32 bytes, in the layout that `journal_rows` describes.
    INSERT INTO row_labels (batch_id, label, file, position, member)
    SELECT into_batch.id, left(hex, 32)::uuid, ('x' || substr(hex, 33, 16))::bit(64)::bigint,
           ('x' || substr(hex, 49, 8))::bit(32)::integer, ('x' || right(hex, 8))::bit(32)::integer
    FROM generate_series(1, length(labels), 32) AS start, encode(substr(labels, start, 32), 'hex') AS hex
    ON CONFLICT DO NOTHING;
    PERFORM end_withdrawals(into_batch.ledger_id, keys);
    -- These rows went into the batch, so whatever blocked them in the backup no longer applied.
    UPDATE owed_rows SET why = 'due' WHERE key = ANY (keys);
    PERFORM mark_owed_rows_seen(into_batch, keys, digests) WHERE FOUND;
END $$;
COMMENT ON FUNCTION restore_entries IS
    'Adds one part of a journal''s rows to a batch, with their amounts and labels. The new entries become the current '
    'ones, even if another batch has these rows in the backup.';

CREATE FUNCTION restore_ledger(destination uuid, ledger_json jsonb) RETURNS ledgers LANGUAGE plpgsql AS $$
DECLARE
    journaled ledgers := jsonb_populate_record(NULL::ledgers, ledger_json);
    ledger ledgers;
BEGIN
    -- A ledger that is newer than the backup was created again with another secret. It is found by its query and row
    -- key, provided that it is still empty.
    SELECT * INTO ledger
    FROM ledgers AS one
    WHERE destination_id = destination
      AND (
          secret = journaled.secret
          OR (
              (query, row_key) = (journaled.query, journaled.row_key)
              AND NOT EXISTS (SELECT FROM row_batches WHERE ledger_id = one.id)
          )
      )
    ORDER BY secret = journaled.secret DESC LIMIT 1;
    -- The publish shows that the ledger had no open question then, so the question is cleared, except for `takeover`.
    -- The ledger was also confirmed, although the journals of version 0.7.0 do not say when.
    UPDATE ledgers
    SET (secret, receiver, sources, key_type, checked_since, scopes_past_purge, lacks_earlier_files, question) = (
        journaled.secret, journaled.receiver, journaled.sources, journaled.key_type,
        greatest(journaled.checked_since, CASE WHEN secret = journaled.secret THEN checked_since END),
        journaled.scopes_past_purge,
        journaled.lacks_earlier_files, CASE WHEN question = 'takeover' THEN question END
    ), confirmed_at = coalesce(journaled.confirmed_at, confirmed_at, clock_timestamp())
    WHERE id = ledger.id;
    RETURN ledger;
END $$;
COMMENT ON FUNCTION restore_ledger IS
    'Finds the ledger that a journal entry describes, and gives it the secret and state that it had then. Returns its '
    'row as it was before this update, or null if there is no such ledger.';

CREATE FUNCTION restore_batch(job export_jobs, batch_json jsonb) RETURNS integer LANGUAGE plpgsql AS $$
DECLARE
    lost_batch row_batches := journaled_batch(batch_json -> 'batch');
    parts text[] := ARRAY(SELECT jsonb_array_elements_text(batch_json -> 'parts'));
    ledger ledgers := restore_ledger(job.destination_id, batch_json -> 'record');
    restored row_batches;
    keys uuid[];
BEGIN
    IF ledger.id IS NULL THEN
        RETURN NULL;
    END IF;
    SELECT * INTO restored
    FROM row_batches
    WHERE job_id = lost_batch.job_id
      AND attempt_id = lost_batch.attempt_id
      AND ledger_id = ledger.id
      AND began_at = lost_batch.began_at;
    IF NOT FOUND THEN
        INSERT INTO row_batches (
            ledger_id, kind, job_id, attempt_id, send, began_at, scope_digest, since, tracks_owed_rows, period_end,
            max_rows, period
        )
        VALUES (
            ledger.id, 'file', lost_batch.job_id, lost_batch.attempt_id, lost_batch.send, lost_batch.began_at,
            lost_batch.scope_digest, lost_batch.since, lost_batch.tracks_owed_rows, lost_batch.period_end,
            lost_batch.max_rows, lost_batch.period
        )
        RETURNING * INTO restored;
    END IF;
    IF restored.built_at IS NULL THEN
        -- The backup may have been made in the middle of the build, so any rows that the batch already has are removed.
        WITH begun AS (DELETE FROM row_entries WHERE batch_id = restored.id RETURNING key)
        SELECT array_agg(key)
        INTO keys
        FROM begun;
        DELETE FROM row_amounts WHERE batch_id = restored.id;
        -- Each removed row counts as sent by its previous entry again, if it has one.
        PERFORM choose_current_entries(keys), link_owed_rows(ledger.id, keys);
        -- `covers_until` stays null, so the watermark remains where it was in the backup. The next query then also
        -- finds the rows of lost files that were never sent.
        UPDATE row_batches
        SET (
            covers_until, built_at, rows_read, rows_taken, rows_deferred, rows_left, rows_dropped, has_owed_rows,
            source_time, is_whole, latest_creation
        ) = (
            NULL, lost_batch.built_at, lost_batch.rows_read, lost_batch.rows_taken, lost_batch.rows_deferred,
            lost_batch.rows_left, lost_batch.rows_dropped, has_owed_rows OR lost_batch.rows_dropped > 0,
            lost_batch.source_time, lost_batch.is_whole, lost_batch.latest_creation
        )
        WHERE id = restored.id
        RETURNING * INTO restored;
        PERFORM add_owed_rows(restored, array_agg((owed ->> 0)::uuid), array_agg((owed ->> 1)::bigint), why)
        FROM jsonb_array_elements(batch_json -> 'debts') AS owed,
             -- A build fails if all of its rows are invalid, unless they are already known to be invalid. So the code
             -- `bad`, which means invalid, is kept, and all other owed rows become `due`.
             CAST(CASE owed ->> 2 WHEN 'bad' THEN 'bad' ELSE 'due' END AS text) AS why
        GROUP BY why;
    END IF;
    INSERT INTO row_files
    SELECT upload_id, restored.id, positions
    FROM jsonb_populate_recordset(NULL::row_files, batch_json -> 'files')
    WHERE EXISTS (SELECT FROM uploads WHERE id = upload_id)
    ON CONFLICT DO NOTHING;
    PERFORM restore_entries(restored, content) FROM journal_lines
    WHERE attempt_id = job.attempt_id AND part = ANY (parts);
    RETURN CASE
        -- The ledger is complete only if every part was imported.
        WHEN cardinality(parts) = (
            SELECT count(*) FROM journal_lines WHERE attempt_id = job.attempt_id AND part = ANY (parts)
        )
        -- The ledger must also have the last skip or write-off that it had at the publish. The journals may lack one,
        -- and those of 0.4.0 have none.
        AND (
            batch_json ->> 'last_skip' IS NULL
            OR EXISTS (
                SELECT FROM row_batches
                WHERE ledger_id = ledger.id AND kind = 'skip' AND built_at >= (batch_json ->> 'last_skip')::timestamptz
            )
        )
        -- If this journal was imported after a later file was recorded, an older version of a row may just have
        -- replaced a newer one.
        AND NOT (
            restored.send = 'changes'
            AND EXISTS (
                SELECT FROM row_batches
                WHERE ledger_id = ledger.id
                  AND coalesce(built_at, 'infinity') > job.publish_intended_at
                  AND began_at > job.publish_intended_at
                  AND kind = 'file'
            )
        ) THEN ledger.id
    END;
END $$;
COMMENT ON FUNCTION restore_batch IS
    'Restores one batch from journal_batches, with its rows. Returns the id of its ledger, or null if that ledger does '
    'not exist or may still be incomplete.';

CREATE FUNCTION restore_rows(job export_jobs, batches jsonb) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    complete_ledgers integer[] := ARRAY(
        SELECT restore_batch(job, batch_json) FROM jsonb_array_elements(batches) AS batch_json
    );
BEGIN
    -- A resend has no rows of its own, and a ledger with `send = "all"` filters nothing out, so neither can lack any.
    RETURN job.resends IS NOT NULL
        OR ARRAY(
            SELECT id
            FROM ledgers
            WHERE destination_id = job.destination_id AND retired_at IS NULL AND send <> 'all'
        ) <@ complete_ledgers;
END $$;
COMMENT ON FUNCTION restore_rows IS
    'Restores the rows of a restored job. Returns true if every active ledger of the destination then has everything '
    'that it had at the publish.';
