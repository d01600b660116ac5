-- Adds people's decisions about rows to the audit log, in the transaction that changes the ledger. So the log has
-- each of them, whichever request has made it, and even if that request is interrupted later.
--
-- These entries are not requests, and have no `origin`. Their `figures` count the rows and sum their amounts by
-- currency. They never have a row's key or values. The amount of a piece must not outlast a purge, so its entries lack
-- `sums`, which are read from the ledger when they are listed.

CREATE FUNCTION amounts_of_owed_rows(keys uuid[]) RETURNS TABLE (key uuid, amount numeric, currency text)
LANGUAGE sql STABLE AS $$
    SELECT owed_row.key, known.amount, known.currency
    FROM unnest(keys) AS one
    CROSS JOIN LATERAL (SELECT * FROM public.owed_rows WHERE key = one LIMIT 1) AS owed_row
    CROSS JOIN LATERAL (
        SELECT amount, currency
        FROM (
            SELECT amount, currency, CASE WHEN entry.digest = owed_row.digest THEN 0 ELSE 2 END AS rank, entry.batch_id
            -- Current and earlier entries are read separately, because each kind has its own partial index.
            FROM (
                SELECT * FROM public.row_entries WHERE key = one AND is_current
                UNION ALL
                SELECT * FROM public.row_entries WHERE key = one AND NOT is_current
            ) AS entry
            CROSS JOIN LATERAL (
                SELECT * FROM public.row_amounts WHERE batch_id = entry.batch_id AND position = entry.position LIMIT 1
            ) AS sent
            UNION ALL
            SELECT owed_row.amount, owed_row.currency, 1, NULL WHERE owed_row.amount IS NOT NULL
        ) AS candidate
        ORDER BY rank, batch_id DESC LIMIT 1
    ) AS known
$$;
COMMENT ON FUNCTION amounts_of_owed_rows IS
    'Returns the amounts of those of these rows that are owed and have a known one. It prefers the amount in a file '
    'that had the owed values, then the one that is stored with the owed row, and then that in its latest file.';

CREATE FUNCTION figures_of_amounts(of_ledger integer, amounts numeric[], currencies text[]) RETURNS jsonb
LANGUAGE sql STABLE AS $$
    SELECT jsonb_build_object('rows', coalesce(cardinality(amounts), 0), 'sums', ARRAY(
        SELECT jsonb_build_object(
            'query', (SELECT query FROM public.ledgers WHERE id = of_ledger),
            'currency', currency, 'rows', count(*), 'amount', sum(amount)::text
        )
        FROM unnest(amounts, currencies) AS one (amount, currency)
        WHERE amount IS NOT NULL
        GROUP BY currency
        ORDER BY currency
    ))
$$;
COMMENT ON FUNCTION figures_of_amounts IS
    'Returns the `figures` of an audit entry. The arrays have an element for each row, which is null if its amount is '
    'not known.';

CREATE FUNCTION figures_of_entries(of_batch bigint, positions int4multirange) RETURNS jsonb
LANGUAGE sql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off
SET jit = off AS $$
    SELECT figures_of_amounts(
        (SELECT ledger_id FROM row_batches WHERE id = of_batch), array_agg(amount), array_agg(currency)
    )
    FROM (
        SELECT * FROM row_entries
        WHERE batch_id = of_batch AND position >> 14 = lower(positions) >> 14 AND position <@ positions
        OFFSET 0
    ) AS entry
    LEFT JOIN LATERAL (
        SELECT * FROM row_amounts WHERE batch_id = of_batch AND position = entry.position LIMIT 1
    ) AS sent ON true
    -- A decision to send a row again marks each of its versions, but the row counts only with the latest.
    WHERE entry.released_by IS NULL OR (
        SELECT true FROM row_entries
        WHERE key = entry.key AND NOT is_current AND batch_id > of_batch AND released_by = entry.released_by
        LIMIT 1
    ) IS NULL
$$;
COMMENT ON FUNCTION figures_of_entries IS
    'Counts and sums the rows at these positions of a batch, which must lie in one chunk of 16,384.';
GRANT EXECUTE ON FUNCTION figures_of_entries TO waybill_api, waybill_corrector, waybill_reader, waybill_worker;

CREATE FUNCTION audit_row_decision(
    of_batch bigint, positions int4multirange, person text, why text, written_off text, of_job uuid
) RETURNS void
LANGUAGE sql AS $$
    INSERT INTO audit (tenant_id, actor, action, target, detail)
    SELECT tenant_id, person, CASE WHEN written_off IS NULL THEN 'resend_rows' ELSE 'write_off_rows' END,
           destination_id::text,
           jsonb_build_object(
               'reason', why,
               'batch', of_batch,
               'positions', in_chunk,
               'job', of_job,
               'stated', jsonb_strip_nulls(jsonb_build_object('rows', written_off)),
               'figures', figures_of_entries(of_batch, in_chunk)
                   - ARRAY(SELECT 'sums' FROM export_jobs AS job WHERE id = of_job AND run_of(job) IS NOT NULL)
           )
    FROM ledgers AS ledger
    JOIN destinations ON destinations.id = destination_id,
        -- A shift by 14 bits converts between a position and the number of its chunk of 16,384 positions.
        generate_series(coalesce(lower(positions), 0) >> 14, coalesce(upper(positions) - 1, 0) >> 14) AS chunk,
        LATERAL (SELECT positions * int4multirange(int4range(chunk << 14, (chunk + 1) << 14))) AS part (in_chunk)
    WHERE ledger.id = (SELECT ledger_id FROM row_batches WHERE id = of_batch)
$$;
COMMENT ON FUNCTION audit_row_decision IS
    'Adds a person''s decision about the rows at these positions of a batch to the audit log, in entries of at most '
    '16,384 rows. For a write-off, `written_off` says which rows they are: refused, owed, missed or skipped. It is '
    'null for a decision to send the rows again, which may undo a write-off. `of_job` is null unless the rows belong '
    'to one job. Hosts copy these entries to their journals, so that the decision survives a restore.';

CREATE FUNCTION audit_sending_of_owed_rows(of_ledger integer, keys uuid[], person text, stated_reason text)
RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    waiting uuid[] := ARRAY(SELECT key FROM owed_rows WHERE key = ANY (keys) AND why IN ('late', 'unsure', 'held'));
BEGIN
    INSERT INTO audit (tenant_id, actor, action, target, detail)
    SELECT tenant_id, person, 'send_owed_rows', destination_id::text, jsonb_build_object(
        'reason', stated_reason,
        'figures', (
            SELECT figures_of_amounts(of_ledger, array_agg(amount), array_agg(currency))
            FROM amounts_of_owed_rows(waiting)
        ) || jsonb_build_object('rows', cardinality(waiting))
    )
    FROM ledgers AS ledger
    JOIN destinations ON destinations.id = destination_id
    WHERE ledger.id = of_ledger AND waiting <> '{}';
END $$;
COMMENT ON FUNCTION audit_sending_of_owed_rows IS
    'Adds to the audit log that a person sends those of these rows that are late, unsure or on hold. Call it before '
    'they are made due.';
