-- Guards for replacements, which are the jobs that retries create. They decide whether a delivery may be retried, and
-- which file the retry sends. Where a destination reuses a file name, they also keep any job from overwriting a newer
-- file with an older one.
--
-- Of two deliveries, the newer is the one that was first due later (first_due).

CREATE FUNCTION newer_delivery(this_job export_jobs) RETURNS TABLE (newer_job uuid, arrived boolean)
LANGUAGE plpgsql STABLE AS $$
DECLARE
    due timestamptz := public.first_due(this_job);
    name_use public.final_name_uses;
BEGIN
    SELECT used.* INTO name_use
    FROM public.export_jobs AS job JOIN public.final_name_uses AS used ON used.job_id = job.id
    WHERE job.tenant_id = this_job.tenant_id AND job.delivery_key = this_job.delivery_key
    ORDER BY used.used_at DESC LIMIT 1;

    -- Look first for a newer file that may have arrived, and then for one that is being sent. A queued job does not
    -- count, because it waits for the name and so is sent after the older file.
    FOREACH arrived IN ARRAY ARRAY[true, false] LOOP
        SELECT job.id INTO newer_job
        FROM public.final_name_uses AS used JOIN public.export_jobs AS job ON job.id = used.job_id
        WHERE used.folded_name = name_use.folded_name AND used.directory = name_use.directory AND used.used_at > due
          AND public.name_spaces_overlap(used.endpoint, name_use.endpoint) AND public.first_due(job) > due
          AND CASE WHEN arrived THEN job.status = 'Completed' OR public.may_have_arrived(job)
                   ELSE job.status IN ('Delivering', 'OutcomeUnknown') END
        ORDER BY used.used_at DESC LIMIT 1;
        -- A job's name is recorded only at cutoff 2. Before that it is known if the destination has just one name.
        IF newer_job IS NULL AND public.has_one_name(this_job.destination_id) THEN
            SELECT job.id INTO newer_job
            FROM public.export_jobs AS job
            WHERE job.destination_id = this_job.destination_id AND job.created_at > due AND public.first_due(job) > due
              AND CASE WHEN arrived THEN job.status = 'Completed' OR public.may_have_arrived(job)
                       ELSE job.status IN ('Running', 'Delivering', 'OutcomeUnknown') END
            ORDER BY job.created_at DESC LIMIT 1;
        END IF;
        IF newer_job IS NOT NULL THEN
            RETURN NEXT;
            RETURN;
        END IF;
    END LOOP;
END $$;
COMMENT ON FUNCTION newer_delivery IS
    'Returns the latest job of a newer delivery that uses the same file name as this job. arrived is true if its file '
    'may have arrived, and false if it is being sent. No row if there is none.';
GRANT EXECUTE ON FUNCTION newer_delivery TO PUBLIC;

CREATE FUNCTION is_overtaken(replacement export_jobs) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    -- An original is passed only while it waits for a person, and only by a file that may supersede it. Comparing the
    -- job with itself spares the search at all other destinations.
    IF replacement.replaces_job_id IS NULL THEN
        IF replacement.resends IS NOT NULL OR NOT public.may_supersede(replacement, replacement) THEN
            RETURN false;
        END IF;
        RETURN EXISTS (
            SELECT FROM public.newer_delivery(replacement) AS newer
            JOIN public.export_jobs AS job ON job.id = newer.newer_job
            WHERE newer.arrived AND public.may_supersede(job, replacement)
        );
    END IF;
    RETURN EXISTS (
        SELECT FROM public.newer_delivery(replacement) AS newer
        JOIN public.export_jobs AS job ON job.id = newer.newer_job
        WHERE newer.arrived
          AND (
              replacement.standing_order_id IS NOT NULL
              -- A person may decide to overwrite a newer file with an older one. That decision does not cover a
              -- file that was published after the person created the replacement. This matters only if the contract
              -- lets a file overwrite the previous one (`overwrites_last`).
              OR (
                  job.publish_intended_at > replacement.created_at
                  AND EXISTS (
                      SELECT FROM public.destinations
                      WHERE id = replacement.destination_id AND contract ->> 'overwrites_last' IS NOT NULL
                  )
              )
          )
    );
END $$;
COMMENT ON FUNCTION is_overtaken IS
    'True if this job must not be published, because a newer file may have arrived under its name. Policy '
    'checks this before the claim, and the publish fence checks it again while the job holds the name.';
GRANT EXECUTE ON FUNCTION is_overtaken TO PUBLIC;

CREATE FUNCTION guard_replacement() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    original export_jobs := (SELECT one FROM export_jobs AS one WHERE id = NEW.replaces_job_id);
    of_set uuid := set_of(original);
    kept kept_files;
BEGIN
    NEW.member_of := original.member_of;
    NEW.piece_of := original.piece_of;
    NEW.resends := original.resends;
    IF must_be_rebuilt(NEW.tenant_id, NEW.delivery_key) THEN
        -- The last file was not approved, so the replacement builds a new one. Setting `builds_anew` also discards the
        -- members of its set (see is_discarded).
        NEW.builds_anew := true;
        of_set := NULL;
    END IF;
    SELECT * INTO kept FROM file_for_replacement(NEW.tenant_id, NEW.delivery_key) WHERE NOT NEW.builds_anew;
    -- No replacement is created in these four cases:
    -- - A person has let later deliveries pass this one in the delivery order (`order_positions.released_by`).
    -- - The stored file that it would send was removed.
    -- - It has no kept file, and cannot build one because it is part of a set, a resend or a piece.
    -- - Its set cannot be completed.
    IF (
        SELECT released_by FROM order_positions WHERE original_job_id = coalesce(of_set, NEW.replaces_job_id) FOR SHARE
    ) IS NOT NULL
       OR (
           SELECT removed_at
           FROM uploads
           WHERE id = coalesce(
               kept.upload_id,
               (SELECT upload_id FROM deliveries WHERE tenant_id = NEW.tenant_id AND delivery_key = NEW.delivery_key)
           )
           FOR SHARE
       ) IS NOT NULL
       OR (kept.job_id IS NULL AND coalesce(of_set, NEW.resends, NEW.piece_of) IS NOT NULL)
       OR (of_set IS NOT NULL AND set_has_ended(of_set))
    THEN
        RETURN NULL;
    END IF;
    -- An approval allows the file to arrive once. If it may have arrived already, the copy does not inherit the
    -- approval.
    IF arrival_of_delivery(NEW.tenant_id, NEW.delivery_key) <> 'never' THEN
        SELECT NULL, NULL, NULL, false, NULL, NULL
        INTO kept.token_issued_by, kept.approved_by, kept.approved_at, kept.approved_by_second_person,
             kept.waits_because, kept.approval_causes;
    END IF;
    IF kept.job_id IS NOT NULL THEN
        -- Copy the kept file to the replacement, which must send exactly that file (`is_fixed`).
        NEW.built_by := (SELECT built_by FROM export_jobs WHERE id = kept.job_id);
        SELECT NEW.id, true INTO kept.job_id, kept.is_fixed;
        INSERT INTO kept_files SELECT kept.*;
    END IF;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION guard_replacement IS
    'Silently skips the insert of a replacement if later deliveries were allowed to pass its delivery, if the file '
    'that it must send is not available, or if its set has ended. Otherwise it gives the replacement the kept file of '
    'the previous job, if that can be reused.';

CREATE TRIGGER guard_replacement BEFORE INSERT ON export_jobs
    FOR EACH ROW WHEN (NEW.replaces_job_id IS NOT NULL) EXECUTE FUNCTION guard_replacement();
