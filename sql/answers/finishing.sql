-- Ends a reading, which is one pass of a reader over a stored answer (see reading.sql), and lets its findings count.
--
-- The reader's outcome first goes into `pending_end`. It takes effect once no other destination still has to read its
-- copy of the file (see shared_folders.sql), which for most answers is in the same transaction.

CREATE FUNCTION announce_answer(of_answer uuid) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM announce(
        'answer.needs_person', tenant_id, destination_id, NULL,
        jsonb_build_object('answer', id, 'answer_name', name, 'outcome', outcome)
    )
    FROM answers
    WHERE id = of_answer AND needs_person;
END $$;
COMMENT ON FUNCTION announce_answer IS 'Announces an answer, if it needs attention.';

CREATE FUNCTION apply_reading(of_answer uuid) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    answer answers;
    -- An answer that already needed attention for the same reason is not announced again.
    is_already_known boolean := (
        SELECT needs_person AND problem IS NOT DISTINCT FROM pending_end ->> 'problem' FROM answers WHERE id = of_answer
    );
BEGIN
    UPDATE answers
    SET read_at = clock_timestamp(), outcome = replace(pending_end ->> 'outcome', 'unrecognized', 'unreadable'),
        problem = pending_end ->> 'problem', pending_end = NULL
    WHERE id = of_answer
    RETURNING * INTO answer;
    IF answer.rereads IS NULL THEN
        PERFORM refresh_answer_status(of_answer);
    ELSE
        -- From here on, work on the original answer. It is announced only if the second reading differs.
        of_answer := answer.rereads;
        is_already_known := NOT replace_reading(answer);
    END IF;
    -- If the reader was changed during this reading, the answer is read again with the new one.
    PERFORM queue_rereading(of_answer)
    FROM destinations
    WHERE id = answer.destination_id AND rules #>> '{answers,digest}' <> answer.rules ->> 'digest';
    -- In that case (`FOUND`), a file that the old reader did not regard as an answer becomes unread again.
    UPDATE answers
    SET read_at = NULL, outcome = NULL, reading = NULL
    WHERE id = of_answer AND outcome = 'other_kind' AND FOUND;
    PERFORM announce_answer(of_answer) WHERE NOT is_already_known;
END $$;
COMMENT ON FUNCTION apply_reading IS 'Gives an answer the outcome in its `pending_end`, so that its findings count.';

CREATE FUNCTION conclude_readings(of_answer uuid, has_waited boolean) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    original uuid := (SELECT coalesce(rereads, id) FROM answers WHERE id = of_answer);
    -- The other copies were divided without this reading, or with one by another reader.
    is_news boolean := (
        SELECT pending_end ->> 'outcome' = 'read'
            AND rules -> 'digest' IS DISTINCT FROM (SELECT rules -> 'digest' FROM answers WHERE id = own.rereads)
        FROM answers AS own
        WHERE id = of_answer
    );
    must_wait boolean;
    has_unread boolean;
    others uuid[];
    undecided uuid[];
BEGIN
    PERFORM lock_answer_file(destination_id, name) FROM answers WHERE id = of_answer;
    PERFORM FROM answers WHERE id = of_answer AND pending_end IS NOT NULL FOR NO KEY UPDATE;
    IF NOT FOUND THEN
        RETURN true;
    END IF;
    -- A second reading concerns only its own destination, and is compared with the copies that are read by now.
    SELECT bool_or(is_awaited AND original = of_answer), bool_or((copy).read_at IS NULL AND (copy).pending_end IS NULL),
           array_agg((copy).id) FILTER (WHERE (copy).read_at IS NOT NULL OR (copy).pending_end IS NOT NULL),
           of_answer || array_agg((copy).id) FILTER (WHERE (copy).pending_end IS NOT NULL AND original = of_answer)
    INTO must_wait, has_unread, others, undecided
    FROM other_copies(of_answer);
    IF must_wait THEN
        RETURN false;
    ELSIF has_waited AND has_unread THEN
        -- A destination has lost its host meanwhile, so its identifiers must be compared while the file is read.
        UPDATE answers SET pending_end = NULL, reading = NULL WHERE id = ANY (undecided);
        RETURN true;
    END IF;
    -- Some doubts about a match show only once all findings are stored. A doubtful part is left to a person.
    WITH doubted AS MATERIALIZED (
        SELECT part.id, doubt_about_match(answer, part) AS doubt
        FROM answers AS answer
        JOIN answer_parts AS part ON part.answer_id = answer.id
        WHERE answer.id = ANY (undecided) AND job_id IS NOT NULL
    )
    UPDATE answer_parts
    SET job_id = NULL, tied_by = NULL, why_untied = doubt
    FROM doubted
    WHERE answer_parts.id = doubted.id AND doubt IS NOT NULL;
    PERFORM divide_answer(of_answer || others, undecided)
    FROM answers
    WHERE id = of_answer AND (others IS NOT NULL OR pending_end -> 'absent' <> '[]');
    -- A copy that counts already is read again if this reading may settle its open parts, or contests its matches.
    WITH outdated AS MATERIALIZED (
        SELECT destination_id, queue_rereading(id)
        FROM answers
        WHERE is_news
          AND id = ANY (others)
          AND outcome = 'read'
          AND (needs_person OR EXISTS (SELECT FROM answer_parts WHERE answer_id = of_answer AND is_contested))
    )
    UPDATE answer_folders SET due_at = clock_timestamp() WHERE destination_id IN (SELECT destination_id FROM outdated);
    -- Each copy may lock its destination's ledgers, so every transaction takes them in the same order.
    PERFORM apply_reading(id)
    FROM (SELECT id FROM answers WHERE id = ANY (undecided) ORDER BY destination_id OFFSET 0) AS in_order;
    PERFORM update_visibility(original || others);
    UPDATE answers
    SET vanished_when_read = false
    WHERE id = ANY (original || others)
      AND vanished_when_read
      AND EXISTS (SELECT FROM answers WHERE id = ANY (original || others) AND outcome = 'read');
    RETURN true;
END $$;
COMMENT ON FUNCTION conclude_readings IS
    'Lets the finished readings of an answer and of its other copies count. Returns false if they must still wait for '
    'a copy that is not read. `has_waited` is false if the reading has just finished.';
GRANT EXECUTE ON FUNCTION conclude_readings TO waybill_worker;

CREATE FUNCTION finish_reading(
    of_answer uuid, token uuid, ended_as text, why text, reader_sha256 bytea, signer text, decrypted boolean,
    absent uuid[]
) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM lock_answer_file(destination_id, name) FROM answers WHERE id = of_answer;
    UPDATE answers
    SET pending_end = jsonb_build_object('outcome', ended_as, 'problem', why, 'absent', absent),
        reader_digest = reader_sha256, signed_by = signer, was_encrypted = decrypted
    WHERE id = of_answer AND reading = token AND read_at IS NULL AND pending_end IS NULL;
    IF NOT FOUND THEN
        RETURN false;
    ELSIF ended_as <> 'read' THEN
        PERFORM discard_findings(of_answer);
    END IF;
    PERFORM conclude_readings(of_answer, false);
    RETURN true;
END $$;
COMMENT ON FUNCTION finish_reading IS
    'Ends a reading with the outcome `ended_as`: read, unreadable (`why` gives the reason), unrecognized (see '
    'divide_answer), or other_kind (the file is not an answer). The findings count only if it is read. '
    '`reader_sha256` is the SHA-256 of the reader''s plugin, and `signer` is the key whose signature on the answer was '
    'verified. `absent` has the destinations that read the folder but will not read this file. Returns false if '
    'another reading has begun.';
GRANT EXECUTE ON FUNCTION finish_reading TO waybill_worker;
