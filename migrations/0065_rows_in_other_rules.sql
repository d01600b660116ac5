-- Teaches the existing rules about the record of rows.

CREATE OR REPLACE FUNCTION job_conditions(job public.export_jobs) RETURNS jsonb
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN (
        SELECT jsonb_strip_nulls(jsonb_build_object(
            'now', clock_timestamp(),
            'not_after', CASE WHEN job.replaces_job_id IS NULL OR job.standing_order_id IS NOT NULL THEN key.not_after END,
            'deadline', key.deadline,
            'deadline_missed', key.deadline_missed,
            'rows', job.row_count,
            'upload', public.describe_upload(key.upload_id),
            'keeping', destination.rules -> 'keeping',
            'keyed', CASE WHEN destination.rules ? 'rows' THEN public.row_conditions(job, destination.rules -> 'rows') END,
            'small', (SELECT to_jsonb(small) FROM public.small_exports AS small WHERE job_id = job.id AND version = job.version),
            'serial', turn.serial,
            'released_by', turn.released_by,
            'order', CASE WHEN destination.rules ? 'in_order' THEN jsonb_build_object(
                'serial_held', public.serial_is_held(destination.id),
                'holds_up', EXISTS (SELECT FROM public.export_jobs
                                    WHERE id = public.turn_holder(destination.id) AND delivery_key = job.delivery_key
                                      AND status NOT IN ('Queued', 'Running', 'Delivering')),
                'ahead', (SELECT jsonb_build_object('job', id, 'delivery_key', delivery_key, 'status', status)
                          FROM public.export_jobs WHERE job.status = 'Queued' AND id = public.job_ahead(job))) END)
            || public.kept_file_conditions(job))
        FROM public.deliveries AS key
        JOIN public.destinations AS destination ON destination.id = job.destination_id
        LEFT JOIN public.turns AS turn ON turn.original_job_id = coalesce(job.member_of, key.original_job_id)
        WHERE key.tenant_id = job.tenant_id AND key.delivery_key = job.delivery_key);
END $$;

CREATE OR REPLACE FUNCTION file_for_replacement(tenant uuid, key text) RETURNS SETOF public.kept_files
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN QUERY
    SELECT kept.*
    FROM (SELECT one FROM public.export_jobs AS one WHERE tenant_id = tenant AND delivery_key = key ORDER BY created_at DESC LIMIT 1) AS latest
    JOIN public.kept_files AS kept ON kept.job_id = (one).id
    WHERE (SELECT removed_at FROM public.uploads WHERE id = kept.upload_id) IS NULL
      -- A replacement has the scope of the original, and the job before it may have been edited.
      AND (one).scope = (SELECT scope FROM public.export_jobs WHERE id = coalesce((one).replaces_job_id, (one).id))
      -- Its rows may be in another file by now.
      AND NOT EXISTS (SELECT FROM public.row_files WHERE upload_id = kept.upload_id AND public.obstacle_of_rows(batch_id, positions, (one).resends IS NOT NULL) IS NOT NULL)
      -- The file or its name may be what failed. A set and a resend have no other file to send.
      AND ((one).failure_reason IS DISTINCT FROM 'BuildFailed' OR (one).resends IS NOT NULL OR public.set_of(one) IS NOT NULL);
END $$;

CREATE OR REPLACE FUNCTION create_resend(new_job uuid, named uuid, person text, reason text, other_name text, whole_set boolean, OUT outcome text, OUT about uuid) RETURNS record
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    original export_jobs := (SELECT one FROM export_jobs AS one WHERE id = (SELECT coalesce(replaces_job_id, id) FROM export_jobs WHERE id = named));
    first export_jobs := (SELECT one FROM export_jobs AS one WHERE id = coalesce(original.resends, original.id));
    sent export_jobs[];
    created export_jobs;
    key text;
BEGIN
    -- One resend at a time for a delivery and its members.
    PERFORM pg_advisory_xact_lock(hashtextextended(coalesce(first.member_of, first.id)::text, 4));
    sent := ARRAY(SELECT job FROM jobs_of_set(original.id) WHERE whole_set OR (job).delivery_key = original.delivery_key ORDER BY place);
    -- A resend that failed is sent again from the first delivery.
    sent := ARRAY(SELECT (SELECT job FROM jobs_of_set(coalesce(one.resends, one.replaces_job_id, one.id)) ORDER BY place DESC LIMIT 1)
                  FROM unnest(sent) AS one);
    SELECT 'NotDelivered', id INTO outcome, about FROM unnest(sent) AS one
    WHERE status <> 'Completed' AND NOT coalesce((SELECT delivery_forgotten FROM export_jobs WHERE id = one.member_of), false) LIMIT 1;
    IF FOUND THEN
        RETURN;
    END IF;
    PERFORM FROM uploads WHERE id IN (SELECT upload_id FROM kept_files JOIN unnest(sent) AS one ON one.id = job_id) FOR SHARE;
    SELECT 'NotKept', one.id INTO outcome, about FROM unnest(sent) AS one
    WHERE NOT EXISTS (SELECT FROM kept_files JOIN uploads ON uploads.id = upload_id
                      -- After a restore, a person may have closed a job whose last build was not the one that left.
                      WHERE job_id = one.id AND removed_at IS NULL AND (is_fixed OR sha256 = one.expected_file_sha256)) LIMIT 1;
    IF FOUND THEN
        RETURN;
    END IF;
    SELECT 'Outdated', one.id INTO outcome, about
    FROM unnest(sent) AS one JOIN kept_files AS kept ON kept.job_id = one.id JOIN row_files USING (upload_id)
    WHERE obstacle_of_rows(batch_id, positions, true) = 'outdated' LIMIT 1;
    IF FOUND THEN
        RETURN;
    END IF;
    SELECT 'ResendOpen', other.id INTO outcome, about
    FROM unnest(sent) AS one JOIN export_jobs AS other ON other.resends = coalesce(one.replaces_job_id, one.id)
    WHERE other.status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown') OR awaits_standing_order(other) IS NOT NULL
    ORDER BY other.member_of NULLS FIRST LIMIT 1;
    IF FOUND THEN
        RETURN;
    END IF;
    key := first.delivery_key || '/resend-' || (SELECT count(*) + 1 FROM export_jobs WHERE resends = first.id AND replaces_job_id IS NULL);
    INSERT INTO deliveries (tenant_id, delivery_key, original_job_id, partner_key, resend_reason)
    SELECT tenant_id, key, new_job, coalesce(partner_key, delivery_key), reason
    FROM deliveries WHERE tenant_id = first.tenant_id AND delivery_key = first.delivery_key;
    INSERT INTO export_jobs (id, tenant_id, status, version, destination_id, scope, priority, delivery_key, created_by, woken_at,
                             known_system, known_timeline, resends)
    SELECT new_job, first.tenant_id, 'Queued', 1, first.destination_id, first.scope, first.priority, key, person, clock_timestamp(),
           system, timeline, first.id
    FROM database_history() RETURNING * INTO created;
    PERFORM wake_job(new_job);
    FOR place IN 1..cardinality(sent) LOOP
        INSERT INTO kept_files (job_id, upload_id, clear_upload_id, name, member, part, row_count, serial, is_encrypted, is_fixed, keep,
                                built_at, needs_second_person)
        SELECT CASE WHEN place = cardinality(sent) THEN new_job
                    ELSE add_member(created, new_job, place, coalesce(sent[place].replaces_job_id, sent[place].id)) END,
               upload_id, clear_upload_id, CASE WHEN cardinality(sent) = 1 THEN coalesce(other_name, name) ELSE name END, member, part,
               row_count, serial, is_encrypted, true, keep, built_at, kept.needs_second_person
        FROM kept_files AS kept WHERE job_id = sent[place].id;
    END LOOP;
    PERFORM announce_wait_for_approval(new_job);
    SELECT 'Created', new_job INTO outcome, about;
END $$;

CREATE OR REPLACE FUNCTION may_take_effect(own_host text, own_directory text, occasion text, destination uuid, own_revision integer, own_digest text) RETURNS boolean
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    in_force public.destination_versions;
BEGIN
    SELECT * INTO in_force FROM public.destination_versions WHERE destination_id = destination AND in_force_since IS NOT NULL;
    IF NOT FOUND OR in_force.digest = own_digest OR own_revision > in_force.revision THEN
        RETURN true;
    END IF;
    IF own_revision = in_force.revision AND (occasion = 'edit' OR in_force.chosen_at < (
            SELECT chosen_at FROM public.destination_versions WHERE destination_id = destination AND digest = own_digest AND was_edited)) THEN
        RETURN true;
    END IF;
    -- This version may be an outdated one, so it takes effect only if it takes nothing away from another host.
    -- An earlier version without a row_key would send every row again, so it does not return just because it is the last one served.
    IF occasion <> 'edit' AND EXISTS (SELECT FROM jsonb_object_keys(in_force.description) AS key WHERE key LIKE 'queries.%.row_key')
       AND EXISTS (SELECT FROM public.destination_versions
                   WHERE destination_id = destination AND digest = own_digest
                     AND NOT EXISTS (SELECT FROM jsonb_object_keys(description) AS key WHERE key LIKE 'queries.%.row_key')) THEN
        RETURN false;
    END IF;
    RETURN NOT EXISTS (
        SELECT FROM public.served_versions AS other LEFT JOIN public.hosts AS process ON process.id = other.host_id
        WHERE other.destination_id = destination AND other.digest = in_force.digest AND other.host_id <> own_host
          AND CASE occasion
                  -- A process that read the same directory was killed, or is about to see the same edit.
                  WHEN 'start' THEN public.is_still_served(other) AND other.directory <> own_directory
                  WHEN 'edit' THEN public.is_still_served(other)
                  -- A host that has just stopped may be restarting. After an outage, a silent one has had no time to report.
                  ELSE public.is_still_served(other) OR process.stopped_at > statement_timestamp() - interval '30 seconds'
                       OR (occasion = 'reconnected' AND process.stopped_at IS NULL) END);
END $$;
