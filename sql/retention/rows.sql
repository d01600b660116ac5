-- Purges old rows from a ledger. This happens only if the destination sets `keep_rows`, and only once the rows' file is
-- settled.
--
-- If a purge removed the key of a row that the query still selects, the next build would send that row again. A purge
-- cannot read the source, so builds record such rows in `reread_rows`, and the purge keeps their keys.
--
-- A batch is purged in chunks of 16,384 positions (`position >> 14`).

CREATE FUNCTION note_rereads(of_batch bigint, keys uuid[]) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    this_batch row_batches := (SELECT one FROM row_batches AS one WHERE id = of_batch);
BEGIN
    -- `purge_rows` takes this lock too, so it cannot remove a key while the key is being recorded.
    PERFORM FROM ledgers WHERE id = this_batch.ledger_id FOR NO KEY UPDATE;
    -- A time that is recent enough is not updated, so that most builds write nothing.
    INSERT INTO reread_rows (key, read_at)
    SELECT DISTINCT one, this_batch.began_at
    FROM unnest(keys) AS one
    WHERE coalesce(
        (SELECT read_at FROM reread_rows WHERE key = one),
        (SELECT began_at FROM row_batches WHERE id = (SELECT batch_id FROM row_entries WHERE key = one AND is_current))
    ) < this_batch.reads_since
    ON CONFLICT (key) DO UPDATE SET read_at = excluded.read_at;
END $$;
COMMENT ON FUNCTION note_rereads IS
    'Records that the build of a batch has read these already sent rows again, within its usual lookback.';
GRANT EXECUTE ON FUNCTION note_rereads TO waybill_worker;

-- The time is counted back from the last builds, and not from the present, because a pause in building says nothing
-- about what the query returns. A build without `reads_since` did not record what it read, so it may have read any row.
CREATE FUNCTION keys_needed_since(of_ledger integer) RETURNS timestamptz LANGUAGE sql STABLE AS $$
    SELECT coalesce(min(coalesce(reads_since, '-infinity')), '-infinity')
    FROM (
        SELECT DISTINCT ON (scope_digest) began_at, reads_since, max(began_at) OVER () AS latest
        FROM row_batches
        WHERE ledger_id = of_ledger AND is_whole
        ORDER BY scope_digest, id DESC
    ) AS last_build
    WHERE began_at >= latest - (SELECT keep_rows(of_ledger))
$$;
COMMENT ON FUNCTION keys_needed_since IS
    'Returns the time from which a purge must keep keys. A row that was last read before it is no longer selected by '
    'the query, in any scope that is in use. A scope is in use if its last complete build is at most keep_rows older '
    'than the ledger''s last one.';

CREATE FUNCTION may_purge_rows(batch row_batches) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
DECLARE
    expired_before timestamptz := statement_timestamp() - keep_rows(batch.ledger_id);
BEGIN
    RETURN coalesce(coalesce(batch.built_at, batch.began_at) < expired_before, false)
        AND NOT installation_in_recovery_mode()
        AND NOT (status_of_batch(batch)).is_open
        -- An owed row keeps the watermark as early as it was for the batch that found the row. If the query then reads
        -- purged rows, it cannot tell them from rows that were committed late. The limit lies halfway between the
        -- purged time and now, as in `earliest_safe_watermark`, because the query subtracts its own lookback.
        AND NOT EXISTS (
            SELECT FROM row_batches AS origin
            WHERE ledger_id = batch.ledger_id
              AND has_owed_rows
              AND since < expired_before + (statement_timestamp() - expired_before) / 2
              AND EXISTS (SELECT FROM owed_rows_in(batch.ledger_id) WHERE batch_id = origin.id OFFSET 0)
        )
        -- The retry of a failed period reads that period again, with the query's lookback into the ones before it.
        AND NOT EXISTS (
            SELECT FROM ledgers AS ledger
            JOIN destinations AS destination ON destination.id = ledger.destination_id
            JOIN problems AS problem
                ON (problem.tenant_id, problem.destination_id) = (destination.tenant_id, destination.id)
            WHERE ledger.id = batch.ledger_id
              AND problem.closed_at IS NULL
              AND batch.period IS NOT NULL
              AND (
                  SELECT bool_and(status = 'Failed')
                  FROM export_jobs
                  WHERE (tenant_id, delivery_key) = (problem.tenant_id, problem.delivery_key)
              )
        )
        -- Rows that did not arrive must first be recorded as owed again, which the next build does.
        AND isempty(rows_to_owe_again(batch))
        AND NOT is_needed_for_returns(batch)
        -- A file may have been sent long after it was built.
        AND NOT EXISTS (SELECT FROM jobs_with_batch(batch) WHERE (job).delivery_authorized_at >= expired_before)
        -- The entries are needed while a file is kept, because only they can show that it is too outdated to send
        -- again.
        AND NOT EXISTS (
            SELECT FROM row_files
            JOIN uploads ON uploads.id = upload_id
            WHERE batch_id = batch.id AND removed_at IS NULL
        );
END $$;
COMMENT ON FUNCTION may_purge_rows IS
    'True if a batch may be purged: it is settled and older than keep_rows, and no owed row, failed period, '
    'possible return of a payment or kept file depends on it.';

CREATE FUNCTION rows_to_purge(of_ledger integer) RETURNS TABLE (batch bigint, chunk integer, read_before timestamptz)
LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
DECLARE
    one row_batches;
    expired bigint[];
    cutoff timestamptz := least(statement_timestamp() - keep_rows(of_ledger), keys_needed_since(of_ledger));
BEGIN
    FOR one IN
        SELECT *
        FROM row_batches AS unpurged
        WHERE ledger_id = of_ledger AND (is_open OR (SELECT true FROM row_entries WHERE batch_id = unpurged.id LIMIT 1))
        ORDER BY id
    LOOP
        -- Batches are purged strictly in order. If a row's newer entry were removed before an older one, the older
        -- version would count as the last one sent.
        IF NOT may_purge_rows(one) THEN
            -- The reports of what was sent treat every batch before the ledger's `purged_until` as purged, so that time
            -- must not advance past this batch.
            cutoff := least(cutoff, one.began_at);
            EXIT;
        END IF;
        expired := expired || one.id;
    END LOOP;
    RETURN QUERY
    SELECT id, generate_series(0, (SELECT max(position >> 14) FROM row_entries WHERE batch_id = id)),
           -- Under `send = "all"`, no key keeps a row from being sent, so none needs to stay.
           CASE WHEN filters_sent_rows(of_ledger) THEN cutoff ELSE 'infinity' END
    FROM unnest(expired) AS id;
END $$;
COMMENT ON FUNCTION rows_to_purge IS
    'Lists the chunks of at most 16,384 entries that a purge of this ledger examines, oldest first. The list ends '
    'before the first batch that must be kept. A key is removed only if it was last read before read_before.';

CREATE FUNCTION purge_rows(
    of_batch bigint, chunk integer, read_before timestamptz, is_dry_run boolean, OUT removed bigint, OUT kept bigint
)
LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    this_batch row_batches := (SELECT one FROM row_batches AS one WHERE id = of_batch);
    entries tid[];
    keys uuid[];
    last_read timestamptz;
    is_refused_or_lost boolean := this_batch.was_passed AND EXISTS (
        SELECT FROM jobs_with_batch(this_batch)
        WHERE latest_contradiction((job).id) IS NOT NULL OR is_given_up_as_lost(job)
    );
BEGIN
    IF NOT is_dry_run THEN
        -- The batch is checked again under the ledger's lock, because it may have changed since it was listed.
        PERFORM FROM ledgers WHERE id = this_batch.ledger_id FOR NO KEY UPDATE;
        IF NOT (SELECT may_purge_rows(batch) FROM row_batches AS batch WHERE id = of_batch) THEN
            RETURN;
        END IF;
        -- The stored `is_open` may be out of date. The batch's final status is stored while its entries still exist.
        -- The argument true (may_owe_again) lets a batch close, and makes its rows owed again if they did not arrive.
        PERFORM review_row_batch(id, true) FROM row_batches WHERE id = of_batch AND is_open;
    END IF;
    SELECT count(*) FILTER (WHERE NOT stays), count(*) FILTER (WHERE is_still_read),
           array_agg(entry.ctid) FILTER (WHERE NOT stays), array_agg(key) FILTER (WHERE is_current AND NOT stays),
           max(read_at) FILTER (WHERE NOT stays)
    INTO removed, kept, entries, keys, last_read
    FROM row_entries AS entry
    LEFT JOIN LATERAL (SELECT read_at FROM reread_rows WHERE key = entry.key AND is_current LIMIT 1) AS again ON true
    CROSS JOIN LATERAL (
        SELECT is_current AND greatest(read_at, this_batch.began_at) >= read_before AS is_still_read
    ) AS query
    -- A row that an answer has refused keeps its entries, because only they show that it was sent again or written off.
    -- Without them, its job would need attention again. The same holds for a file that was wholly refused or lost.
    CROSS JOIN LATERAL (
        SELECT is_still_read
            OR (is_refused_or_lost AND NOT is_current)
            OR EXISTS (SELECT FROM findings_about(entry.key) WHERE result = 'refused') AS stays
        OFFSET 0
    ) AS judged
    WHERE batch_id = of_batch AND position >> 14 = chunk;
    IF is_dry_run THEN
        RETURN;
    END IF;
    DELETE FROM row_entries WHERE ctid = ANY (entries);
    DELETE FROM reread_rows WHERE key = ANY (keys);
    DELETE FROM row_search_terms WHERE key = ANY (keys);
    DELETE FROM row_labels WHERE batch_id = of_batch AND position >= chunk << 14 AND position < (chunk + 1) << 14;
    DELETE FROM row_amounts WHERE batch_id = of_batch AND position >= chunk << 14 AND position < (chunk + 1) << 14;
    -- A build without `reads_since` may have read the purged rows later than is recorded. `checked_since` advances to
    -- the last such build, so that a balance does not mistake those rows for unsent ones.
    UPDATE ledgers
    SET purged_until = greatest(purged_until, this_batch.began_at, last_read),
        checked_since = greatest(checked_since, (
            SELECT began_at
            FROM row_batches
            WHERE keys IS NOT NULL AND ledger_id = this_batch.ledger_id AND id > of_batch
              AND is_whole AND reads_since IS NULL
            ORDER BY id DESC LIMIT 1
        ))
    WHERE id = this_batch.ledger_id;
END $$;
COMMENT ON FUNCTION purge_rows IS
    'Purges one chunk from rows_to_purge, or only counts it in a dry run. removed counts the entries that go, and kept '
    'the keys that stay because the query may still select them. Amounts and labels are removed even where the key is '
    'kept. Both counts are null if the batch may not be purged after all.';

CREATE FUNCTION is_needed_for_returns(batch row_batches) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
DECLARE
    -- The period is doubled because, after a purge, the watermark can be rewound only halfway to the purged rows
    -- (`earliest_safe_watermark`). A returned row must still be within that range to be sent again.
    since timestamptz := (
        SELECT statement_timestamp() - 2 * make_interval(secs => max((reader ->> 'period_seconds')::float8))
        FROM ledgers AS ledger
        JOIN destinations ON destinations.id = destination_id, answer_readers_in(rules) AS reader
        WHERE ledger.id = batch.ledger_id AND reader ? 'reads_returns'
    );
BEGIN
    RETURN (since IS NOT NULL OR batch.has_returns)
        AND EXISTS (
            SELECT FROM jobs_with_batch(batch)
            WHERE (job).delivery_authorized_at >= since OR (batch.has_returns AND has_open_refusals((job).id))
        );
END $$;
COMMENT ON FUNCTION is_needed_for_returns IS
    'True if a batch must be kept because of a bank''s returns. That holds for twice the period in which one of its '
    'rows can be returned, and while a person still has to decide on a row that was returned.';
