-- Lets a person send or write off missed rows, as `waybill partner balance --send` and `--write-off` do. These are owed
-- rows that no regular run would send, and that no decision about a delivery covers.

CREATE FUNCTION missed_rows(of_ledger integer, to_send boolean) RETURNS SETOF owed_rows LANGUAGE sql STABLE AS $$
    SELECT owed_row.*
    FROM public.owed_rows_in(of_ledger) AS owed_row,
         -- A retired destination builds no more files. A row that a balance found has no job, and so no delivery
         -- through which a person could decide about it.
         LATERAL (
             SELECT (SELECT public.is_retired(destination_id) FROM public.ledgers WHERE id = of_ledger),
                    (SELECT job_id IS NULL FROM public.row_batches WHERE id = owed_row.batch_id)
         ) AS facts (has_no_next_file, has_no_job)
    WHERE (needs_person OR (has_no_next_file AND carried_by IS NULL))
      AND (
          why = 'late'
          OR (has_no_job AND is_missing AND why = 'due')
          -- The remaining kinds can only be written off here.
          OR (NOT to_send AND has_no_job AND (is_missing OR why = 'unsure' OR has_no_next_file))
          OR (NOT to_send AND has_no_next_file AND is_surplus)
      )
$$;
COMMENT ON FUNCTION missed_rows IS
    'Returns the owed rows of a ledger that a decision to send missed rows covers or, if `to_send` is false, those '
    'that a write-off covers. A write-off also covers unsure rows, and rows that wait for the next file of a retired '
    'destination.';

CREATE FUNCTION count_missed_rows(destination uuid, to_send boolean)
RETURNS TABLE (kind text, query text, currency text, count bigint, total text, digest bigint)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET jit = off AS $$
    SELECT CASE WHEN to_send AND is_missing THEN 'absent' ELSE 'present' END, ledger.query, currency, count(*),
           sum(amount)::text, bit_xor(uuid_hash_extended(key, 0))
    FROM ledgers AS ledger, LATERAL (SELECT * FROM missed_rows(ledger.id, to_send) OFFSET 0) AS missed
    WHERE destination_id = destination AND retired_at IS NULL
    GROUP BY 1, 2, 3
    ORDER BY 1, 2, 3
$$;
COMMENT ON FUNCTION count_missed_rows IS
    'Counts and sums the missed_rows of a destination by query and currency, to show a person what a decision covers. '
    'The kind is present, or absent for rows that can be sent only if the query returns them again. `digest` is a hash '
    'of the keys.';
GRANT EXECUTE ON FUNCTION count_missed_rows TO waybill_api;

CREATE FUNCTION decide_about_missed_rows(of_ledger integer, to_send boolean, person text, stated_reason text)
RETURNS integer
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    keys uuid[];
    absent uuid[];
BEGIN
    PERFORM FROM ledgers WHERE id = of_ledger FOR NO KEY UPDATE;
    SELECT array_agg(key), array_agg(key) FILTER (WHERE is_missing)
    INTO keys, absent
    FROM (SELECT * FROM missed_rows(of_ledger, to_send) LIMIT 16384) AS chosen;
    IF keys IS NULL THEN
        RETURN 0;
    ELSIF to_send THEN
        PERFORM audit_sending_of_owed_rows(of_ledger, keys, person, stated_reason);
        PERFORM make_due(keys), withdraw_rows(absent);
    ELSE
        PERFORM write_off(of_ledger, keys, person, stated_reason, NULL);
    END IF;
    RETURN cardinality(keys);
END $$;
COMMENT ON FUNCTION decide_about_missed_rows IS
    'Makes up to 16,384 of the missed_rows of a ledger due or, if `to_send` is false, writes them off. Rows to be sent '
    'that the query no longer returns are withdrawn. Call it until it returns 0.';
GRANT EXECUTE ON FUNCTION decide_about_missed_rows TO waybill_api;
