-- Rows are forgotten only under `keep_rows`, and only once their file is settled. A purge cannot read the source, so
-- builds record which sent rows the query still returns. Their keys stay, or the next build would send them again.

CREATE FUNCTION note_rereads(named bigint, keys uuid[]) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    own row_batches := (SELECT one FROM row_batches AS one WHERE id = named);
BEGIN
    PERFORM FROM row_records WHERE id = own.record_id FOR NO KEY UPDATE;
    -- A recent time is left as it is, so that most builds write nothing.
    INSERT INTO reread_rows (key, read_at)
    SELECT DISTINCT one, own.began_at
    FROM unnest(keys) AS one
    WHERE coalesce(
        (SELECT read_at FROM reread_rows WHERE key = one),
        (SELECT began_at FROM row_batches WHERE id = (SELECT batch_id FROM row_entries WHERE key = one AND is_current))
    ) < own.reads_since
    ON CONFLICT (key) DO UPDATE SET read_at = excluded.read_at;
END $$;
COMMENT ON FUNCTION note_rereads IS 'Records that a build has read these rows within its usual lookback.';
GRANT EXECUTE ON FUNCTION note_rereads TO waybill_worker;

-- This counts back from the last builds, and not from now, because a pause says nothing about what the query returns.
-- A build without reads_since has recorded nothing, so it may have read any row.
CREATE FUNCTION keys_needed_since(of_record integer) RETURNS timestamptz LANGUAGE sql STABLE AS $$
    SELECT coalesce(min(coalesce(reads_since, '-infinity')), '-infinity')
    FROM (
        SELECT DISTINCT ON (scope_digest) began_at, reads_since, max(began_at) OVER () AS latest
        FROM row_batches
        WHERE record_id = of_record AND is_whole
        ORDER BY scope_digest, id DESC
    ) AS last_build
    WHERE began_at >= latest - (SELECT keep_rows(of_record))
$$;
COMMENT ON FUNCTION keys_needed_since IS
    'A row that was last read before this time is no longer returned by the query, with any parameters in use.';

CREATE FUNCTION may_purge_rows(batch row_batches) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
DECLARE
    before timestamptz := statement_timestamp() - keep_rows(batch.record_id);
BEGIN
    RETURN coalesce(coalesce(batch.built_at, batch.began_at) < before, false)
        AND NOT installation_in_recovery_mode()
        AND NOT (status_of_batch(batch)).is_open
        -- The query reaches back for owed rows, and could no longer tell late rows from forgotten ones.
        AND NOT EXISTS (
            SELECT FROM row_batches AS origin
            WHERE record_id = batch.record_id
              AND has_debts
              AND since < before + (statement_timestamp() - before) / 2
              AND EXISTS (SELECT FROM owed_rows_in(batch.record_id) WHERE batch_id = origin.id OFFSET 0)
        )
        AND isempty(rows_to_owe_again(batch))
        AND NOT is_needed_for_returns(batch)
        -- A file may have left long after it was built.
        AND NOT EXISTS (SELECT FROM jobs_with_batch(batch) WHERE (job).delivery_authorized_at >= before)
        -- Only the entries can show that a kept file has become too old to be sent again.
        AND NOT EXISTS (
            SELECT FROM row_files
            JOIN uploads ON uploads.id = upload_id
            WHERE batch_id = batch.id AND removed_at IS NULL
        );
END $$;
COMMENT ON FUNCTION may_purge_rows IS
    'True if a batch is settled and older than keep_rows, and no file with its rows is kept.';

-- A plan that was made for a few large batches would read the whole ledger again for each batch.
CREATE FUNCTION rows_to_purge(of_record integer) RETURNS TABLE (batch bigint, chunk integer, read_before timestamptz)
LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
DECLARE
    one row_batches;
    expired bigint[];
    cutoff timestamptz := least(statement_timestamp() - keep_rows(of_record), keys_needed_since(of_record));
BEGIN
    FOR one IN
        SELECT *
        FROM row_batches AS own
        WHERE record_id = of_record AND (is_open OR (SELECT true FROM row_entries WHERE batch_id = own.id LIMIT 1))
        ORDER BY id
    LOOP
        -- If a newer entry of a row went before an older one, the older version would count as the last one sent.
        IF NOT may_purge_rows(one) THEN
            -- Statements take each batch before purged_until for purged, so that time must not pass this one.
            cutoff := least(cutoff, one.began_at);
            EXIT;
        END IF;
        expired := expired || one.id;
    END LOOP;
    RETURN QUERY
    SELECT id, generate_series(0, (SELECT max(position >> 14) FROM row_entries WHERE batch_id = id)),
           CASE WHEN filters_sent_rows(of_record) THEN cutoff ELSE 'infinity' END
    FROM unnest(expired) AS id;
END $$;
COMMENT ON FUNCTION rows_to_purge IS
    'The entries that a purge examines, oldest first, in chunks of at most 16,384. It stops at the first batch that '
    'must stay. A key is removed only if it was last read before read_before.';

CREATE FUNCTION purge_rows(
    named bigint, chunk integer, read_before timestamptz, is_dry_run boolean, OUT removed bigint, OUT kept bigint
)
LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    own row_batches := (SELECT one FROM row_batches AS one WHERE id = named);
    entries tid[];
    keys uuid[];
    last_read timestamptz;
BEGIN
    IF NOT is_dry_run THEN
        PERFORM FROM row_records WHERE id = own.record_id FOR NO KEY UPDATE;
        IF NOT (SELECT may_purge_rows(batch) FROM row_batches AS batch WHERE id = named) THEN
            RETURN;
        END IF;
        PERFORM review_row_batch(id, true) FROM row_batches WHERE id = named AND is_open;
    END IF;
    SELECT count(*) FILTER (WHERE NOT stays), count(*) FILTER (WHERE is_read),
           array_agg(entry.ctid) FILTER (WHERE NOT stays), array_agg(key) FILTER (WHERE is_current AND NOT stays),
           max(read_at) FILTER (WHERE NOT stays)
    INTO removed, kept, entries, keys, last_read
    FROM row_entries AS entry
    LEFT JOIN LATERAL (SELECT read_at FROM reread_rows WHERE key = entry.key AND is_current LIMIT 1) AS again ON true
    CROSS JOIN LATERAL (SELECT is_current AND greatest(read_at, own.began_at) >= read_before AS is_read) AS query
    -- Only its entries show that a refused row was retried or written off. Without them, its job would need a person.
    CROSS JOIN LATERAL (
        SELECT is_read OR EXISTS (SELECT FROM findings_about(entry.key) WHERE result = 'refused') AS stays OFFSET 0
    ) AS judged
    WHERE batch_id = named AND position >> 14 = chunk;
    IF is_dry_run THEN
        RETURN;
    END IF;
    DELETE FROM row_entries WHERE ctid = ANY (entries);
    DELETE FROM reread_rows WHERE key = ANY (keys);
    DELETE FROM row_search_terms WHERE key = ANY (keys);
    DELETE FROM row_labels WHERE batch_id = named AND position >= chunk << 14 AND position < (chunk + 1) << 14;
    DELETE FROM row_amounts WHERE batch_id = named AND position >= chunk << 14 AND position < (chunk + 1) << 14;
    -- Builds that recorded nothing may have read these rows for longer, so a balance must not take them for unsent.
    UPDATE row_records
    SET purged_until = greatest(purged_until, own.began_at, last_read),
        checked_since = greatest(checked_since, (
            SELECT began_at
            FROM row_batches
            WHERE keys IS NOT NULL AND record_id = own.record_id AND id > named AND is_whole AND reads_since IS NULL
            ORDER BY id DESC LIMIT 1
        ))
    WHERE id = own.record_id;
END $$;
COMMENT ON FUNCTION purge_rows IS
    'Purges or counts one chunk that rows_to_purge has named. Amounts and labels go even where the key is kept. The '
    'counts are null if the batch must stay after all.';

CREATE FUNCTION is_needed_for_returns(batch row_batches) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
DECLARE
    -- After a purge, a query reaches only half of the way back for a released row.
    since timestamptz := (
        SELECT statement_timestamp() - 2 * make_interval(secs => max((reader ->> 'period_seconds')::float8))
        FROM row_records AS known
        JOIN destinations ON destinations.id = destination_id, answer_readers_in(rules) AS reader
        WHERE known.id = batch.record_id AND reader ? 'reads_returns'
    );
BEGIN
    RETURN (since IS NOT NULL OR batch.has_returns)
        AND EXISTS (
            SELECT FROM jobs_with_batch(batch)
            WHERE (job).delivery_authorized_at >= since OR (batch.has_returns AND has_open_refusals((job).id))
        );
END $$;
COMMENT ON FUNCTION is_needed_for_returns IS
    'True for twice the time in which a row of this batch can come back, and while a person has to decide on one that '
    'did.';
