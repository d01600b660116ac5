-- What follows from the partner's answers, and what people decide about them.

CREATE FUNCTION refused_rows_on_record(of_job uuid) RETURNS TABLE (row_digest uuid, record_id integer, is_disputed boolean, is_current boolean)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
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
    WHERE verdict.result = 'refused' AND NOT verdict.is_group;
END $$;
COMMENT ON FUNCTION refused_rows_on_record IS 'The refused rows of a job. A row has no record if the job''s file has no such key, and is not current once it was released or has left again.';

CREATE FUNCTION withholds_rows(of_record integer) RETURNS boolean LANGUAGE sql STABLE
    RETURN (SELECT send <> 'all' FROM public.row_records WHERE id = of_record);
COMMENT ON FUNCTION withholds_rows IS 'False if every file has all rows of the query, so that a release would change nothing.';

CREATE FUNCTION count_refused_rows(of_job uuid, OUT releasable bigint, OUT released bigint, OUT disputed bigint)
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    SELECT count(*) FILTER (WHERE is_current AND NOT is_disputed AND withholds_rows(record_id)),
           count(*) FILTER (WHERE NOT is_current AND withholds_rows(record_id)), count(*) FILTER (WHERE is_disputed)
    INTO releasable, released, disputed FROM refused_rows_on_record(of_job);
END $$;
COMMENT ON FUNCTION count_refused_rows IS 'How the refused rows of a job stand, for the logins that may not read the rows themselves.';

CREATE FUNCTION has_open_refusals(of_job uuid) RETURNS boolean LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM job_answers AS standing JOIN export_jobs AS job ON job.id = standing.job_id
        WHERE standing.job_id = of_job AND standing.result = 'partly_accepted'
          AND NOT EXISTS (SELECT FROM problems
                          WHERE tenant_id = job.tenant_id AND delivery_key = owed_key(job) AND closed_as = 'dismissed' AND state = 'rows_refused'
                            AND problems.raised_at >= standing.raised_at)
          AND (standing.is_disputed OR standing.disputed_rows > 0 OR standing.refused_groups > 0 OR standing.refused_rows = 0
               OR EXISTS (SELECT FROM refused_rows_on_record(of_job) WHERE coalesce(is_current, true))));
END $$;
COMMENT ON FUNCTION has_open_refusals IS 'True of a partly accepted job until a person has dismissed the problem, or nothing is disputed and each refused row was released or has left again.';

CREATE OR REPLACE FUNCTION delivery_state(tenant uuid, key text, OUT state text, OUT job uuid, OUT is_late boolean) RETURNS record
    LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    delivery deliveries;
    latest problems;
    own export_jobs;
    missing export_jobs;
    keys text[];
    is_dismissed boolean;
    refused uuid;
BEGIN
    SELECT * INTO delivery FROM deliveries WHERE tenant_id = tenant AND delivery_key = key;
    SELECT * INTO latest FROM problems WHERE tenant_id = tenant AND delivery_key = key ORDER BY closed_at DESC NULLS FIRST LIMIT 1;
    is_late := false;
    keys := key || ARRAY(SELECT delivery_key FROM export_jobs WHERE member_of = delivery.original_job_id AND replaces_job_id IS NULL);
    SELECT one.id INTO job
    FROM export_jobs AS one JOIN events ON events.job_id = one.id
    WHERE one.tenant_id = tenant AND one.delivery_key = ANY (keys) AND events.type = 'job.contradicted' AND events.detail ->> 'status' = one.status
      AND NOT EXISTS (SELECT FROM problems AS dismissed
                      WHERE dismissed.tenant_id = tenant AND dismissed.delivery_key = key AND dismissed.closed_as = 'dismissed'
                        AND dismissed.state = 'contradicted' AND dismissed.raised_at >= events.recorded_at)
    ORDER BY events.id DESC LIMIT 1;
    IF FOUND THEN
        state := 'contradicted';
        RETURN;
    END IF;
    SELECT * INTO own FROM export_jobs WHERE tenant_id = tenant AND delivery_key = key
    ORDER BY status = 'Completed' DESC, status = 'OutcomeUnknown' DESC, created_at DESC LIMIT 1;
    -- A set stands as its first file that has not arrived, unless the set has ended without that file having failed.
    IF cardinality(keys) > 1 AND own.status NOT IN ('Canceled', 'Stopped') AND NOT own.delivery_forgotten THEN
        missing := (SELECT file.job FROM jobs_of_set(delivery.original_job_id) AS file WHERE (file.job).status <> 'Completed' ORDER BY place LIMIT 1);
        IF missing.status IN ('Delivering', 'Failed', 'OutcomeUnknown')
           OR (own.status IN ('Queued', 'Completed') AND (missing.status = 'Running' OR missing.replaces_job_id IS NOT NULL)) THEN
            own := missing;
        END IF;
    END IF;
    job := own.id;
    -- Whatever goes wrong after a dismissal opens a new problem, which is then the latest.
    is_dismissed := coalesce(latest.closed_as = 'dismissed' AND latest.job_id = own.id, false);
    IF own.status = 'Completed' THEN
        SELECT one.id INTO refused FROM export_jobs AS one JOIN job_answers AS standing ON standing.job_id = one.id
        WHERE one.tenant_id = tenant AND one.delivery_key = ANY (keys) AND standing.result = 'partly_accepted' AND has_open_refusals(one.id)
        ORDER BY standing.raised_at DESC LIMIT 1;
        IF FOUND THEN
            SELECT 'rows_refused', refused INTO state, job;
            RETURN;
        END IF;
        state := CASE WHEN is_dismissed AND latest.state = 'contradicted' THEN 'dismissed' ELSE 'delivered' END;
        RETURN;
    ELSIF own.status = 'OutcomeUnknown' THEN
        state := 'unknown';
    ELSIF own.status IN ('Queued', 'Running', 'Delivering') THEN
        state := CASE WHEN own.replaces_job_id IS NOT NULL AND own.standing_order_id IS NULL
                           AND latest.id IS NOT NULL AND latest.closed_at IS NULL THEN 'replacing'
                      WHEN delivery.deadline_missed AND NOT is_dismissed THEN 'overdue'
                      WHEN own.status = 'Queued' THEN 'waiting'
                      ELSE 'sending' END;
    ELSIF own.rejection ->> 'code' = 'nothing_to_send' THEN
        state := 'nothing_to_send';
    ELSIF is_dismissed THEN
        state := 'dismissed';
    ELSIF (own.status IN ('Canceled', 'Stopped') OR NOT is_owed(delivery)) AND NOT set_has_begun(delivery.original_job_id) THEN
        state := 'canceled';
    ELSIF own.resends IS NOT NULL AND own.publish_intended_at IS NULL AND NOT set_has_begun(delivery.original_job_id)
          AND EXISTS (SELECT FROM export_jobs AS later,
                           LATERAL (SELECT one FROM export_jobs AS one WHERE id = delivery.original_job_id) AS original
                      WHERE later.resends = (original.one).resends AND later.status = 'Completed' AND follows_resend(later, original.one)) THEN
        -- A later resend has delivered the file, so this one is no longer owed.
        state := 'canceled';
    ELSIF own.status = 'Rejected' THEN
        state := 'rejected';
    ELSIF awaits_standing_order(own) IS NOT NULL THEN
        state := CASE WHEN delivery.deadline_missed THEN 'overdue' ELSE 'waiting' END;
    ELSE
        state := 'failed';
    END IF;
    is_late := coalesce(delivery.deadline_missed, false) AND state IN ('unknown', 'replacing', 'overdue', 'rejected', 'failed');
END $$;

CREATE OR REPLACE VIEW open_problems AS
 SELECT problem.id,
    problem.tenant_id,
    COALESCE(job.destination_id, problem.destination_id) AS destination_id,
    problem.delivery_key,
    job.id AS job_id,
    job.expected_file_name AS file,
    problem.due_at,
    problem.opened_at,
    problem.raised_at,
    COALESCE(now.state, 'missing'::text) AS state,
    COALESCE(now.is_late, false) AS is_late,
    (COALESCE(now.state, 'missing'::text) = ANY (ARRAY['contradicted'::text, 'rows_refused'::text, 'unknown'::text, 'failed'::text, 'rejected'::text, 'replacing'::text, 'overdue'::text, 'missing'::text])) AS needs_person,
    COALESCE(((problem.state = COALESCE(now.state, 'missing'::text)) AND (NOT (problem.job_id IS DISTINCT FROM job.id))), false) AS is_announced
   FROM ((problems problem
     CROSS JOIN LATERAL delivery_state(problem.tenant_id, problem.delivery_key) now(state, job, is_late))
     LEFT JOIN export_jobs job ON ((job.id = now.job)))
  WHERE (problem.closed_at IS NULL);

CREATE FUNCTION guard_partly_accepted() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF EXISTS (SELECT FROM export_jobs AS job JOIN job_answers ON job_id = job.id
               WHERE job.tenant_id = NEW.tenant_id AND job.delivery_key = NEW.delivery_key AND result = 'partly_accepted'
                 -- A replacement that has sent nothing may fail.
                 AND (job.id = NEW.id OR NEW.status <> 'Failed')) THEN
        RETURN NULL;
    END IF;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION guard_partly_accepted IS 'Skips what would give the partner its accepted rows again: a replacement, its publish fence, and the outcome Failed, which returns all rows.';
CREATE TRIGGER guard_partly_accepted_insert BEFORE INSERT ON export_jobs FOR EACH ROW
    WHEN (NEW.replaces_job_id IS NOT NULL) EXECUTE FUNCTION guard_partly_accepted();
CREATE TRIGGER guard_partly_accepted_update BEFORE UPDATE OF status, publish_intended_at ON export_jobs FOR EACH ROW
    WHEN ((NEW.status = 'Failed' AND OLD.status IN ('Completed', 'OutcomeUnknown'))
          OR (NEW.replaces_job_id IS NOT NULL AND OLD.publish_intended_at IS NULL AND NEW.publish_intended_at IS NOT NULL))
    EXECUTE FUNCTION guard_partly_accepted();

CREATE FUNCTION release_refused_rows(tenant uuid, of_job uuid, person text, why text,
                                     OUT outcome text, OUT released bigint, OUT released_before bigint, OUT disputed bigint, OUT not_on_record bigint)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    job export_jobs := (SELECT one FROM export_jobs AS one WHERE tenant_id = tenant AND id = of_job);
    standing job_answers;
BEGIN
    -- No build takes a row, and no answer changes one, between the choice of the rows and their release.
    PERFORM FROM row_records WHERE destination_id = job.destination_id ORDER BY id FOR NO KEY UPDATE;
    PERFORM pg_advisory_xact_lock(hashtextextended(of_job::text, 71));
    SELECT * INTO standing FROM job_answers WHERE job_id = job.id;
    SELECT count(*) FILTER (WHERE is_current AND NOT is_disputed), count(*) FILTER (WHERE NOT is_current),
           count(*) FILTER (WHERE is_current AND is_disputed), count(*) FILTER (WHERE is_current IS NULL)
    INTO released, released_before, disputed, not_on_record FROM refused_rows_on_record(job.id);
    outcome := CASE WHEN standing.result = 'refused' THEN 'WhollyRefused' WHEN standing.is_disputed THEN 'Disputed'
                    WHEN EXISTS (SELECT FROM refused_rows_on_record(job.id) WHERE NOT withholds_rows(record_id)) THEN 'SendsAll'
                    WHEN released = 0 THEN 'NothingToRelease' WHEN job.status <> 'Completed' THEN 'NotCompleted'
                    -- The rows may have been released, and have left again, in the lost time.
                    WHEN was_lost_since(job.publish_intended_at) THEN 'BeforeLoss' ELSE 'Released' END;
    IF outcome <> 'Released' THEN
        released := 0;
    ELSIF person IS NOT NULL THEN
        PERFORM release_rows(record_id, digests, person, why)
        FROM (SELECT record_id, array_agg(row_digest) AS digests FROM refused_rows_on_record(job.id) WHERE is_current AND NOT is_disputed GROUP BY record_id) AS one;
    END IF;
END $$;
COMMENT ON FUNCTION release_refused_rows IS 'Lets exactly the rows leave again that the partner has refused of this job. Without a person, it only counts.';

CREATE FUNCTION verdict_of_row(of_job uuid, digest uuid, OUT result text, OUT code text, OUT reason text, OUT is_disputed boolean)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    standing job_answers := (SELECT one FROM job_answers AS one WHERE job_id = of_job);
    named record;
BEGIN
    SELECT said.result, said.code, said.reason, min(tied.listed_at) FILTER (WHERE said.result = 'refused') OVER () AS refused_at,
           max(tied.listed_at) FILTER (WHERE said.result = 'accepted') OVER () AS accepted_at INTO named
    FROM findings_about(digest) AS said JOIN parts_of_job(of_job) AS tied ON said.part_id = (tied.part).id
    WHERE NOT said.is_group ORDER BY severity(said.result) DESC, tied.listed_at DESC LIMIT 1;
    is_disputed := coalesce(standing.is_disputed OR (named.result = 'refused' AND named.accepted_at >= named.refused_at), false);
    IF named.result IS DISTINCT FROM 'refused' AND (standing.result = 'refused' OR standing.is_disputed) THEN
        SELECT 'refused', (part).file_code, (part).file_reason INTO result, code, reason
        FROM parts_of_job(of_job) ORDER BY severity((part).file_result) DESC, listed_at DESC LIMIT 1;
    ELSIF named.result IN ('refused', 'accepted') OR (named.result = 'received' AND standing.pending_rows > 0) THEN
        SELECT named.result, named.code, named.reason INTO result, code, reason;
    ELSIF standing.job_id IS NOT NULL THEN
        result := CASE WHEN standing.accepts_the_rest THEN 'accepted' ELSE 'received' END;
    END IF;
END $$;
COMMENT ON FUNCTION verdict_of_row IS 'What the partner has said of one row of a job''s file. The result is null if it has not answered.';

CREATE FUNCTION tie_answer(tenant uuid, of_answer uuid, part_number integer, to_job uuid, person text, reason text) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    answer answers;
    job export_jobs := (SELECT one FROM export_jobs AS one WHERE tenant_id = tenant AND id = to_job);
    untied bigint[];
BEGIN
    SELECT * INTO answer FROM answers WHERE tenant_id = tenant AND id = of_answer FOR NO KEY UPDATE;
    untied := ARRAY(SELECT id FROM answer_parts WHERE answer_id = answer.id AND job_id IS NULL AND coalesce(number = part_number, true));
    IF answer.id IS NULL THEN
        RETURN 'NoSuchAnswer';
    ELSIF job.id IS NULL THEN
        RETURN 'NoSuchJob';
    ELSIF answer.outcome IS DISTINCT FROM 'read' THEN
        RETURN 'NotRead';
    ELSIF cardinality(untied) = 0 THEN
        RETURN 'NothingToTie';
    ELSIF cardinality(untied) > 1 THEN
        RETURN 'SeveralParts';
    ELSIF job.destination_id <> answer.destination_id THEN
        RETURN 'OtherDestination';
    ELSIF NOT coalesce(job.delivery_authorized_at < answer.listed_at AND may_have_arrived(job), false) THEN
        RETURN 'NotSentBefore';
    END IF;
    UPDATE answer_parts SET job_id = to_job, tied_by = 'person', why_untied = NULL, decided_by = person, decided_because = reason WHERE id = untied[1];
    PERFORM settle_answer(of_answer);
    RETURN 'Tied';
END $$;
COMMENT ON FUNCTION tie_answer IS 'A person ties a part that fits no job, or several. Without a number, it is the only such part of the answer. A tie is never undone.';

CREATE FUNCTION dismiss_answer(tenant uuid, of_answer uuid, person text, reason text) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    UPDATE answers SET needs_person = false, dismissed_by = person, dismissed_because = reason, dismissed_at = clock_timestamp()
    WHERE tenant_id = tenant AND id = of_answer AND needs_person;
    RETURN CASE WHEN FOUND THEN 'Dismissed' WHEN EXISTS (SELECT FROM answers WHERE tenant_id = tenant AND id = of_answer) THEN 'NothingToDismiss'
                ELSE 'NoSuchAnswer' END;
END $$;
COMMENT ON FUNCTION dismiss_answer IS 'A person decides that an answer needs nothing more. Its parts that are tied keep counting.';

CREATE FUNCTION request_answers(tenant uuid, destination uuid) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    INSERT INTO answer_folders (destination_id, requested_at)
    SELECT id, clock_timestamp() FROM destinations WHERE tenant_id = tenant AND id = destination AND rules ? 'answers'
    ON CONFLICT (destination_id) DO UPDATE SET requested_at = excluded.requested_at;
    RETURN FOUND;
END $$;
COMMENT ON FUNCTION request_answers IS 'Makes a round due, in which unreadable answers are read again. False if the destination has no reader.';

CREATE FUNCTION answer_is_needed(upload uuid) RETURNS boolean LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM answers AS answer JOIN destinations ON destinations.id = destination_id
        WHERE upload_id = upload
          AND (needs_person OR read_at IS NULL
               OR listed_at + make_interval(secs => (coalesce(destinations.rules -> 'answers', answer.rules) ->> 'keep_seconds')::float8) > clock_timestamp()
               OR EXISTS (SELECT FROM answer_parts WHERE answer_id = answer.id AND has_open_refusals(job_id))));
END $$;
COMMENT ON FUNCTION answer_is_needed IS 'True if this is the content of an answer that is within its time, or that a person has still to act on.';

CREATE OR REPLACE FUNCTION upload_is_needed(upload uuid, keep interval) RETURNS boolean
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN answer_is_needed(upload) OR coalesce((
        SELECT CASE
            WHEN bool_or(job.purged_at IS NOT NULL) THEN false
            WHEN bool_or(job.status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown')
                         OR EXISTS (SELECT FROM looks WHERE job_id = job.id AND ended_at IS NULL)) THEN true
            -- A person may yet correct it, and replace it.
            WHEN bool_or(job.status = 'Completed')
                THEN max(coalesce(job.publish_intended_at, job.created_at)) + keep > clock_timestamp()
            ELSE bool_or(job.id = key.original_job_id
                         AND (job.failure_reason <> 'FinalNameOccupied' OR EXISTS (SELECT FROM blocking_file(job)))) END
        FROM deliveries AS key JOIN export_jobs AS job USING (tenant_id, delivery_key)
        WHERE key.upload_id = upload), false);
END $$;

CREATE FUNCTION erase_answer_words() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    parts bigint[] := ARRAY(SELECT part.id FROM answers JOIN answer_parts AS part ON part.answer_id = answers.id WHERE upload_id = NEW.id);
BEGIN
    UPDATE answer_parts SET file_reason = NULL WHERE id = ANY (parts);
    UPDATE answer_rows SET words = NULL, reason = NULL WHERE part_id = ANY (parts) AND result <> 'accepted';
    RETURN NULL;
END $$;
COMMENT ON FUNCTION erase_answer_words IS 'Removes the rows'' keys and the reasons together with an answer''s content. The results stay.';
CREATE TRIGGER erase_answer_words AFTER UPDATE OF removed_at ON uploads FOR EACH ROW
    WHEN (OLD.removed_at IS NULL AND NEW.removed_at IS NOT NULL) EXECUTE FUNCTION erase_answer_words();

CREATE VIEW answer_troubles AS
SELECT 'answer_needs_person' AS kind, destination_id, NULL::uuid AS job_id, name AS subject, id AS answer_id FROM answers WHERE needs_person
UNION ALL
SELECT 'answers_not_fetched', destination_id, NULL, problem, NULL
FROM answer_folders JOIN destinations ON destinations.id = destination_id WHERE problem IS NOT NULL AND rules ? 'answers'
UNION ALL
SELECT 'answer_overdue', destinations.id, sent.job_id, (SELECT delivery_key FROM export_jobs WHERE id = sent.job_id), NULL
FROM destinations JOIN answer_folders AS folder ON folder.destination_id = destinations.id,
     LATERAL (SELECT statement_timestamp() - make_interval(secs => (rules #>> '{answers,period_seconds}')::float8)) AS period (began),
     LATERAL (SELECT job_id FROM quotes
              WHERE destination_id = destinations.id AND kind = 'key' AND authorized_at BETWEEN greatest(period.began - interval '7 days', folder.began_at) AND period.began
                AND NOT EXISTS (SELECT FROM job_answers WHERE job_answers.job_id = quotes.job_id AND result <> 'received')
                AND (SELECT status FROM export_jobs WHERE id = quotes.job_id) = 'Completed' OFFSET 0) AS sent
WHERE rules ? 'answers';
COMMENT ON VIEW answer_troubles IS 'Answers that need a person, folders whose answers cannot be fetched, and for a week the delivered files on which the partner has not decided within the period.';

REVOKE ALL ON FUNCTION refused_rows_on_record, count_refused_rows, has_open_refusals, release_refused_rows, verdict_of_row, tie_answer, dismiss_answer, request_answers, answer_is_needed FROM PUBLIC;
GRANT EXECUTE ON FUNCTION refused_rows_on_record, release_refused_rows, verdict_of_row, tie_answer, dismiss_answer, request_answers TO waybill_api;
GRANT EXECUTE ON FUNCTION count_refused_rows, has_open_refusals TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;
GRANT SELECT ON answer_troubles TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;
