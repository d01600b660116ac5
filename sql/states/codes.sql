-- Derives the state of a delivery from the facts that facts.sql reads.
--
-- Guards and lists need that state inside their statements, so these functions repeat the rule of
-- host/rules/src/status/file_facts.rs, which also describes each fact. Change both together. A test compares the two
-- over all combinations of facts (tests/suite/functions/states.rs).
--
-- Some codes need an explanation:
-- - 'dismissed': a person has given the delivery up.
-- - 'replacing': a person has retried the delivery, and the replacement is under way.
-- - 'rows_owed': the delivery has owed rows that need a person. With 'rows_to_follow', a later file will take them.
-- - 'rows_settled': the file failed or was refused, but none of its rows is owed. For a failed file this follows from
--   the fact 'made_up_for': each row has arrived in another file or was written off.
-- - 'to_released_file': the file's outcome is contradicted, but a person has since had all its rows sent again.

CREATE FUNCTION state_of_file(facts jsonb) RETURNS text LANGUAGE plpgsql IMMUTABLE STRICT AS $$
DECLARE
    progress text := facts ->> 'progress';
    ending text := facts ->> 'ending';
    is_given_up boolean := facts -> 'is_given_up';
    is_late boolean := facts -> 'is_late';
    is_owed boolean := facts -> 'is_owed';
    set_has_begun boolean := facts -> 'set_has_begun';
BEGIN
    RETURN CASE
        WHEN facts ->> 'objection' = 'to_rows' THEN 'rows_refused'
        WHEN facts ->> 'objection' IS NOT NULL THEN 'contradicted'
        WHEN progress = 'unknown' THEN 'unknown'
        WHEN progress = 'under_way' THEN CASE
            WHEN facts @> '{"is_manual_retry": true}' THEN 'replacing'
            WHEN is_late AND NOT is_given_up THEN 'overdue'
            WHEN facts @> '{"is_queued": true}' THEN 'waiting'
            ELSE 'sending'
        END
        WHEN is_given_up THEN 'dismissed'
        WHEN progress = 'delivered' THEN 'delivered'
        WHEN facts @> '{"replaces_file_with_rows": true}' THEN 'rejected'
        WHEN progress = 'empty' THEN 'nothing_to_send'
        WHEN facts @> '{"is_run": true}'
            AND ending NOT IN ('canceled', 'refused_by_approver')
            AND (ending = 'pieces_missing' OR NOT is_owed) THEN 'dismissed'
        WHEN NOT set_has_begun
            AND (
                facts @> '{"is_superseded": true}'
                OR (ending <> 'refused_by_approver' AND (ending = 'canceled' OR NOT is_owed))
            ) THEN 'canceled'
        WHEN ending IN ('rejected', 'pieces_missing', 'refused_by_approver') THEN 'rejected'
        WHEN ending = 'awaits_automatic_retry' THEN CASE WHEN is_late THEN 'overdue' ELSE 'waiting' END
        ELSE 'failed'
    END;
END $$;
COMMENT ON FUNCTION state_of_file IS
    'Returns the state of a file or set alone, regardless of what has become of its rows since.';
GRANT EXECUTE ON FUNCTION state_of_file TO PUBLIC;

CREATE FUNCTION state_of_delivery(facts jsonb) RETURNS text LANGUAGE plpgsql IMMUTABLE STRICT AS $$
DECLARE
    of_file text := public.state_of_file(facts);
    of_rows text := coalesce(facts ->> 'rows', 'none_owed');
BEGIN
    RETURN CASE
        WHEN of_file IN ('failed', 'rejected') THEN CASE
            WHEN of_rows = 'made_up_for' THEN 'rows_settled'
            WHEN of_file = 'failed' AND facts @> '{"run_sends_rows": true}' THEN 'rows_to_follow'
            ELSE of_file
        END
        WHEN of_file NOT IN ('delivered', 'nothing_to_send', 'canceled', 'dismissed')
            AND facts ->> 'objection' IS DISTINCT FROM 'to_released_file' THEN of_file
        WHEN of_rows = 'need_person' THEN 'rows_owed'
        WHEN of_rows = 'owed' THEN 'rows_to_follow'
        WHEN of_file = 'contradicted' THEN 'rows_settled'
        WHEN of_file IN ('canceled', 'dismissed') AND facts @> '{"pieces_owe_rows": true}' THEN 'rows_to_follow'
        ELSE of_file
    END;
END $$;
COMMENT ON FUNCTION state_of_delivery IS
    'Returns the state of a delivery. It is that of its file or set, adjusted for the rows that it owes.';
GRANT EXECUTE ON FUNCTION state_of_delivery TO PUBLIC;

CREATE FUNCTION state_needs_person(state text) RETURNS boolean LANGUAGE sql IMMUTABLE
RETURN state IN (
    'contradicted', 'rows_refused', 'rows_owed', 'unknown', 'failed', 'rejected', 'replacing', 'overdue', 'missing'
);
COMMENT ON FUNCTION state_needs_person IS 'True if a delivery in this state needs attention.';
GRANT EXECUTE ON FUNCTION state_needs_person TO PUBLIC;
