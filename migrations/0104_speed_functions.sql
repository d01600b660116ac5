-- `make prepare` generated this migration from sql/. Edit the files there.

SET LOCAL check_function_bodies = off;

DROP TRIGGER advance_set ON export_jobs;
DROP TRIGGER announce_update ON export_jobs;
DROP TRIGGER discard_kept_file ON export_jobs;
DROP TRIGGER end_name_wait ON export_jobs;
DROP TRIGGER guard_kept_file ON export_jobs;
DROP TRIGGER guard_partly_accepted_update ON export_jobs;
DROP TRIGGER guard_rows ON export_jobs;
DROP TRIGGER keep_order ON export_jobs;
DROP TRIGGER quote_job ON export_jobs;
DROP TRIGGER reopen_rows ON events;
DROP TRIGGER reopen_rows ON export_jobs;
DROP FUNCTION advance_set();
DROP FUNCTION discard_kept_file();
DROP FUNCTION end_name_wait();
DROP FUNCTION guard_kept_file();
DROP FUNCTION guard_rows();
DROP FUNCTION keep_order();
DROP FUNCTION quote_job();
DROP FUNCTION reopen_rows();

CREATE OR REPLACE FUNCTION quote_job(changed export_jobs) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM add_quotes(changed) FROM destinations WHERE id = changed.destination_id AND is_answered(destinations);
END $$;
COMMENT ON FUNCTION quote_job IS 'Writes a job''s quotes at cutoff 2.';
REVOKE ALL ON FUNCTION quote_job FROM PUBLIC;

CREATE OR REPLACE FUNCTION store_findings(of_answer uuid, token uuid, findings finding[]) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    answer answers;
    kinds text[];
    unquoted uuid[];
    carried jsonb;
    part_of bigint[] := array_fill(0::bigint, ARRAY[cardinality(findings)], ARRAY[coalesce(findings[1].number, 1)]);
    found_part bigint;
    place integer;
    named record;
BEGIN
    SELECT * INTO answer FROM answers WHERE id = of_answer AND reading = token AND read_at IS NULL FOR NO KEY UPDATE;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    kinds := ARRAY(SELECT jsonb_array_elements_text(answer.rules -> 'tie_by') WHERE answer.about_job IS NULL);
    unquoted := ARRAY(SELECT digest FROM unnest(findings) WHERE 'rows' = ANY (kinds) AND quote IS NULL AND subject = 'row');
    SELECT jsonb_object_agg(digest, jobs::text) INTO carried
    FROM (SELECT * FROM jobs_with_rows(unquoted) WHERE NOT answer.rules ? 'quotes_labels'
          UNION ALL
          SELECT * FROM jobs_with_labels(unquoted) WHERE answer.rules ? 'quotes_labels') AS found;
    FOR named IN
        SELECT quote, quoted_as, CASE WHEN quote IS NULL AND subject = 'row' AND 'rows' = ANY (kinds) AND answer.rules ->> 'query' IS NOT NULL
                                      THEN coalesce(carried ->> digest::text, '{}') END AS jobs,
               array_agg(number) AS numbers
        FROM unnest(findings) GROUP BY 1, 2, 3 ORDER BY min(number)
    LOOP
        found_part := part_for(answer, named.quote, CASE WHEN named.quoted_as IS NULL THEN kinds ELSE ARRAY[named.quoted_as] END, named.jobs::uuid[]);
        FOREACH place IN ARRAY named.numbers LOOP
            part_of[place] := found_part;
        END LOOP;
    END LOOP;
    WITH finding AS MATERIALIZED (SELECT *, part_of[number] AS part_id FROM unnest(findings)),
    added AS (
        INSERT INTO answer_rows (part_id, number, is_group, row_digest, result, code, words, reason)
        SELECT part_id, number, subject = 'group', digest, result, code, words, reason FROM finding WHERE subject IN ('row', 'line', 'group')),
    noticed AS (INSERT INTO answer_notices (part_id, number, code, reason) SELECT part_id, number, code, reason FROM finding WHERE is_notice),
    worst AS (
        SELECT DISTINCT ON (part_id) part_id, result, code, reason FROM finding WHERE subject = 'file' ORDER BY part_id, severity(result) DESC, number),
    summed AS (
        SELECT part_id, count(*) FILTER (WHERE subject IN ('row', 'line', 'group')) AS named_rows,
               count(*) FILTER (WHERE subject IN ('row', 'line', 'group') AND result = 'refused') AS refusals,
               max(counted) FILTER (WHERE subject = 'total') AS total, sum(counted) FILTER (WHERE result = 'accepted') AS accepted,
               sum(counted) FILTER (WHERE subject = 'count' AND result = 'received') AS pending, sum(counted) FILTER (WHERE result = 'refused') AS refused
        FROM finding GROUP BY part_id)
    UPDATE answer_parts AS part
    SET named_rows = part.named_rows + summed.named_rows, refusals = part.refusals + summed.refusals,
        counted_rows = greatest(counted_rows, total), counted_accepted = coalesce(counted_accepted + accepted, counted_accepted, accepted),
        counted_pending = coalesce(counted_pending + pending, counted_pending, pending),
        counted_refused = coalesce(counted_refused + refused, counted_refused, refused),
        file_result = CASE WHEN severity(worst.result) > severity(file_result) THEN worst.result ELSE file_result END,
        file_code = CASE WHEN severity(worst.result) > severity(file_result) THEN worst.code ELSE file_code END,
        file_reason = CASE WHEN severity(worst.result) > severity(file_result) THEN worst.reason ELSE file_reason END
    FROM summed LEFT JOIN worst USING (part_id) WHERE part.id = summed.part_id;
    RETURN true;
END $$;
COMMENT ON FUNCTION store_findings IS 'Sorts findings with consecutive numbers into the parts of an answer. False if another reading has begun.';
REVOKE ALL ON FUNCTION store_findings FROM PUBLIC;
GRANT EXECUTE ON FUNCTION store_findings TO waybill_worker;

CREATE OR REPLACE FUNCTION add_findings(of_answer uuid, token uuid, findings jsonb) RETURNS boolean
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT store_findings(of_answer, token, ARRAY(SELECT one FROM jsonb_populate_recordset(NULL::finding, findings) AS one))
$$;
COMMENT ON FUNCTION add_findings IS 'Does store_findings for findings in JSON, as hosts of 0.3.0 send them.';
REVOKE ALL ON FUNCTION add_findings FROM PUBLIC;
GRANT EXECUTE ON FUNCTION add_findings TO waybill_worker;

CREATE OR REPLACE FUNCTION erase_answer_words() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    parts bigint[] := ARRAY(SELECT part.id FROM answers JOIN answer_parts AS part ON part.answer_id = answers.id WHERE upload_id = NEW.id);
BEGIN
    UPDATE answer_parts SET file_reason = NULL WHERE id = ANY (parts);
    UPDATE answer_rows SET words = NULL, reason = NULL WHERE part_id = ANY (parts) AND num_nonnulls(words, reason) > 0;
    UPDATE answer_notices SET reason = NULL WHERE part_id = ANY (parts);
    RETURN NULL;
END $$;
COMMENT ON FUNCTION erase_answer_words IS 'Removes the rows'' keys and the reasons together with an answer''s content. The results stay.';

CREATE OR REPLACE FUNCTION is_refused_in(parts bigint[], digest uuid) RETURNS boolean LANGUAGE plpgsql STABLE STRICT SET enable_seqscan = off AS $$
BEGIN
    RETURN EXISTS (SELECT FROM findings_about(digest) WHERE result = 'refused' AND part_id = ANY (parts));
END $$;
COMMENT ON FUNCTION is_refused_in IS 'True if one of these parts refuses a row.';
REVOKE ALL ON FUNCTION is_refused_in FROM PUBLIC;

CREATE OR REPLACE FUNCTION has_unreleased_returns(job export_jobs) RETURNS boolean LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM returning_parts(job.id) AS part,
                    LATERAL (SELECT row_digest FROM answer_rows WHERE part_id = part AND result = 'refused' OFFSET 0) AS said,
                    LATERAL (SELECT * FROM entries_of_row(said.row_digest) OFFSET 0) AS entry
        WHERE entry.released_by IS NULL AND entry.batch_id = ANY (ARRAY(SELECT batch_id FROM rows_carried_by(job)))
          AND is_refused_in((SELECT written_off_parts(job.id)), said.row_digest) IS NOT TRUE);
END $$;
COMMENT ON FUNCTION has_unreleased_returns IS 'True if no person has released or written off a returned row, even if a newer version of it had left before the return came.';
REVOKE ALL ON FUNCTION has_unreleased_returns FROM PUBLIC;

CREATE OR REPLACE FUNCTION doubt_about(answer answers, part answer_parts) RETURNS text LANGUAGE plpgsql STABLE AS $$
DECLARE
    job public.export_jobs := (SELECT one FROM public.export_jobs AS one WHERE id = part.job_id);
    is_shared boolean := part.tied_by IN ('name', 'stem')
                         AND EXISTS (SELECT FROM public.destinations WHERE id = job.destination_id AND contract @> '{"names_reused": true}');
    copies uuid[] := ARRAY(SELECT id FROM public.answers
                           WHERE answer.about_job IS NULL AND destination_id = answer.destination_id AND sha256 = answer.sha256 AND id <> answer.id AND outcome = 'read'
                             -- The word may stand in the answer's name.
                             AND EXISTS (SELECT FROM public.answer_parts WHERE answer_id = answers.id AND quote IS NOT DISTINCT FROM part.quote));
    named record;
BEGIN
    -- A partner who writes an old answer again has not refused the next job, and has not shown that its file arrived.
    IF (part.refusals > 0 OR public.severity(part.file_result) > public.severity('accepted') OR job.status <> 'Completed') AND copies <> '{}'
       AND NOT EXISTS (SELECT FROM public.answer_parts WHERE answer_id = ANY (copies) AND job_id = job.id) THEN
        RETURN 'repeated';
    ELSIF part.tied_by = 'rows' AND part.refusals > 0 AND EXISTS (
        SELECT FROM public.answer_rows AS said
        WHERE said.part_id = part.id AND said.result <> 'accepted' AND said.result = 'refused'
          AND (SELECT bool_and(earlier.job_id <> job.id) FROM public.findings_about(said.row_digest) AS before JOIN public.answer_parts AS earlier ON earlier.id = before.part_id
               WHERE before.result = 'refused' AND earlier.answer_id <> answer.id)) THEN
        RETURN 'repeated';
    ELSIF (is_shared OR part.tied_by IN ('rows', 'labels')) AND public.was_lost_since(job.publish_intended_at) THEN
        RETURN 'after_loss';
    -- Nothing comes back from a file that has failed.
    ELSIF part.named_rows > 0 AND part.tied_by <> 'request' AND NOT answer.rules ? 'reads_returns' AND public.labels_fit_another_file(job, part.id) THEN
        RETURN 'fits_several';
    ELSIF part.named_rows > 0 AND part.tied_by NOT IN ('rows', 'labels') AND (is_shared OR part.file_result IS NULL)
          -- Only a record of rows can show a stranger.
          AND answer.rules ->> 'query' IS NOT NULL THEN
        named := public.count_named_rows(job, ARRAY[part.id], answer.rules ->> 'query');
        RETURN CASE WHEN named.own = 0 AND named.strangers > 0 AND NOT EXISTS (SELECT FROM public.labeled_rows(job, part.id)) THEN 'other_rows' END;
    END IF;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION doubt_about IS 'Why a part may not be about the one job that it fits. repeated: the same was said of another job. fits_several: its labels also fit the file that this one replaces. after_loss: a forgotten job may fit too. other_rows: the file had none of its rows.';
REVOKE ALL ON FUNCTION doubt_about FROM PUBLIC;

CREATE OR REPLACE FUNCTION verdict_of_row(of_job uuid, digest uuid, OUT result text, OUT code text, OUT reason text, OUT is_disputed boolean)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    standing job_answers := (SELECT one FROM job_answers AS one WHERE job_id = of_job);
    named record;
BEGIN
    SELECT said.result, said.code, said.reason, min(tied.listed_at) FILTER (WHERE said.result = 'refused') OVER () AS refused_at,
           max(tied.listed_at) FILTER (WHERE said.result = 'accepted') OVER () AS accepted_at INTO named
    FROM findings_about(digest) AS said JOIN parts_of_job(of_job) AS tied ON said.part_id = (tied.part).id
    WHERE NOT said.is_group ORDER BY severity(said.result) DESC, said.result = 'accepted' AND said.reason IS NULL, tied.listed_at DESC LIMIT 1;
    is_disputed := coalesce(standing.is_disputed OR (named.result = 'refused' AND named.accepted_at >= named.refused_at), false);
    IF named.result IS DISTINCT FROM 'refused' AND (standing.result = 'refused' OR standing.is_disputed) THEN
        result := 'refused';
        SELECT (part).file_code, (part).file_reason INTO code, reason
        FROM parts_of_job(of_job) WHERE (part).file_result = 'refused' ORDER BY listed_at DESC LIMIT 1;
    ELSIF named.result IN ('refused', 'accepted') OR (named.result = 'received' AND standing.pending_rows > 0) THEN
        SELECT named.result, named.code, named.reason INTO result, code, reason;
    ELSIF standing.job_id IS NOT NULL THEN
        result := CASE WHEN standing.accepts_the_rest THEN 'accepted' ELSE 'received' END;
    END IF;
END $$;
COMMENT ON FUNCTION verdict_of_row IS 'What the partner has said of one row of a job''s file. The result is null if it has not answered.';
REVOKE ALL ON FUNCTION verdict_of_row FROM PUBLIC;
GRANT EXECUTE ON FUNCTION verdict_of_row TO waybill_api;

CREATE OR REPLACE FUNCTION is_partly_accepted(changed export_jobs) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    RETURN EXISTS (SELECT FROM export_jobs AS job JOIN job_answers ON job_id = job.id
                   WHERE job.tenant_id = changed.tenant_id AND job.delivery_key = changed.delivery_key AND result = 'partly_accepted'
                     -- A replacement that has sent nothing may fail.
                     AND (job.id = changed.id OR changed.status <> 'Failed'));
END $$;
COMMENT ON FUNCTION is_partly_accepted IS 'True if the partner would get its accepted rows again by a replacement, its publish fence, or the outcome Failed, which returns all rows.';
REVOKE ALL ON FUNCTION is_partly_accepted FROM PUBLIC;

CREATE OR REPLACE FUNCTION guard_partly_accepted() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF is_partly_accepted(NEW) THEN
        RETURN NULL;
    END IF;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION guard_partly_accepted IS 'Skips the replacement of a partly accepted file.';

CREATE OR REPLACE FUNCTION announce_job() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM announce_state(NEW);
    RETURN NULL;
END $$;
COMMENT ON FUNCTION announce_job IS 'Announces a new job.';

CREATE OR REPLACE FUNCTION guard_kept_file(changed export_jobs) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    kept kept_files := (SELECT one FROM kept_files AS one WHERE job_id = changed.id);
    of_set uuid;
BEGIN
    IF NOT coalesce(kept.is_fixed, false) AND keeping_rules_of(changed) @> '{"approval": true}' THEN
        RAISE EXCEPTION 'the file of job % is not approved', changed.id USING ERRCODE = 'WB009';
    ELSIF kept.job_id IS NULL THEN
        RETURN;
    END IF;
    IF (kept.name, (SELECT sha256 FROM uploads WHERE id = kept.upload_id)) <> (changed.expected_file_name, changed.expected_file_sha256) THEN
        IF kept.is_fixed THEN
            RAISE EXCEPTION 'job % must send its kept file, and no other', changed.id USING ERRCODE = 'WB009';
        END IF;
        -- An earlier attempt kept a file that is not the one that leaves.
        DELETE FROM kept_files WHERE job_id = changed.id;
    ELSIF awaits_approval(kept) THEN
        RAISE EXCEPTION 'the file of job % is not approved', changed.id USING ERRCODE = 'WB009';
    END IF;
    of_set := set_of(changed);
    IF of_set IS NOT NULL AND (set_has_ended(of_set) OR changed.delivery_key <> (
        SELECT (job).delivery_key FROM jobs_of_set(of_set)
        WHERE (job).status <> 'Completed' OR (job).delivery_key = changed.delivery_key ORDER BY place LIMIT 1)) THEN
        RAISE EXCEPTION 'the file of job % must not leave before the earlier files of its set', changed.id USING ERRCODE = 'WB009';
    END IF;
END $$;
COMMENT ON FUNCTION guard_kept_file IS 'Refuses cutoff 2 for a file that is not the approved one, or that would follow a missing file of its set.';
REVOKE ALL ON FUNCTION guard_kept_file FROM PUBLIC;

CREATE OR REPLACE FUNCTION discard_kept_file(former export_jobs, changed export_jobs) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF coalesce(former.resends, former.piece_of, set_of(former)) IS NOT NULL
       OR (SELECT last_piece FROM deliveries WHERE tenant_id = former.tenant_id AND delivery_key = former.delivery_key) IS NOT NULL THEN
        RAISE EXCEPTION 'job % sends a file that was built before, so its terms cannot change', former.id USING ERRCODE = 'WB004';
    ELSIF (changed.scope, changed.destination_id) <> (former.scope, former.destination_id) THEN
        IF former.destination_id <> changed.destination_id
           AND (keeping_rules_of(former) @> '{"approval": true}' OR (SELECT needs_second_person FROM kept_files WHERE job_id = former.id)) THEN
            UPDATE deliveries
            SET carried_rules = jsonb_strip_nulls(jsonb_build_object('approval', true, 'independent_approver', keeping_rules_of(former) -> 'independent_approver'))
            WHERE tenant_id = former.tenant_id AND delivery_key = former.delivery_key;
        END IF;
        DELETE FROM kept_files WHERE job_id = former.id;
        DELETE FROM content_digests WHERE job_id = former.id;
    END IF;
END $$;
COMMENT ON FUNCTION discard_kept_file IS 'Discards the kept file, and its approval, when an edit changes what the file was built from. The need for an approval follows the job to another destination.';
REVOKE ALL ON FUNCTION discard_kept_file FROM PUBLIC;

CREATE OR REPLACE FUNCTION advance_set(former export_jobs, changed export_jobs) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    of_set uuid := set_of(changed);
BEGIN
    IF changed.piece_of IS NOT NULL THEN
        PERFORM end_piece(changed, former.status);
    END IF;
    -- A job that returns to the queue has its own wake-up, with its own delay. The set's job returns once it has built the files.
    IF of_set IS NOT NULL AND (changed.status <> 'Queued' OR (changed.member_of IS NULL AND NOT set_has_begun(of_set))) THEN
        PERFORM wake_set(of_set);
    END IF;
END $$;
COMMENT ON FUNCTION advance_set IS 'Lets a set or a run go on when one of its jobs ends.';
REVOKE ALL ON FUNCTION advance_set FROM PUBLIC;

CREATE OR REPLACE FUNCTION guard_delivery() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF OLD.status = 'Running' AND NEW.status = 'Delivering' THEN
        PERFORM guard_kept_file(NEW);
        PERFORM guard_rows(NEW);
    END IF;
    IF (NEW.status = 'Failed' AND OLD.status IN ('Completed', 'OutcomeUnknown'))
       OR (NEW.replaces_job_id IS NOT NULL AND OLD.publish_intended_at IS NULL AND NEW.publish_intended_at IS NOT NULL) THEN
        IF is_partly_accepted(NEW) THEN
            RETURN NULL;
        END IF;
    END IF;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION guard_delivery IS 'Refuses cutoff 2 for a file that must not leave, and skips a change by which the partner would get accepted rows again.';

CREATE OR REPLACE FUNCTION follow_job() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    has_new_status boolean := NEW.status <> OLD.status;
    is_edited boolean := NEW.version <> OLD.version;
    is_in_attempt boolean := NEW.status IN ('Running', 'Delivering');
BEGIN
    IF has_new_status THEN
        IF NOT is_in_attempt THEN
            PERFORM advance_set(OLD, NEW);
        END IF;
        PERFORM announce_state(NEW);
    END IF;
    IF is_edited AND NEW.purged_at IS NULL THEN
        PERFORM discard_kept_file(OLD, NEW);
    END IF;
    IF is_edited OR (has_new_status AND NOT is_in_attempt AND NEW.status <> 'Queued') THEN
        PERFORM end_name_wait(NEW);
    END IF;
    IF (has_new_status AND NEW.status NOT IN ('Queued', 'Delivering')) OR NEW.destination_id <> OLD.destination_id THEN
        PERFORM keep_order(OLD, NEW);
    END IF;
    IF OLD.status = 'Running' AND NEW.status = 'Delivering' THEN
        PERFORM quote_job(NEW);
    ELSIF has_new_status AND (OLD.status IN ('Completed', 'Failed', 'OutcomeUnknown') OR NEW.failure_reason = 'OriginalDelivered') THEN
        PERFORM reopen_rows(NEW.tenant_id, NEW.destination_id, NEW.delivery_key);
    END IF;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION follow_job IS 'Does what follows from a job''s new status, or from an edit.';

CREATE OR REPLACE FUNCTION pass_session_slot(destination uuid, who uuid, successor uuid, seconds float8) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- If a crash loses this commit, the slot only expires later. A claim that relies on it commits durably afterwards.
    PERFORM set_config('synchronous_commit', 'off', true);
    PERFORM pg_advisory_xact_lock(hashtextextended(lower(endpoint), 1)) FROM destinations WHERE id = destination;
    -- The claims of other destinations do not queue, so nobody would see them waiting.
    IF EXISTS (SELECT FROM destination_limits AS bound
               WHERE bound.destination_id = destination AND bound.sessions IS NOT NULL
                 AND (cardinality(bound.members) > 1
                      OR bound.sessions < (SELECT count(*) FROM session_slots WHERE destination_id = destination AND expires_at >= clock_timestamp()))) THEN
        RETURN false;
    END IF;
    -- The server may allow an account only one session without any rule saying so. Its other destinations would then be refused.
    IF EXISTS (SELECT FROM destinations AS own JOIN destinations AS other ON lower(other.endpoint) = lower(own.endpoint)
               WHERE own.id = destination AND other.id <> destination)
       AND NOT EXISTS (SELECT FROM export_jobs WHERE destination_id = destination AND status = 'Queued' AND attempt_count = 0
                         AND coalesce(not_before <= clock_timestamp(), true)) THEN
        RETURN false;
    END IF;
    UPDATE session_slots SET holder = successor, expires_at = clock_timestamp() + make_interval(secs => seconds)
    WHERE holder = who AND expires_at >= clock_timestamp();
    RETURN FOUND;
END $$;
COMMENT ON FUNCTION pass_session_slot IS 'Keeps a slot for an idle session, or gives it to the next attempt of the same host. False if the slot has expired, or if anybody else may need it.';
REVOKE ALL ON FUNCTION pass_session_slot FROM PUBLIC;
GRANT EXECUTE ON FUNCTION pass_session_slot TO waybill_worker;

CREATE OR REPLACE FUNCTION keep_order(former export_jobs, changed export_jobs) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    turn turns;
    has_left_the_line boolean := changed.status IN ('Canceled', 'Stopped') OR changed.destination_id <> former.destination_id;
BEGIN
    -- It sent nothing there, and cannot be replaced. A set of which a part has left keeps its turn until a person releases it.
    IF changed.status = 'Rejected' AND NOT has_left_the_line THEN
        has_left_the_line := NOT set_has_begun(changed.id) AND NOT EXISTS (SELECT FROM export_jobs WHERE member_of = changed.id AND status = 'Running');
    END IF;
    IF has_left_the_line THEN
        DELETE FROM turns WHERE original_job_id = changed.id RETURNING * INTO turn;
        IF FOUND THEN
            PERFORM give_back_serial(turn);
        END IF;
    END IF;
    IF NOT EXISTS (SELECT FROM destinations WHERE id = former.destination_id AND rules ? 'in_order') THEN
        RETURN;
    ELSIF changed.status <> 'Running' THEN
        PERFORM wake_next(former.destination_id);
    ELSIF changed.member_of IS NULL AND changed.resends IS NULL THEN
        PERFORM take_turn(changed);
    END IF;
END $$;
COMMENT ON FUNCTION keep_order IS 'A claim takes a turn and a number; an end wakes the next job.';
REVOKE ALL ON FUNCTION keep_order FROM PUBLIC;

CREATE OR REPLACE FUNCTION end_name_wait(changed export_jobs) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    ended name_waits;
BEGIN
    DELETE FROM name_waits WHERE job_id = changed.id RETURNING * INTO ended;
    IF FOUND THEN
        PERFORM wake_job(job_id)
        FROM (SELECT job_id FROM name_waits WHERE destination_id = ended.destination_id AND name = ended.name ORDER BY due_at, job_id LIMIT 1) AS oldest;
    END IF;
END $$;
COMMENT ON FUNCTION end_name_wait IS 'Takes a job out of the line for its name, and wakes the next. An edit may give the job another name.';
REVOKE ALL ON FUNCTION end_name_wait FROM PUBLIC;

CREATE OR REPLACE FUNCTION debts_of_piece(batch row_batches) RETURNS TABLE (key uuid, why text, needs_person boolean, is_carried boolean)
LANGUAGE plpgsql STABLE ROWS 10 SET enable_seqscan = off AS $$
BEGIN
    IF batch.returned_at IS NULL AND NOT batch.was_passed AND NOT batch.has_debts THEN
        RETURN;
    END IF;
    RETURN QUERY
    SELECT one.key, CASE WHEN one.is_missing THEN 'missing' ELSE one.why END, one.needs_person, coalesce(carrier.is_open, false)
    FROM (SELECT (debt).carried_by, array_agg(debt) AS debts
          FROM (SELECT (SELECT own FROM row_debts AS own WHERE own.key = entry.key) AS debt FROM row_entries AS entry WHERE batch_id = batch.id OFFSET 0) AS found
          WHERE (debt).owed_by @> batch.id GROUP BY 1) AS owed
    LEFT JOIN LATERAL (SELECT arrived_rows(other) AS arrived, is_open AND id <> batch.id AND isempty(returning_rows(other)) AS is_open
                       FROM row_batches AS other WHERE id = owed.carried_by OFFSET 0) AS carrier ON true
    CROSS JOIN LATERAL (SELECT * FROM unnest(owed.debts) WHERE NOT coalesce(position <@ carrier.arrived, false) OFFSET 0) AS one
    WHERE one.is_missing OR (SELECT retired_at IS NULL FROM row_records WHERE id = batch.record_id);
END $$;
COMMENT ON FUNCTION debts_of_piece IS 'The debts of a piece''s batch. It looks them up by their keys, because thousands of other batches may have debts too.';
REVOKE ALL ON FUNCTION debts_of_piece FROM PUBLIC;

CREATE OR REPLACE FUNCTION standing_of_rows(keys uuid[]) RETURNS TABLE (place bigint, standing text, digest bigint, built_at timestamptz, job uuid)
LANGUAGE plpgsql STABLE SET enable_hashjoin = on SET work_mem = '32MB' SET enable_seqscan = off AS $$
BEGIN
    RETURN QUERY
    WITH found AS MATERIALIZED (
        SELECT one.place, one.key, entry.* FROM unnest(keys) WITH ORDINALITY AS one (key, place)
        LEFT JOIN LATERAL (SELECT own.batch_id, own.position, own.digest FROM row_entries AS own WHERE own.key = one.key AND is_current LIMIT 1) AS entry ON true),
    file AS (
        SELECT batch.id, batch.built_at, (carrier.job).id AS job, (carrier.job).created_at, coalesce(carrier.positions, '{[0,)}') AS positions,
               answers.refused_rows > 0 AS has_refusals,
               CASE WHEN answers.refused_rows > 0 THEN written_off_parts((carrier.job).id) END AS written_off,
               -- Any row that the partner has not named may be among those that they lack.
               answers.result = 'partly_accepted' AND NOT answers.accepts_the_rest
                   AND (answers.counts_disagree OR answers.refused_groups > 0 OR answers.refused_rows = 0) AS has_unnamed_refusals,
               CASE WHEN answers.result IN ('partly_accepted', 'refused') THEN EXISTS (
                   SELECT FROM problems WHERE tenant_id = (carrier.job).tenant_id AND delivery_key = owed_key(carrier.job) AND closed_as = 'dismissed'
                                          AND state IN ('rows_refused', 'contradicted') AND problems.raised_at >= answers.raised_at) END AS is_given_up,
               CASE
                   WHEN batch.kind = 'skip' THEN CASE WHEN batch.built_at IS NULL THEN 'owed' ELSE 'written_off' END
                   WHEN fate = 'pending' THEN 'on_its_way'
                   WHEN fate = 'in_doubt' OR answers.is_disputed THEN 'in_doubt'
                   WHEN fate IS DISTINCT FROM 'arrived' THEN 'owed'
                   WHEN answers.result = 'refused' THEN 'refused'
                   WHEN EXISTS (SELECT FROM events WHERE job_id = (carrier.job).id AND type = 'job.contradicted' AND detail ->> 'status' = 'Completed')
                       THEN 'in_doubt'
                   ELSE 'delivered' END AS standing
        FROM row_batches AS batch
        LEFT JOIN LATERAL (SELECT one.*, fate_of_rows(one.job) AS fate FROM carriers_of(batch) AS one OFFSET 0) AS carrier ON true
        LEFT JOIN LATERAL (SELECT * FROM job_answers WHERE job_id = (carrier.job).id LIMIT 1) AS answers ON true
        WHERE batch.id = ANY (ARRAY(SELECT DISTINCT batch_id FROM found))),
    -- Of several files with the same row, the one that got furthest counts.
    part AS MATERIALIZED (
        SELECT file.*, positions - coalesce(range_agg(positions) OVER (
                   PARTITION BY id ORDER BY array_position('{delivered,refused,in_doubt,on_its_way}', file.standing), created_at
                   ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING), '{}') AS own_positions
        FROM file)
    SELECT found.place,
           CASE WHEN has_refusals AND EXISTS (SELECT FROM findings_about(found.key) WHERE result = 'refused' OFFSET 0)
                     AND (verdict_of_row(part.job, found.key)).result = 'refused'
                    THEN CASE WHEN (verdict_of_row(part.job, found.key)).is_disputed THEN 'in_doubt'
                              WHEN is_given_up OR is_refused_in(written_off, found.key) THEN 'written_off' ELSE 'refused' END
                WHEN part.standing = 'refused' AND is_given_up THEN 'written_off'
                WHEN part.standing = 'delivered' AND has_unnamed_refusals
                     AND NOT EXISTS (SELECT FROM findings_about(found.key) AS said JOIN answer_parts AS tied ON tied.id = said.part_id
                                     WHERE said.result = 'accepted' AND tied.job_id = part.job OFFSET 0) THEN 'in_doubt'
                WHEN found.batch_id IS NOT NULL THEN coalesce(part.standing, 'owed') END,
           found.digest, part.built_at, part.job
    FROM found LEFT JOIN part ON part.id = found.batch_id AND found.position <@ own_positions;
END $$;
COMMENT ON FUNCTION standing_of_rows IS 'How the latest recorded version of each row stands, and in which job. The standing is null if no file has the row.';
REVOKE ALL ON FUNCTION standing_of_rows FROM PUBLIC;

CREATE OR REPLACE FUNCTION settle_record(of_record integer) RETURNS boolean LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    batch row_batches;
    paying record;
    handled bigint := 0;
    removed bigint;
BEGIN
    FOR batch IN SELECT * FROM row_batches WHERE record_id = of_record AND held <> applied LOOP
        PERFORM apply_row_batch(batch);
        -- One step takes many small batches. Each costs about as much as 64 rows.
        handled := handled + batch.rows_taken + 64;
        EXIT WHEN handled >= 16384;
    END LOOP;
    IF handled > 0 THEN
        RETURN true;
    ELSIF NOT EXISTS (SELECT FROM row_batches WHERE record_id = of_record AND has_debts) THEN
        RETURN false;
    END IF;
    FOR paying IN SELECT * FROM paying_batches(of_record) LOOP
        DELETE FROM row_debts WHERE ctid = ANY (ARRAY(SELECT ctid FROM row_debts WHERE carried_by = paying.payer AND position <@ paying.arrived LIMIT 65536));
        GET DIAGNOSTICS removed = ROW_COUNT;
        handled := handled + removed;
        EXIT WHEN handled >= 65536;
    END LOOP;
    IF handled > 0 THEN
        RETURN true;
    END IF;
    UPDATE row_batches AS origin SET has_debts = false
    WHERE record_id = of_record AND has_debts AND rows_dropped = 0 AND (SELECT true FROM row_debts WHERE batch_id = origin.id LIMIT 1) IS NULL;
    PERFORM raise_debts(of_record);
    RETURN false;
END $$;
COMMENT ON FUNCTION settle_record IS 'Does one short step of turning returned rows into debts, or of removing paid debts. True if the caller must repeat the call.';
REVOKE ALL ON FUNCTION settle_record FROM PUBLIC;

CREATE OR REPLACE FUNCTION state_with_rows(tenant uuid, of_key text, of_file text, shown uuid) RETURNS text LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
DECLARE
    batch row_batches;
    has_failed boolean := of_file IN ('failed', 'rejected');
    owes boolean := false;
BEGIN
    IF NOT (has_failed OR of_file IN ('delivered', 'nothing_to_send', 'canceled', 'dismissed')
            OR (of_file = 'contradicted' AND was_released_whole(shown))) THEN
        RETURN of_file;
    END IF;
    FOR batch IN SELECT * FROM batches_of_delivery(tenant, of_key) LOOP
        IF NOT has_failed AND (batch.rows_dropped > 0 OR EXISTS (SELECT FROM rows_owed_by(batch) WHERE needs_person)) THEN
            RETURN 'rows_owed';
        END IF;
        owes := owes OR EXISTS (SELECT FROM rows_owed_by(batch));
    END LOOP;
    IF owes THEN
        RETURN CASE WHEN has_failed THEN of_file ELSE 'rows_to_follow' END;
    ELSIF of_file = 'contradicted' THEN
        RETURN 'rows_settled';
    ELSIF NOT has_failed OR batch.id IS NULL THEN
        RETURN of_file;
    END IF;
    -- A partner may wait for the file itself: for its number, for the rest of its set, or for an empty one.
    RETURN CASE WHEN (SELECT bool_and(is_made_up_for(one)) AND bool_or(rows_taken > 0 OR built_at IS NULL) FROM batches_of_delivery(tenant, of_key) AS one)
                     AND NOT EXISTS (SELECT FROM export_jobs AS job WHERE tenant_id = tenant AND delivery_key = of_key
                                       AND (fate_of_rows(job) <> 'returned' OR set_has_begun(id) OR id = turn_holder(destination_id)))
                THEN 'rows_settled' ELSE of_file END;
END $$;
COMMENT ON FUNCTION state_with_rows IS 'How a delivery stands, given how its file stands and which of its rows are owed.';
REVOKE ALL ON FUNCTION state_with_rows FROM PUBLIC;

CREATE OR REPLACE FUNCTION release_rows(of_record integer, keys uuid[], person text, why text) RETURNS integer
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    release bigint;
    holders bigint[];
    released integer;
BEGIN
    PERFORM FROM row_records WHERE id = of_record FOR NO KEY UPDATE;
    INSERT INTO row_batches (record_id, kind, decided_by, reason, send, built_at, is_open, counts_debts)
    SELECT id, 'release', person, why, send, clock_timestamp(), false, true FROM row_records WHERE id = of_record RETURNING id INTO release;
    -- A debt whose row has arrived is over. The release begins a new one.
    DELETE FROM row_debts AS debt USING paying_batches(of_record) WHERE key = ANY (keys) AND carried_by + 0 = payer AND debt.position <@ arrived;
    PERFORM make_due(keys);
    PERFORM CASE WHEN withholds_rows(of_record) THEN owe_again(batch, latest.owed, latest.digests) ELSE reach_back_to(batch) END
    FROM (SELECT batch_id, array_agg(key) AS owed, array_agg(digest) AS digests
          FROM unnest(keys) AS one, LATERAL (SELECT * FROM holders_of_row(one) ORDER BY batch_id DESC LIMIT 1) AS holder GROUP BY batch_id) AS latest
    JOIN row_batches AS batch ON batch.id = latest.batch_id;
    WITH freed AS (
        UPDATE row_entries AS entry SET released_by = release, is_current = false
        WHERE ctid = ANY (ARRAY(SELECT found.ctid FROM unnest(keys) AS one, LATERAL (
                  SELECT ctid FROM row_entries WHERE key = one AND is_current
                  UNION ALL SELECT ctid FROM row_entries WHERE key = one AND NOT is_current OFFSET 0) AS found))
          AND released_by IS NULL AND position <@ (SELECT held FROM row_batches WHERE id = entry.batch_id)
        RETURNING key, batch_id)
    SELECT array_agg(DISTINCT batch_id), count(DISTINCT key) INTO holders, released FROM freed;
    UPDATE row_batches SET was_passed = true WHERE id = ANY (holders);
    -- A build that is under way may have withheld these rows already, and must not call them missing.
    UPDATE row_debts SET seen_by = release, carried_by = NULL, position = NULL WHERE key = ANY (keys);
    UPDATE row_batches SET rows_taken = released WHERE id = release;
    RETURN released;
END $$;
COMMENT ON FUNCTION release_rows IS 'Lets rows leave again, by a person''s decision, and returns how many had been withheld.';
REVOKE ALL ON FUNCTION release_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION release_rows TO waybill_api;

CREATE OR REPLACE FUNCTION refused_rows_on_record(of_job uuid) RETURNS TABLE (row_digest uuid, record_id integer, is_disputed boolean, is_current boolean)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off SET jit = off AS $$
BEGIN
    RETURN QUERY
    WITH carried AS MATERIALIZED (
        SELECT batch.id, batch.record_id, one.positions,
               ARRAY(SELECT (other.job).id FROM carriers_of(batch) AS other WHERE (other.job).id <> of_job AND other.positions && one.positions) AS others
        FROM export_jobs AS job, rows_carried_by(job) AS one, row_batches AS batch WHERE job.id = of_job AND batch.id = one.batch_id)
    SELECT verdict.row_digest, entry.record_id,
           -- A partner may refuse the rows of a resend just because they have accepted them before.
           verdict.is_disputed OR EXISTS (SELECT FROM unnest(entry.others) AS other WHERE (verdict_of_row(other, verdict.row_digest)).result = 'accepted'),
           entry.is_current
    FROM row_verdicts(of_job) AS verdict
    LEFT JOIN LATERAL (SELECT carried.record_id, carried.others, one.is_current
                       FROM entries_of_row(verdict.row_digest) AS one JOIN carried ON carried.id = one.batch_id AND one.position <@ carried.positions
                       LIMIT 1) AS entry ON true
    WHERE verdict.result = 'refused' AND NOT verdict.is_group
      AND (entry.is_current IS FALSE OR is_refused_in((SELECT written_off_parts(of_job)), verdict.row_digest) IS NOT TRUE);
END $$;
COMMENT ON FUNCTION refused_rows_on_record IS 'The refused rows of a job, without returns that are written off. A row has no record if the job''s file has no such key, and is not current once it was released or has left again.';
REVOKE ALL ON FUNCTION refused_rows_on_record FROM PUBLIC;
GRANT EXECUTE ON FUNCTION refused_rows_on_record TO waybill_api;

CREATE OR REPLACE FUNCTION owed_rows_of(own export_jobs) RETURNS jsonb LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
DECLARE
    batches row_batches[] := ARRAY(SELECT one FROM batches_of_delivery(own.tenant_id, owed_key(own)) AS one);
BEGIN
    RETURN jsonb_build_object(
        'state', (delivery_state(own.tenant_id, owed_key(own))).state,
        'dropped', (SELECT coalesce(sum(rows_dropped), 0) FROM unnest(batches)),
        'has_counted', EXISTS (SELECT FROM unnest(batches) AS batch JOIN row_records AS known ON known.id = batch.record_id
                               WHERE counts_debts AND rows_taken > 0 AND retired_at IS NULL),
        'is_known', (SELECT coalesce(bool_or(built_at IS NOT NULL), false) FROM unnest(batches)))
        || (SELECT jsonb_build_object('counts', coalesce(jsonb_object_agg(why, count), '{}'), 'surplus', coalesce(sum(surplus), 0)) FROM (
            SELECT why, count(*), count(*) FILTER (WHERE is_surplus) AS surplus FROM (
                SELECT coalesce(min(why) FILTER (WHERE needs_person), CASE WHEN bool_and(is_carried) THEN 'on_its_way' ELSE 'due' END) AS why,
                       bool_and(is_surplus) AS is_surplus
                FROM unnest(batches) AS batch, rows_owed_by(batch) GROUP BY key) AS owed GROUP BY why) AS counted);
END $$;
COMMENT ON FUNCTION owed_rows_of IS 'How many rows a job''s delivery owes, by the reason.';
REVOKE ALL ON FUNCTION owed_rows_of FROM PUBLIC;

CREATE OR REPLACE FUNCTION sums_of(senders export_jobs[]) RETURNS jsonb LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
BEGIN
    RETURN (
        SELECT coalesce(jsonb_agg(total ORDER BY query, currency), '[]') FROM (
            SELECT query, currency, count(*) AS rows, sum(amount)::text AS sent,
                   (sum(amount) FILTER (WHERE verdict = 'accepted'))::text AS accepted, (sum(amount) FILTER (WHERE verdict = 'refused'))::text AS refused
            FROM (SELECT DISTINCT ON (own.batch_id, own.position) known.query, own.currency, own.amount, CASE
                      WHEN answers.job_id IS NULL OR answers.is_disputed OR answers.disputed_rows > 0 THEN NULL
                      WHEN answers.result = 'refused' THEN 'refused'
                      -- This is verdict_of_row, without reading the job's answers again for each row.
                      ELSE coalesce((SELECT max(result) FILTER (WHERE result <> 'received' OR answers.pending_rows > 0) FROM (
                                         SELECT result FROM findings_about(own.key) WHERE part_id + 0 = ANY (tied.parts) AND NOT is_group
                                         ORDER BY severity(result) DESC LIMIT 1) AS named),
                                    CASE WHEN answers.accepts_the_rest THEN 'accepted' END) END AS verdict
                  FROM unnest(senders) AS sender CROSS JOIN rows_carried_by(sender) AS carried
                  CROSS JOIN LATERAL (SELECT array_agg((part).id) AS parts FROM parts_of_job(sender.id)) AS tied
                  JOIN row_batches AS batch ON batch.id = carried.batch_id JOIN row_records AS known ON known.id = batch.record_id
                  CROSS JOIN LATERAL (SELECT * FROM row_amounts WHERE batch_id = batch.id AND position >= lower(carried.positions)
                                        AND position < coalesce(upper(carried.positions), batch.rows_read) OFFSET 0) AS own
                  LEFT JOIN job_answers AS answers ON answers.job_id = sender.id
                  WHERE batch.built_at IS NOT NULL ORDER BY own.batch_id, own.position, verdict DESC NULLS LAST) AS judged
            GROUP BY query, currency) AS total);
END $$;
COMMENT ON FUNCTION sums_of IS 'The exact sums of the rows in these jobs'' files, and of those that the partner has accepted and refused, unless their answers about a file disagree.';
REVOKE ALL ON FUNCTION sums_of FROM PUBLIC;

CREATE OR REPLACE FUNCTION delivered_until(of_record integer, scope bytea) RETURNS timestamptz
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    first_unsettled timestamptz;
    latest timestamptz;
    owed_since timestamptz;
BEGIN
    -- The standing is asked for, and not read from the row, so that a preview gets the same answer as a build.
    SELECT coalesce(min(began_at), 'infinity') INTO first_unsettled
    FROM row_batches AS batch, standing_of_batch(batch) AS now
    WHERE record_id = of_record AND (batch.is_open OR batch.held <> applied) AND (rows_taken > 0 OR built_at IS NULL)
      AND (now.is_open OR NOT applied * int4multirange(int4range(0, rows_read)) <@ now.held);
    SELECT (batch).covers_until INTO latest
    FROM (SELECT batch FROM row_batches AS batch
          WHERE record_id = of_record AND scope_digest = scope AND covers_until < first_unsettled AND (built_at < first_unsettled OR since IS NULL)
          ORDER BY covers_until DESC OFFSET 0) AS earlier
    WHERE batch_has_arrived(batch) LIMIT 1;
    SELECT min(since) INTO owed_since FROM row_batches AS origin
    WHERE record_id = of_record AND has_debts AND scope_digest = scope
      AND EXISTS (SELECT FROM debts_in(of_record) WHERE batch_id = origin.id AND why NOT IN ('late', 'unsure') OFFSET 0);
    RETURN least(coalesce(latest, 'epoch'),
                 (SELECT greatest(owed_since, clear_of_purge(known)) FROM row_records AS known WHERE id = of_record AND owed_since IS NOT NULL));
END $$;
COMMENT ON FUNCTION delivered_until IS 'The time up to which no row of this scope is owed; 1970 if there is none.';
REVOKE ALL ON FUNCTION delivered_until FROM PUBLIC;
GRANT EXECUTE ON FUNCTION delivered_until TO waybill_api, waybill_worker;

CREATE OR REPLACE FUNCTION reopen_rows(tenant uuid, destination uuid, of_key text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM FROM row_records WHERE destination_id = destination ORDER BY id FOR NO KEY UPDATE;
    IF FOUND THEN
        PERFORM review_row_batch(batch_id, false) FROM export_jobs AS job, rows_carried_by(job) WHERE job.tenant_id = tenant AND job.delivery_key = of_key;
    END IF;
END $$;
COMMENT ON FUNCTION reopen_rows IS 'Reviews the rows of a delivery whose recorded outcome has changed or is disputed. Rows that may have arrived count again at once.';
REVOKE ALL ON FUNCTION reopen_rows FROM PUBLIC;

CREATE OR REPLACE FUNCTION follow_contradiction() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM reopen_rows(NEW.tenant_id, NEW.destination_id, NEW.detail ->> 'delivery_key');
    RETURN NULL;
END $$;
COMMENT ON FUNCTION follow_contradiction IS 'Reviews the rows of a delivery against whose outcome evidence speaks.';

CREATE OR REPLACE FUNCTION obstacle_of_rows(named bigint, positions int4multirange, is_resend boolean) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    batch row_batches := (SELECT one FROM row_batches AS one WHERE id = named);
    rule text := (SELECT send FROM row_records WHERE id = batch.record_id);
BEGIN
    IF rule = 'all' THEN
        RETURN NULL;
    ELSIF batch.built_at IS NULL OR (batch.send = 'all' AND NOT is_resend) THEN
        RETURN 'unrecorded';
    ELSIF batch.rows_taken > 0 AND NOT positions * int4multirange(int4range(0, batch.rows_read)) <@ batch.held THEN
        RETURN 'returned';
    ELSIF is_resend THEN
        -- A resend repeats rows on purpose, but never an older version.
        RETURN CASE WHEN rule = 'changes' AND batch.was_passed AND EXISTS (
            SELECT FROM row_entries AS own, entries_of_row(own.key) AS other
            WHERE own.batch_id = named AND NOT own.is_current AND own.position <@ positions
              -- Without `+ 0`, a plan may read all later batches for each row, if the statistics do not know them yet.
              AND other.batch_id + 0 > named AND other.digest IS DISTINCT FROM own.digest
              AND other.position <@ (SELECT held FROM row_batches WHERE id = other.batch_id)) THEN 'outdated' END;
    ELSIF batch.was_passed AND EXISTS (
        SELECT FROM row_entries AS own
        WHERE batch_id = named AND NOT is_current AND position <@ positions
          AND (released_by IS NOT NULL OR EXISTS (SELECT FROM holders_of_row(own.key) WHERE batch_id + 0 > named))) THEN
        RETURN 'decided';
    ELSIF EXISTS (SELECT FROM row_batches WHERE record_id = batch.record_id AND revived_at > batch.began_at AND id <> named) THEN
        RETURN CASE WHEN EXISTS (
            SELECT FROM row_entries AS own, holders_of_row(own.key) AS other
            WHERE own.batch_id = named AND own.position <@ positions AND other.batch_id <> named
              AND (rule = 'once' OR other.digest = own.digest OR other.batch_id > named)
              AND (SELECT revived_at FROM row_batches WHERE id = other.batch_id) > batch.began_at) THEN 'arrived' END;
    END IF;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION obstacle_of_rows IS 'Why these rows of a batch must not leave: unrecorded, returned, outdated, decided (skipped or released) or arrived (in another file).';
REVOKE ALL ON FUNCTION obstacle_of_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION obstacle_of_rows TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

CREATE OR REPLACE FUNCTION guard_rows(changed export_jobs) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    obstacle text;
BEGIN
    -- A review either sees this job as it leaves, or has committed before the next statement.
    PERFORM FROM row_records WHERE destination_id = changed.destination_id AND retired_at IS NULL ORDER BY id FOR SHARE;
    IF FOUND THEN
        obstacle := coalesce(why_rows_wait(changed.destination_id), obstacle_of_rows_in(changed));
    END IF;
    IF obstacle IS NOT NULL THEN
        RAISE EXCEPTION 'the rows of job % must not leave (%)', changed.id, obstacle USING ERRCODE = 'WB010';
    END IF;
END $$;
COMMENT ON FUNCTION guard_rows IS 'Refuses cutoff 2 for a file whose rows the record has not given to it, or has taken from it since.';
REVOKE ALL ON FUNCTION guard_rows FROM PUBLIC;

CREATE OR REPLACE TRIGGER guard_delivery BEFORE UPDATE OF status, publish_intended_at ON export_jobs FOR EACH ROW EXECUTE FUNCTION guard_delivery();

CREATE OR REPLACE TRIGGER follow_job AFTER UPDATE OF status, version, destination_id ON export_jobs FOR EACH ROW EXECUTE FUNCTION follow_job();

CREATE OR REPLACE TRIGGER review_contradicted AFTER INSERT ON events FOR EACH ROW WHEN (NEW.type = 'job.contradicted') EXECUTE FUNCTION follow_contradiction();

INSERT INTO migration_compatibility (version, oldest_schema) VALUES (104, 83);
