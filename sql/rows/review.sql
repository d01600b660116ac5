-- The rows of a file that never left go into a later file, and those of a file that did leave never do.

-- A plan that was made while the tables were small would read one of them again for each batch.
CREATE FUNCTION watermark(of_record integer, scope bytea) RETURNS timestamptz
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    first_unsettled timestamptz;
    latest timestamptz;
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
    RETURN coalesce(latest, 'epoch');
END $$;
COMMENT ON FUNCTION watermark IS 'The time up to which builds have found the rows of this scope; 1970 if there is none.';
REVOKE ALL ON FUNCTION watermark FROM PUBLIC;
GRANT EXECUTE ON FUNCTION watermark TO waybill_api, waybill_worker;

CREATE FUNCTION delivered_until(of_record integer, scope bytea) RETURNS timestamptz
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    owed_since timestamptz;
BEGIN
    SELECT min(since) INTO owed_since FROM row_batches AS origin
    WHERE record_id = of_record AND has_debts AND scope_digest = scope
      AND EXISTS (SELECT FROM debts_in(of_record) WHERE batch_id = origin.id AND why NOT IN ('late', 'unsure') OFFSET 0);
    RETURN least(watermark(of_record, scope),
                 (SELECT greatest(owed_since, clear_of_purge(known)) FROM row_records AS known WHERE id = of_record AND owed_since IS NOT NULL));
END $$;
COMMENT ON FUNCTION delivered_until IS 'The watermark, or an earlier time if the query must reach back for owed rows.';
REVOKE ALL ON FUNCTION delivered_until FROM PUBLIC;
GRANT EXECUTE ON FUNCTION delivered_until TO waybill_api, waybill_worker;

CREATE FUNCTION reach_back_to(batch row_batches) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    UPDATE row_batches SET covers_until = NULL
    WHERE record_id = batch.record_id AND coalesce(built_at, 'infinity') >= batch.began_at AND covers_until IS NOT NULL;
END $$;
COMMENT ON FUNCTION reach_back_to IS 'Sets :delivered_until back to before a batch that did not arrive, and whose rows do not become debts.';
REVOKE ALL ON FUNCTION reach_back_to FROM PUBLIC;

CREATE FUNCTION raise_refusals(batch row_batches) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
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

-- No statement here is a join, so no plan can compare every key with every entry.
CREATE FUNCTION choose_current(keys uuid[]) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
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

CREATE FUNCTION apply_row_batch(batch row_batches) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    stale int4multirange := ((batch.held - batch.applied) + (batch.applied - batch.held)) * int4multirange(int4range(0, batch.rows_read));
    chunk integer := lower(stale) >> 14;
    part int4multirange := stale * int4multirange(int4range(chunk << 14, (chunk + 1) << 14));
    keys uuid[];
BEGIN
    IF isempty(stale) OR batch.rows_taken = 0 THEN
        UPDATE row_batches SET applied = held WHERE id = batch.id;
        RETURN;
    END IF;
    keys := ARRAY(SELECT key FROM row_entries WHERE batch_id = batch.id AND position >> 14 = chunk AND position <@ part);
    PERFORM owe_again(batch, array_agg(key), array_agg(digest)) FROM row_entries
    WHERE batch.counts_debts AND batch_id = batch.id AND position >> 14 = chunk AND position <@ (part - batch.held) AND released_by IS NULL;
    -- Only a file that has passed cutoff 2 can turn out to have arrived.
    IF NOT EXISTS (SELECT FROM carriers_of(batch) WHERE (job).delivery_authorized_at IS NOT NULL) AND NOT is_of_piece(batch) THEN
        DELETE FROM row_entries WHERE batch_id = batch.id AND position >> 14 = chunk AND position <@ (part - batch.held);
        DELETE FROM row_labels WHERE batch_id = batch.id AND position >= lower(part) AND position < upper(part) AND position <@ (part - batch.held);
        -- This form finds each debt by its index, and inserts none.
        WITH gone AS (
            DELETE FROM row_amounts WHERE batch_id = batch.id AND position >= lower(part) AND position < upper(part) AND position <@ (part - batch.held)
            RETURNING *)
        INSERT INTO row_debts (key, batch_id, owed_by, why, seen_by, amount, currency)
        SELECT DISTINCT ON (key) key, batch.id, '{}', 'due', batch.id, amount, currency FROM gone WHERE (SELECT true FROM row_debts WHERE key = gone.key)
        ON CONFLICT (key) DO UPDATE SET amount = excluded.amount, currency = excluded.currency;
    END IF;
    PERFORM choose_current(keys);
    PERFORM follow_debts(batch.record_id, keys);
    UPDATE row_batches SET applied = (applied - part) + (held * part) WHERE id = batch.id;
END $$;
COMMENT ON FUNCTION apply_row_batch IS 'Brings is_current in line with held, for at most 16,384 rows of a batch.';
REVOKE ALL ON FUNCTION apply_row_batch FROM PUBLIC;

CREATE FUNCTION review_row_batch(named bigint, may_return boolean) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    batch row_batches := (SELECT one FROM row_batches AS one WHERE id = named);
    now record := standing_of_batch(batch);
    read int4multirange := int4multirange(int4range(0, batch.rows_read));
BEGIN
    IF NOT may_return THEN
        now.held := now.held + batch.held;
        now.is_open := true;
    END IF;
    IF NOT batch.counts_debts AND batch.rows_taken > 0 AND NOT isempty((batch.held - now.held) * read) THEN
        PERFORM reach_back_to(batch);
    END IF;
    UPDATE row_batches
    SET held = now.held, is_open = now.is_open, covers_until = CASE WHEN built_at IS NOT NULL OR now.is_open THEN covers_until END,
        rows_dropped = CASE WHEN isempty(now.held) THEN 0 ELSE rows_dropped END,
        returned_at = CASE WHEN held <@ now.held THEN returned_at ELSE clock_timestamp() END,
        revived_at = CASE WHEN isempty((now.held - held) * read) THEN revived_at ELSE clock_timestamp() END
    WHERE id = named AND (held, is_open) <> (now.held, now.is_open);
END $$;
COMMENT ON FUNCTION review_row_batch IS 'Writes down how a batch stands. Without may_return it keeps its rows, which a replacement can then still send from the kept file.';
REVOKE ALL ON FUNCTION review_row_batch FROM PUBLIC;

CREATE FUNCTION reopen_rows(tenant uuid, destination uuid, of_key text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM FROM row_records WHERE destination_id = destination ORDER BY id FOR NO KEY UPDATE;
    IF FOUND THEN
        PERFORM review_row_batch(batch_id, false) FROM export_jobs AS job, rows_carried_by(job) WHERE job.tenant_id = tenant AND job.delivery_key = of_key;
    END IF;
END $$;
COMMENT ON FUNCTION reopen_rows IS 'Reviews the rows of a delivery whose recorded outcome has changed or is disputed. Rows that may have arrived count again at once.';
REVOKE ALL ON FUNCTION reopen_rows FROM PUBLIC;

CREATE FUNCTION follow_contradiction() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM reopen_rows(NEW.tenant_id, NEW.destination_id, NEW.detail ->> 'delivery_key');
    RETURN NULL;
END $$;
COMMENT ON FUNCTION follow_contradiction IS 'Reviews the rows of a delivery against whose outcome evidence speaks.';

CREATE TRIGGER review_contradicted AFTER INSERT ON events FOR EACH ROW WHEN (NEW.type = 'job.contradicted') EXECUTE FUNCTION follow_contradiction();
