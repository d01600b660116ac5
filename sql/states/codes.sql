-- Derives the state of a delivery from the facts that facts.sql reads.
--
-- Guards and lists need that state inside their statements, so these functions repeat the rule of
-- host/rules/src/status/file_facts.rs, which also describes each fact. Change both together. A test compares the two
-- over all combinations of facts (tests/suite/functions/states.rs).
--
-- These are the facts. A run is a job that is divided into pieces, and a resend repeats a delivered file on purpose.
-- - `progress` is 'under_way', 'unknown', 'delivered', 'empty' (the query had no rows) or 'unsent'. For 'unsent',
--   `ending` says how the job has ended, where 'rejected' means by Waybill's own policy.
-- - `objection` is what speaks against the recorded outcome: 'to_outcome' (a contradiction, such as a refused file),
--   'to_released_file' (the same, but a person has since had all its rows sent again) or 'to_rows' (refused rows).
-- - `is_late`: the delivery has missed its deadline. This is not about late rows.
-- - `is_owed`: nobody has canceled the delivery since a person last created a job for it.
-- - `set_has_begun`: a file of its set has reached the partner, or may have.
-- - `is_superseded`: it is a resend, and a later resend has delivered the same file.
-- - `replaces_file_with_rows`: it had nothing to send, but an earlier job of the delivery had rows.
-- - `rows` is 'none_owed', 'owed', 'need_person' or 'made_up_for' (each row of a failed file has arrived in another
--   file or was written off).
-- - `run_sends_rows`: it is a failed piece whose run will send its rows again. `pieces_owe_rows`: it is a run, and rows
--   of its pieces are still owed.
--
-- Some states need an explanation:
-- - 'dismissed': a person has given the delivery up.
-- - 'replacing': a person has retried the delivery, and the replacement is under way.
-- - 'rows_owed': the delivery has owed rows that need a person. With 'rows_to_follow', a later file will take them.
-- - 'rows_settled': the file failed or was refused, but none of its rows is owed.
-- - 'missing': no job was created for an expected file. Callers assign this state, as there is no delivery.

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
        -- An empty retry does not make up for a file that had rows.
        WHEN facts @> '{"replaces_file_with_rows": true}' THEN 'rejected'
        WHEN progress = 'empty' THEN 'nothing_to_send'
        -- Each missing piece of a run was given up or has a problem of its own, so the run itself needs no attention.
        WHEN facts @> '{"is_run": true}'
            AND ending NOT IN ('canceled', 'refused_by_approver')
            AND (ending = 'pieces_missing' OR NOT is_owed) THEN 'dismissed'
        -- A set of which the partner may have a part never counts as canceled. Nor does a file that an approver has
        -- refused, because an approver decides about the file, and not about whether the delivery is still needed.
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
    file_state text := public.state_of_file(facts);
    rows_state text := coalesce(facts ->> 'rows', 'none_owed');
BEGIN
    RETURN CASE
        WHEN file_state IN ('failed', 'rejected') THEN CASE
            WHEN rows_state = 'made_up_for' THEN 'rows_settled'
            WHEN file_state = 'failed' AND facts @> '{"run_sends_rows": true}' THEN 'rows_to_follow'
            ELSE file_state
        END
        -- Owed rows decide the state only once the file itself needs nothing more.
        WHEN file_state NOT IN ('delivered', 'nothing_to_send', 'canceled', 'dismissed')
            AND facts ->> 'objection' IS DISTINCT FROM 'to_released_file' THEN file_state
        WHEN rows_state = 'need_person' THEN 'rows_owed'
        WHEN rows_state = 'owed' THEN 'rows_to_follow'
        WHEN file_state = 'contradicted' THEN 'rows_settled'
        WHEN file_state IN ('canceled', 'dismissed') AND facts @> '{"pieces_owe_rows": true}' THEN 'rows_to_follow'
        ELSE file_state
    END;
END $$;
COMMENT ON FUNCTION state_of_delivery IS
    'Returns the state of a delivery. It is that of its file or set, adjusted for the rows that it owes.';
GRANT EXECUTE ON FUNCTION state_of_delivery TO PUBLIC;

CREATE FUNCTION state_in_list(facts jsonb) RETURNS text LANGUAGE plpgsql IMMUTABLE STRICT AS $$
DECLARE
    own text := public.state_of_delivery(facts -> 'delivery');
BEGIN
    RETURN CASE
        WHEN facts #>> '{pieces,problem}' IS NOT NULL THEN facts #>> '{pieces,problem}'
        WHEN own = 'delivered' AND facts @> '{"has_unread_result": true}' THEN 'contradicted'
        WHEN own NOT IN ('delivered', 'rows_settled') THEN own
        WHEN facts @> '{"pieces": {"are_under_way": true}}' THEN 'waiting'
        WHEN facts @> '{"pieces": {"owe_rows": true}}' THEN 'rows_to_follow'
        WHEN facts @> '{"pieces": {"has_given_up": true}}' THEN 'dismissed'
        ELSE own
    END;
END $$;
COMMENT ON FUNCTION state_in_list IS
    'Returns the state that a list shows for a delivery, which includes that of its pieces. It repeats the rule of '
    'host/rules/src/status/list_facts.rs, which describes the facts.';
GRANT EXECUTE ON FUNCTION state_in_list TO PUBLIC;

CREATE FUNCTION state_needs_person(state text) RETURNS boolean LANGUAGE sql IMMUTABLE
RETURN state IN (
    'contradicted', 'rows_refused', 'rows_owed', 'unknown', 'failed', 'rejected', 'replacing', 'overdue', 'missing'
);
COMMENT ON FUNCTION state_needs_person IS 'True if a delivery in this state needs attention.';
GRANT EXECUTE ON FUNCTION state_needs_person TO PUBLIC;
