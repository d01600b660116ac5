-- A return is a refusal that a reader with `returns = true` has found. Its file has arrived, and its row leaves again only by a person's decision.

CREATE FUNCTION payments_named(of_answer uuid, digests uuid[], keys uuid[], quoted text[])
RETURNS TABLE (number bigint, job uuid, is_exact boolean, is_quoted boolean, was_refused boolean, amount text, currency text)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off SET jit = off AS $$
DECLARE
    seen_at timestamptz := (SELECT listed_at FROM answers WHERE id = of_answer);
BEGIN
    RETURN QUERY
    WITH place AS MATERIALIZED (
        SELECT asked.number, asked.quote, found.* FROM unnest(digests, keys, quoted) WITH ORDINALITY AS asked (digest, key, quote, number), LATERAL (
            SELECT true AS is_exact, batch_id, position, NULL::bigint AS file, one.key FROM entries_of_row(asked.digest) AS one
            UNION SELECT true, batch_id, position, file, NULL FROM places_of_label(asked.digest)
            UNION SELECT false, batch_id, position, NULL, one.key FROM entries_of_row(asked.key) AS one) AS found),
    carrier AS MATERIALIZED (
        SELECT batch.id AS batch_id, (one.job).id, labeled_file(one.job) AS file, one.positions FROM row_batches AS batch, carriers_of(batch) AS one
        WHERE batch.id = ANY (ARRAY(SELECT DISTINCT batch_id FROM place)) AND (one.job).publish_intended_at < seen_at)
    SELECT place.number - 1, carrier.id, place.is_exact, bool_or(EXISTS (SELECT FROM quotes WHERE job_id = carrier.id AND quote = place.quote OFFSET 0)),
           bool_or(EXISTS (SELECT FROM findings_about(place.key) AS said, LATERAL (SELECT * FROM answer_parts WHERE id = said.part_id OFFSET 0) AS part
                           WHERE said.result = 'refused' AND part.job_id = carrier.id AND (SELECT listed_at FROM answers WHERE id = part.answer_id) < seen_at)),
           sum(sent.amount)::text, nullif(min(sent.currency), '')
    FROM place JOIN carrier ON carrier.batch_id = place.batch_id AND place.position <@ carrier.positions AND coalesce(place.file = carrier.file, true)
    LEFT JOIN LATERAL (SELECT * FROM row_amounts WHERE batch_id = place.batch_id AND position = place.position LIMIT 1) AS sent ON true
    GROUP BY 1, 2, 3 ORDER BY 1, 2 DESC;
END $$;
COMMENT ON FUNCTION payments_named IS 'For each record of an answer, what was sent before it under its digest or its key. Rows of one file that share a label are one payment.';
REVOKE ALL ON FUNCTION payments_named FROM PUBLIC;
GRANT EXECUTE ON FUNCTION payments_named TO waybill_worker;

CREATE FUNCTION returning_parts(job uuid) RETURNS SETOF bigint LANGUAGE sql STABLE AS $$
    SELECT id FROM public.answer_parts WHERE job_id = job AND returned_at IS NOT NULL
$$;
COMMENT ON FUNCTION returning_parts IS 'The parts of answers that return rows of a job.';
REVOKE ALL ON FUNCTION returning_parts FROM PUBLIC;

CREATE FUNCTION note_returns(answer answers) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM FROM row_records WHERE destination_id = answer.destination_id ORDER BY id FOR NO KEY UPDATE;
    UPDATE answer_parts SET returned_at = clock_timestamp() WHERE answer_id = answer.id AND job_id IS NOT NULL AND refusals > 0 AND returned_at IS NULL;
    UPDATE row_batches SET has_returns = true
    WHERE NOT has_returns AND id = ANY (ARRAY(
        SELECT batch_id FROM answer_parts AS part, rows_carried_by((SELECT job FROM export_jobs AS job WHERE id = part.job_id))
        WHERE answer_id = answer.id AND returned_at IS NOT NULL));
END $$;
COMMENT ON FUNCTION note_returns IS 'Marks the parts of an answer that return rows, and the batches of those, so that builds look for returns only there.';
REVOKE ALL ON FUNCTION note_returns FROM PUBLIC;

CREATE FUNCTION has_come_back(digest uuid, batch bigint) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM findings_about(digest) AS said, LATERAL (SELECT job_id FROM answer_parts WHERE id = said.part_id AND returned_at IS NOT NULL LIMIT 1) AS part,
                    rows_carried_by((SELECT job FROM export_jobs AS job WHERE id = part.job_id))
        WHERE said.result = 'refused' AND batch_id = batch);
END $$;
COMMENT ON FUNCTION has_come_back IS 'True if the partner has returned a row as it left with this batch. A change of its values does not make such a row due.';
REVOKE ALL ON FUNCTION has_come_back FROM PUBLIC;

CREATE FUNCTION refusals_given_up_at(of_job uuid) RETURNS timestamptz LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT max(problem.raised_at) FROM export_jobs AS job, LATERAL (
                SELECT * FROM problems WHERE tenant_id = job.tenant_id AND delivery_key = owed_key(job) OFFSET 0) AS problem
            WHERE job.id = of_job AND closed_as = 'dismissed' AND state = 'rows_refused');
END $$;
COMMENT ON FUNCTION refusals_given_up_at IS 'A person has written off the rows of a job that were refused by this time.';
REVOKE ALL ON FUNCTION refusals_given_up_at FROM PUBLIC;

CREATE FUNCTION written_off_parts(of_job uuid) RETURNS bigint[] LANGUAGE plpgsql STABLE AS $$
DECLARE
    given_up timestamptz := refusals_given_up_at(of_job);
BEGIN
    RETURN (SELECT array_agg(id) FILTER (WHERE coalesce(refused_at, (SELECT read_at FROM answers WHERE id = answer_id)) <= given_up)
            FROM answer_parts WHERE given_up IS NOT NULL AND job_id = of_job AND refusals > 0
            HAVING bool_or(returned_at IS NOT NULL OR refused_at > given_up OR grouped_by LIKE 'written off %')
                   OR EXISTS (SELECT FROM job_answers WHERE job_id = of_job AND result = 'refused') OR latest_contradiction(of_job) IS NOT NULL);
END $$;
COMMENT ON FUNCTION written_off_parts IS 'The parts whose refusals a person has given up, if the job has a return, a later refusal or a second reading. A decision about that is not about these.';
REVOKE ALL ON FUNCTION written_off_parts FROM PUBLIC;

-- A plan that was made while the tables were small would read one of them again for each row.
CREATE FUNCTION is_refused_in(parts bigint[], digest uuid) RETURNS boolean LANGUAGE plpgsql STABLE STRICT SET enable_seqscan = off AS $$
BEGIN
    RETURN EXISTS (SELECT FROM findings_about(digest) WHERE result = 'refused' AND part_id = ANY (parts));
END $$;
COMMENT ON FUNCTION is_refused_in IS 'True if one of these parts refuses a row.';
REVOKE ALL ON FUNCTION is_refused_in FROM PUBLIC;

-- A plan that was made while the tables were small would read one of them again for each row.
CREATE FUNCTION has_unreleased_returns(job export_jobs) RETURNS boolean LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM returning_parts(job.id) AS part,
                    LATERAL (SELECT row_digest FROM answer_rows WHERE part_id = part AND result = 'refused' OFFSET 0) AS said,
                    LATERAL (SELECT * FROM entries_of_row(said.row_digest) OFFSET 0) AS entry
        WHERE entry.released_by IS NULL AND entry.batch_id = ANY (ARRAY(SELECT batch_id FROM rows_carried_by(job)))
          AND (entry.is_current OR (holder_of_row(entry.key)).kind IS DISTINCT FROM 'skip')
          AND is_refused_in((SELECT written_off_parts(job.id)), said.row_digest) IS NOT TRUE);
END $$;
COMMENT ON FUNCTION has_unreleased_returns IS 'True if no person has released or written off a returned row, even if a newer version of it had left before the return came.';
REVOKE ALL ON FUNCTION has_unreleased_returns FROM PUBLIC;

CREATE FUNCTION is_needed_for_returns(batch row_batches) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
DECLARE
    -- After a purge, a query reaches only half of the way back for a released row.
    since timestamptz := (SELECT statement_timestamp() - 2 * make_interval(secs => max((reader ->> 'period_seconds')::float8))
                          FROM row_records AS known JOIN destinations ON destinations.id = destination_id, answer_readers_in(rules) AS reader
                          WHERE known.id = batch.record_id AND reader ? 'reads_returns');
BEGIN
    RETURN (since IS NOT NULL OR batch.has_returns) AND EXISTS (
        SELECT FROM carriers_of(batch) WHERE (job).delivery_authorized_at >= since OR (batch.has_returns AND has_open_refusals((job).id)));
END $$;
COMMENT ON FUNCTION is_needed_for_returns IS 'True for twice the time in which a row of this batch can come back, and while a person has to decide on one that did.';
REVOKE ALL ON FUNCTION is_needed_for_returns FROM PUBLIC;
