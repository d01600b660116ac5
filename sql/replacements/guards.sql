-- A replacement must not put an older file in the place of a newer one.

CREATE FUNCTION newer_delivery(own export_jobs) RETURNS TABLE (newer_job uuid, arrived boolean)
LANGUAGE plpgsql STABLE AS $$
DECLARE
    due timestamptz := public.first_due(own);
    place public.final_name_uses;
    -- A job's name is recorded only at cutoff 2. Before that it is known if the destination has just one name.
    has_one_name boolean := EXISTS (
        SELECT FROM public.destinations
        WHERE id = own.destination_id
          AND contract @> '{"names_reused": true}'
          AND manifest #>> '{names,final}' !~ '[{*?]'
    );
BEGIN
    SELECT used.* INTO place
    FROM public.export_jobs AS job JOIN public.final_name_uses AS used ON used.job_id = job.id
    WHERE job.tenant_id = own.tenant_id AND job.delivery_key = own.delivery_key
    ORDER BY used.used_at DESC LIMIT 1;

    -- A file that may have arrived counts for more than one that is still on its way. A queued job does not count: it
    -- waits for the name, and so comes after the older file.
    FOREACH arrived IN ARRAY ARRAY[true, false] LOOP
        SELECT job.id INTO newer_job
        FROM public.final_name_uses AS used JOIN public.export_jobs AS job ON job.id = used.job_id
        WHERE used.folded_name = place.folded_name AND used.directory = place.directory AND used.used_at > due
          AND public.name_spaces_overlap(used.endpoint, place.endpoint) AND public.first_due(job) > due
          AND CASE WHEN arrived THEN job.status = 'Completed' OR public.may_have_arrived(job)
                   ELSE job.status IN ('Delivering', 'OutcomeUnknown') END
        ORDER BY used.used_at DESC LIMIT 1;
        IF newer_job IS NULL AND has_one_name THEN
            SELECT job.id INTO newer_job
            FROM public.export_jobs AS job
            WHERE job.destination_id = own.destination_id AND job.created_at > due AND public.first_due(job) > due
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
    'The latest job of a newer delivery under the same file name as this job''s, if its file may have arrived or is '
    'on its way.';
GRANT EXECUTE ON FUNCTION newer_delivery TO PUBLIC;

CREATE FUNCTION replacement_is_superseded(replacement export_jobs) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN replacement.replaces_job_id IS NOT NULL
        AND EXISTS (
            SELECT FROM public.newer_delivery(replacement) AS newer
            JOIN public.export_jobs AS job ON job.id = newer.newer_job
            WHERE newer.arrived
              AND (
                  replacement.standing_order_id IS NOT NULL
                  -- A person may put an older file back, but has not decided that about a file that left after the
                  -- decision.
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
COMMENT ON FUNCTION replacement_is_superseded IS
    'True if this replacement must not be published, because a newer file may have arrived under its name. Policy '
    'asks before the claim, and the publish fence asks again while the job holds the name.';
GRANT EXECUTE ON FUNCTION replacement_is_superseded TO PUBLIC;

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
        -- This also discards the members of a set that was not approved.
        NEW.builds_anew := true;
        of_set := NULL;
    END IF;
    SELECT * INTO kept FROM file_for_replacement(NEW.tenant_id, NEW.delivery_key) WHERE NOT NEW.builds_anew;
    IF (
        SELECT released_by FROM turns WHERE original_job_id = coalesce(of_set, NEW.replaces_job_id) FOR SHARE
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
    -- An approval covers one arrival.
    IF arrival_of_delivery(NEW.tenant_id, NEW.delivery_key) <> 'never' THEN
        SELECT NULL, NULL, NULL, false, NULL
        INTO kept.token_issued_by, kept.approved_by, kept.approved_at, kept.approved_by_second_person,
             kept.waits_because;
    END IF;
    IF kept.job_id IS NOT NULL THEN
        NEW.built_by := (SELECT built_by FROM export_jobs WHERE id = kept.job_id);
        SELECT NEW.id, true INTO kept.job_id, kept.is_fixed;
        INSERT INTO kept_files SELECT kept.*;
    END IF;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION guard_replacement IS
    'Skips a replacement whose turn was released, whose content is gone or whose set has ended. Any other gets the '
    'kept file, if there is one.';

CREATE TRIGGER guard_replacement BEFORE INSERT ON export_jobs
    FOR EACH ROW WHEN (NEW.replaces_job_id IS NOT NULL) EXECUTE FUNCTION guard_replacement();
