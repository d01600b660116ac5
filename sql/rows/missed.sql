-- A person sends or writes off the owed rows that no run would take and no delivery answers for.

CREATE FUNCTION missed_rows(of_record integer, sends boolean) RETURNS SETOF row_debts LANGUAGE sql STABLE AS $$
    SELECT debt.*
    FROM public.owed_rows_in(of_record) AS debt,
         LATERAL (
             SELECT (SELECT public.is_retired(destination_id) FROM public.row_records WHERE id = of_record),
                    (SELECT job_id IS NULL FROM public.row_batches WHERE id = debt.batch_id)
         ) AS facts (has_no_next_file, has_no_job)
    WHERE (needs_person OR (has_no_next_file AND carried_by IS NULL))
      AND (
          why = 'late'
          OR (has_no_job AND is_missing AND why = 'due')
          OR (NOT sends AND has_no_job AND (is_missing OR why = 'unsure' OR has_no_next_file))
          OR (NOT sends AND has_no_next_file AND is_surplus)
      )
$$;
COMMENT ON FUNCTION missed_rows IS 'The rows that a decision after a balance would send, or else write off.';

CREATE FUNCTION count_missed_rows(destination uuid, sends boolean)
RETURNS TABLE (kind text, query text, currency text, count bigint, total text, digest bigint)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET jit = off AS $$
    SELECT CASE WHEN sends AND is_missing THEN 'absent' ELSE 'present' END, ledger.query, currency, count(*),
           sum(amount)::text, bit_xor(uuid_hash_extended(key, 0))
    FROM row_records AS ledger, LATERAL (SELECT * FROM missed_rows(ledger.id, sends) OFFSET 0) AS missed
    WHERE destination_id = destination AND retired_at IS NULL
    GROUP BY 1, 2, 3
    ORDER BY 1, 2, 3
$$;
COMMENT ON FUNCTION count_missed_rows IS
    'Counts and sums those rows for a plan. Absent rows can be sent only if the query returns them again.';
GRANT EXECUTE ON FUNCTION count_missed_rows TO waybill_api;

CREATE FUNCTION decide_balanced_rows(of_record integer, sends boolean, person text, words_of_person text)
RETURNS integer
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    keys uuid[];
    absent uuid[];
BEGIN
    PERFORM FROM row_records WHERE id = of_record FOR NO KEY UPDATE;
    SELECT array_agg(key), array_agg(key) FILTER (WHERE is_missing)
    INTO keys, absent
    FROM (SELECT * FROM missed_rows(of_record, sends) LIMIT 16384) AS chosen;
    IF keys IS NULL THEN
        RETURN 0;
    ELSIF sends THEN
        PERFORM make_due(keys), withdraw_rows(absent);
    ELSE
        PERFORM write_off(of_record, keys, person, words_of_person);
    END IF;
    RETURN cardinality(keys);
END $$;
COMMENT ON FUNCTION decide_balanced_rows IS 'Sends or writes off some of those rows. It is called until it returns 0.';
GRANT EXECUTE ON FUNCTION decide_balanced_rows TO waybill_api;
