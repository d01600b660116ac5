-- Decides whether a destination's ledgers can be trusted, or its jobs must wait for a person.
--
-- A ledger says which rows the partner has. That may stop being true after a database restore, or when the source, the
-- key or the receiver changes. A retired ledger is not used, and one with send = "all" filters out no rows, so neither
-- makes jobs wait.
--
-- history_is_known(NULL, ..., true) is false for a table row whose later changes a restore or failover may have lost.
-- NULL says that the row is not a job, and the last argument (as_proof) then has no effect.

CREATE FUNCTION why_rows_wait(destination uuid) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN (SELECT wait FROM ledgers AS ledger, why_ledger_waits(ledger) AS wait
            WHERE destination_id = destination AND retired_at IS NULL AND send <> 'all' AND wait IS NOT NULL
            ORDER BY wait <> 'restored', wait = 'first_file', wait = 'earlier_files', wait LIMIT 1);
END $$;
COMMENT ON FUNCTION why_rows_wait IS
    'Returns what a person must confirm about a destination''s ledgers before any of its jobs may start, as a code of '
    'why_ledger_waits, or null. If there are several codes, restored comes first, and earlier_files and first_file '
    'come last.';
GRANT EXECUTE ON FUNCTION why_rows_wait TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE FUNCTION why_ledger_waits(ledger ledgers) RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN CASE WHEN NOT history_is_known(NULL, ledger.known_system, ledger.known_timeline, true) THEN 'restored'
                WHEN ledger.receiver <> active_receiver(ledger.destination_id) THEN 'other_receiver'
                WHEN ledger.question <> 'first_file' THEN ledger.question
                WHEN ledger.lacks_earlier_files THEN 'earlier_files'
                ELSE ledger.question END;
END $$;
COMMENT ON FUNCTION why_ledger_waits IS
    'Returns why a ledger may be wrong about which rows the partner has, or null if it can be trusted. restored: the '
    'database was restored or has failed over. other_receiver: the destination delivers to another account or folder. '
    'earlier_files: the ledger may lack rows that were sent or written off. first_file: the ledger is new, and a '
    'scheduled job has found rows that nobody has decided about. Any other code is a question that a person '
    'has yet to answer (ledgers.question). other_source: the query reads another database. other_key_type: the '
    'key''s columns have other types. takeover: this destination may replace an earlier one. purged: a new scope, or a '
    'query that has lost its watermark, could select rows that were sent and then purged from the ledger.';

CREATE FUNCTION active_receiver(destination uuid) RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT receiver FROM public.destination_versions
        WHERE destination_id = destination AND active_since IS NOT NULL
    );
END $$;
COMMENT ON FUNCTION active_receiver IS
    'Returns the account and folder to which a destination''s active version delivers.';
