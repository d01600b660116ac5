-- Whether a ledger can be used, or its jobs must wait for a person.

CREATE FUNCTION why_rows_wait(destination uuid) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN (SELECT wait FROM row_records AS known, why_ledger_waits(known) AS wait
            WHERE destination_id = destination AND retired_at IS NULL AND send <> 'all' AND wait IS NOT NULL
            ORDER BY wait <> 'restored', wait = 'earlier_files', wait LIMIT 1);
END $$;
COMMENT ON FUNCTION why_rows_wait IS
    'What a person must say about a destination''s records before any of its jobs starts.';
GRANT EXECUTE ON FUNCTION why_rows_wait TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE FUNCTION why_ledger_waits(known row_records) RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN CASE WHEN NOT history_is_known(NULL, known.known_system, known.known_timeline, true) THEN 'restored'
                WHEN known.receiver <> receiver_in_force(known.destination_id) THEN 'other_receiver'
                WHEN known.question IS NOT NULL THEN known.question
                WHEN known.lacks_earlier_files THEN 'earlier_files' END;
END $$;
COMMENT ON FUNCTION why_ledger_waits IS 'Why a record may no longer say which rows the partner has.';

CREATE FUNCTION receiver_in_force(destination uuid) RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT receiver FROM public.destination_versions
        WHERE destination_id = destination AND in_force_since IS NOT NULL
    );
END $$;
COMMENT ON FUNCTION receiver_in_force IS 'The account and folder to which a destination delivers now.';
