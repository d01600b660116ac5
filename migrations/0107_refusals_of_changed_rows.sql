-- `make prepare` generated this migration from sql/. Edit the files there.

SET LOCAL check_function_bodies = off;

CREATE OR REPLACE FUNCTION judge_deadlines() RETURNS SETOF uuid
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off SET jit = off AS $$
DECLARE
    due record;
    is_missed boolean;
BEGIN
    FOR due IN
        SELECT tenant_id, delivery_key, original_job_id FROM deliveries WHERE deadline <= statement_timestamp() AND deadline_missed IS NULL
        LIMIT 500 FOR NO KEY UPDATE SKIP LOCKED
    LOOP
        UPDATE deliveries AS key
        SET deadline_missed = is_owed(key) OR EXISTS (
            SELECT FROM export_jobs WHERE tenant_id = key.tenant_id AND delivery_key = key.delivery_key AND publish_intended_at > key.deadline)
            OR (key.last_piece IS NOT NULL AND (SELECT max(publish_intended_at) FROM export_jobs WHERE piece_of = key.original_job_id) > key.deadline) IS TRUE
        WHERE tenant_id = due.tenant_id AND delivery_key = due.delivery_key
        RETURNING deadline_missed INTO is_missed;
        -- A trigger leaves out the deliveries that are held after a restore.
        CONTINUE WHEN NOT FOUND OR NOT is_missed;
        PERFORM announce('job.deadline_missed', tenant_id, destination_id, id, jsonb_build_object('status', status, 'delivery_key', delivery_key))
        FROM export_jobs WHERE id = due.original_job_id;
        RETURN NEXT due.original_job_id;
    END LOOP;
END $$;
COMMENT ON FUNCTION judge_deadlines IS 'Announces each missed deadline once, and returns those jobs.';
REVOKE ALL ON FUNCTION judge_deadlines FROM PUBLIC;
GRANT EXECUTE ON FUNCTION judge_deadlines TO waybill_recovery;

CREATE OR REPLACE FUNCTION return_entries(own row_batches, content jsonb) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    keys uuid[];
    digests bigint[];
    places integer[];
    labels bytea := decode(content ->> 'labels', 'base64');
BEGIN
    SELECT array_agg(key), array_agg(digest), array_agg(place) INTO keys, digests, places FROM journaled_rows(content) AS one
    WHERE (SELECT true FROM entries_of_row(one.key) WHERE batch_id + 0 = own.id LIMIT 1) IS NULL;
    -- A row leaves after it has arrived only if a person has released it, or under `changes` if its values differ.
    PERFORM release_rows(own.record_id, array_agg(key), 'a person before the restore', 'A journal shows that these rows have left again.')
    FROM unnest(keys, digests) AS one (key, digest),
         LATERAL (SELECT batch_id FROM row_entries WHERE key = one.key AND is_current
                                                     AND (own.send = 'once' OR (own.send = 'changes' AND digest = one.digest)) LIMIT 1) AS entry
    GROUP BY batch_id HAVING (SELECT batch_has_arrived(earlier) AND began_at < own.began_at
                                     AND id NOT IN (SELECT same.id FROM export_jobs AS job, batches_of_delivery(tenant_id, delivery_key) AS same WHERE job.id = own.job_id)
                              FROM row_batches AS earlier WHERE id = batch_id);
    WITH passed AS (UPDATE row_entries SET is_current = false WHERE key = ANY (keys) AND is_current RETURNING batch_id)
    UPDATE row_batches SET was_passed = true WHERE id = ANY (ARRAY(SELECT DISTINCT batch_id FROM passed));
    INSERT INTO row_entries (key, digest, batch_id, position) SELECT key, digest, own.id, place FROM unnest(keys, digests, places) AS one (key, digest, place);
    INSERT INTO row_amounts (batch_id, position, key, amount, currency)
    SELECT own.id, place, min(key::text)::uuid, min(amount), min(currency)
    FROM (SELECT place, key, NULL AS amount, NULL AS currency FROM unnest(places, keys) AS one (place, key) WHERE content -> 'amounts' <> '[]'
          UNION ALL
          SELECT (one ->> 0)::integer, NULL, (one ->> 1)::numeric, one ->> 2 FROM jsonb_array_elements(content -> 'amounts') AS one) AS half
    GROUP BY place HAVING count(*) = 2 ON CONFLICT DO NOTHING;
    INSERT INTO row_labels (batch_id, label, file, position, member)
    SELECT own.id, left(hex, 32)::uuid, ('x' || substr(hex, 33, 16))::bit(64)::bigint, ('x' || substr(hex, 49, 8))::bit(32)::integer,
           ('x' || right(hex, 8))::bit(32)::integer
    FROM generate_series(1, length(labels), 32) AS start, encode(substr(labels, start, 32), 'hex') AS hex ON CONFLICT DO NOTHING;
    UPDATE row_debts SET why = 'due' WHERE key = ANY (keys);
    PERFORM see_debts(own, keys, digests) WHERE FOUND;
END $$;
COMMENT ON FUNCTION return_entries IS 'Gives a batch one part of its rows again, whichever batch has them in the backup.';
REVOKE ALL ON FUNCTION return_entries FROM PUBLIC;

CREATE OR REPLACE FUNCTION raise_refusals(batch row_batches) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
DECLARE
    refused export_jobs;
BEGIN
    FOR refused IN SELECT (job).* FROM carriers_of(batch) WHERE (SELECT result FROM job_answers WHERE job_id = (job).id) IN ('partly_accepted', 'refused') LOOP
        -- The conflict would wait for whoever changes that problem, and they may be waiting for the record.
        CONTINUE WHEN EXISTS (SELECT FROM problems WHERE tenant_id = refused.tenant_id AND delivery_key = owed_key(refused) AND closed_at IS NULL);
        INSERT INTO problems (tenant_id, destination_id, delivery_key, is_about_rows)
        SELECT refused.tenant_id, refused.destination_id, owed_key(refused), true
        FROM delivery_state(refused.tenant_id, owed_key(refused)) WHERE state IN ('rows_refused', 'contradicted') ON CONFLICT DO NOTHING;
    END LOOP;
END $$;
COMMENT ON FUNCTION raise_refusals IS 'Opens the problem of a refusal again, once the newer version that had taken the place of a refused row has not arrived.';
REVOKE ALL ON FUNCTION raise_refusals FROM PUBLIC;

CREATE OR REPLACE FUNCTION choose_current(keys uuid[]) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    revived bigint[];
BEGIN
    UPDATE row_entries AS entry SET is_current = false
    WHERE key = ANY (keys) AND is_current AND batch_id IS DISTINCT FROM (SELECT max(batch_id) FROM holders_of_row(entry.key));
    WITH chosen AS (
        UPDATE row_entries SET is_current = true WHERE ctid = ANY (ARRAY(
            SELECT (SELECT ctid FROM row_entries WHERE key = one AND NOT is_current AND batch_id + 0 = (SELECT max(batch_id) FROM holders_of_row(one)))
            FROM unnest(keys) AS one))
        RETURNING batch_id)
    SELECT array_agg(DISTINCT batch_id) INTO revived FROM chosen;
    PERFORM raise_refusals(batch) FROM row_batches AS batch WHERE id = ANY (revived);
END $$;
COMMENT ON FUNCTION choose_current IS 'Makes the latest entry of each row that is neither returned nor released its current one.';
REVOKE ALL ON FUNCTION choose_current FROM PUBLIC;

INSERT INTO migration_compatibility (version, oldest_schema) VALUES (107, 83);
