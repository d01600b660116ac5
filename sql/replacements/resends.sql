-- A resend sends a delivered file again, at a person's request. It is a new delivery with its own key, and has the same
-- bytes as the kept file of the first one.
--
-- A resend of a set is a set too, with a member job for each file but the last (see sql/sets/members.sql).

CREATE FUNCTION has_outdated_rows(of_job uuid) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM kept_files JOIN row_files USING (upload_id)
        -- The argument true (is_resend) asks for this check.
        WHERE job_id = of_job AND obstacle_of_rows(batch_id, positions, true) = 'outdated'
    );
END $$;
COMMENT ON FUNCTION has_outdated_rows IS
    'True if a newer version of a row in the job''s kept file has been sent since. A resend must not repeat the older '
    'one.';
GRANT EXECUTE ON FUNCTION has_outdated_rows TO waybill_api, waybill_corrector, waybill_reader;

CREATE FUNCTION create_resend(
    new_job uuid, of_job uuid, person text, reason text, other_name text, whole_set boolean, OUT outcome text,
    OUT about uuid
)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    original export_jobs := (
        SELECT one
        FROM export_jobs AS one
        WHERE id = (SELECT coalesce(replaces_job_id, id) FROM export_jobs WHERE id = of_job)
    );
    -- The original job of the delivery that first sent the file.
    first_job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = coalesce(original.resends, original.id));
    -- For each file to resend, in sending order, the job that delivered it.
    sent export_jobs[];
    created export_jobs;
    key text;
BEGIN
    -- Only one resend at a time is created for a delivery and its members. The seed 4 separates this lock from other
    -- kinds of advisory lock.
    PERFORM pg_advisory_xact_lock(hashtextextended(coalesce(first_job.member_of, first_job.id)::text, 4));
    sent := ARRAY(
        SELECT job
        FROM jobs_of_set(original.id)
        WHERE whole_set OR (job).delivery_key = original.delivery_key
        ORDER BY place
    );
    -- If of_job is itself a resend, which may have failed, take the files from the first delivery. The last row of
    -- jobs_of_set is the given job's own file.
    sent := ARRAY(
        SELECT (
            SELECT job FROM jobs_of_set(coalesce(one.resends, one.replaces_job_id, one.id)) ORDER BY place DESC LIMIT 1
        )
        FROM unnest(sent) AS one
    );
    -- A member counts as delivered if a restore has lost the attempts of its set, and a person has closed the set as
    -- delivered.
    SELECT 'NotDelivered', id
    INTO outcome, about
    FROM unnest(sent) AS one
    WHERE status <> 'Completed'
      AND NOT coalesce((SELECT delivery_forgotten FROM export_jobs WHERE id = one.member_of), false)
    LIMIT 1;
    IF FOUND THEN
        RETURN;
    END IF;
    -- Keep the stored files from being removed until the resend commits.
    PERFORM FROM uploads
    WHERE id IN (SELECT upload_id FROM kept_files JOIN unnest(sent) AS one ON one.id = job_id)
    FOR SHARE;
    SELECT 'NotKept', one.id
    INTO outcome, about
    FROM unnest(sent) AS one
    WHERE NOT EXISTS (
        SELECT FROM kept_files
        JOIN uploads ON uploads.id = upload_id
        -- Compare the checksum, because after a restore a person may have closed a job as delivered whose kept file is
        -- not the one that was sent.
        WHERE job_id = one.id AND removed_at IS NULL AND (is_fixed OR sha256 = one.expected_file_sha256)
    )
    LIMIT 1;
    IF FOUND THEN
        RETURN;
    END IF;
    SELECT 'Outdated', one.id INTO outcome, about FROM unnest(sent) AS one WHERE has_outdated_rows(one.id) LIMIT 1;
    IF FOUND THEN
        RETURN;
    END IF;
    SELECT 'ResendOpen', other.id
    INTO outcome, about
    FROM unnest(sent) AS one
    JOIN export_jobs AS other ON other.resends = coalesce(one.replaces_job_id, one.id)
    WHERE other.status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown')
       OR pending_automatic_retry(other) IS NOT NULL
    ORDER BY other.member_of NULLS FIRST LIMIT 1;
    IF FOUND THEN
        RETURN;
    END IF;
    key := first_job.delivery_key || '/resend-'
        || (SELECT count(*) + 1 FROM export_jobs WHERE resends = first_job.id AND replaces_job_id IS NULL);
    -- File names and acknowledgments still show the key of the first delivery.
    INSERT INTO deliveries (tenant_id, delivery_key, original_job_id, partner_key, resend_reason, piece_value)
    SELECT tenant_id, key, new_job, coalesce(partner_key, delivery_key), reason, piece_value
    FROM deliveries WHERE tenant_id = first_job.tenant_id AND delivery_key = first_job.delivery_key;
    INSERT INTO export_jobs (
        id, tenant_id, status, version, destination_id, scope, priority, delivery_key, created_by, woken_at,
        known_system, known_timeline, resends, built_by
    )
    SELECT new_job, first_job.tenant_id, 'Queued', 1, first_job.destination_id, first_job.scope, first_job.priority,
           key, person, clock_timestamp(), system, timeline, first_job.id, sent[1].built_by
    FROM database_history()
    RETURNING * INTO created;
    PERFORM wake_job(new_job);
    FOR place IN 1..cardinality(sent) LOOP
        INSERT INTO kept_files (
            job_id, upload_id, clear_upload_id, name, member, part, row_count, serial, is_encrypted, is_fixed, keep,
            built_at, needs_second_person, rows_upload_id
        )
        SELECT
            CASE
                WHEN place = cardinality(sent) THEN new_job
                ELSE add_member(created, new_job, place, coalesce(sent[place].replaces_job_id, sent[place].id))
            END,
            upload_id, clear_upload_id, CASE WHEN cardinality(sent) = 1 THEN coalesce(other_name, name) ELSE name END,
            member, part, row_count, serial, is_encrypted, true, keep, built_at, kept.needs_second_person,
            -- The last file of a set has the approver's rows for the whole set, which would be misleading if that file
            -- is resent alone.
            CASE WHEN cardinality(sent) > 1 OR set_of(sent[place]) IS NULL THEN rows_upload_id END
        FROM kept_files AS kept
        WHERE job_id = sent[place].id;
    END LOOP;
    PERFORM announce_wait_for_approval(new_job);
    SELECT 'Created', new_job INTO outcome, about;
END $$;
COMMENT ON FUNCTION create_resend IS
    'Creates the job new_job, which sends the kept file of the delivered job of_job again, or with whole_set all files '
    'of its set. other_name renames a single file. The outcome is Created, NotDelivered, NotKept (the content is not '
    'stored), Outdated (its rows are out of date) or ResendOpen (another resend is not finished). about is the new '
    'job, or the job that prevents the resend.';
GRANT EXECUTE ON FUNCTION create_resend TO waybill_api;
