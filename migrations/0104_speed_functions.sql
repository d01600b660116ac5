-- Functions, views and triggers are in sql/. Those here are needed by the data changes of later migrations.

SET LOCAL check_function_bodies = off;

DROP TRIGGER IF EXISTS advance_set ON export_jobs;
DROP TRIGGER IF EXISTS announce_update ON export_jobs;
DROP TRIGGER IF EXISTS discard_kept_file ON export_jobs;
DROP TRIGGER IF EXISTS end_name_wait ON export_jobs;
DROP TRIGGER IF EXISTS guard_kept_file ON export_jobs;
DROP TRIGGER IF EXISTS guard_partly_accepted_update ON export_jobs;
DROP TRIGGER IF EXISTS guard_rows ON export_jobs;
DROP TRIGGER IF EXISTS keep_order ON export_jobs;
DROP TRIGGER IF EXISTS quote_job ON export_jobs;
DROP TRIGGER IF EXISTS reopen_rows ON events;
DROP TRIGGER IF EXISTS reopen_rows ON export_jobs;
DROP FUNCTION IF EXISTS advance_set();
DROP FUNCTION IF EXISTS discard_kept_file();
DROP FUNCTION IF EXISTS end_name_wait();
DROP FUNCTION IF EXISTS guard_kept_file();
DROP FUNCTION IF EXISTS guard_rows();
DROP FUNCTION IF EXISTS keep_order();
DROP FUNCTION IF EXISTS quote_job();
DROP FUNCTION IF EXISTS reopen_rows();

CREATE OR REPLACE FUNCTION is_refused_in(parts bigint[], digest uuid) RETURNS boolean LANGUAGE plpgsql STABLE STRICT SET enable_seqscan = off AS $$
BEGIN
    RETURN EXISTS (SELECT FROM findings_about(digest) WHERE result = 'refused' AND part_id = ANY (parts));
END $$;

CREATE OR REPLACE FUNCTION has_unreleased_returns(job export_jobs) RETURNS boolean LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM returning_parts(job.id) AS part,
                    LATERAL (SELECT row_digest FROM answer_rows WHERE part_id = part AND result = 'refused' OFFSET 0) AS said,
                    LATERAL (SELECT * FROM entries_of_row(said.row_digest) OFFSET 0) AS entry
        WHERE entry.released_by IS NULL AND entry.batch_id = ANY (ARRAY(SELECT batch_id FROM rows_carried_by(job)))
          AND is_refused_in((SELECT written_off_parts(job.id)), said.row_digest) IS NOT TRUE);
END $$;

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
REVOKE ALL ON FUNCTION verdict_of_row FROM PUBLIC;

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
REVOKE ALL ON FUNCTION refused_rows_on_record FROM PUBLIC;

CREATE OR REPLACE FUNCTION reopen_rows(tenant uuid, destination uuid, of_key text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM FROM row_records WHERE destination_id = destination ORDER BY id FOR NO KEY UPDATE;
    IF FOUND THEN
        PERFORM review_row_batch(batch_id, false) FROM export_jobs AS job, rows_carried_by(job) WHERE job.tenant_id = tenant AND job.delivery_key = of_key;
    END IF;
END $$;

CREATE OR REPLACE FUNCTION follow_contradiction() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM reopen_rows(NEW.tenant_id, NEW.destination_id, NEW.detail ->> 'delivery_key');
    RETURN NULL;
END $$;
REVOKE ALL ON FUNCTION follow_contradiction FROM PUBLIC;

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
REVOKE ALL ON FUNCTION obstacle_of_rows FROM PUBLIC;

CREATE OR REPLACE TRIGGER review_contradicted AFTER INSERT ON events FOR EACH ROW WHEN (NEW.type = 'job.contradicted') EXECUTE FUNCTION follow_contradiction();

INSERT INTO migration_compatibility (version, oldest_schema) VALUES (104, 83);
