-- Reservations of file names on the partner's server. A final name belongs to one delivery at a time, and passes to
-- another only if the contracts say that names are reused.

CREATE FUNCTION name_spaces_overlap(one text, other text) RETURNS boolean LANGUAGE sql IMMUTABLE
    RETURN one = other OR one = split_part(other, '@', -1) OR other = split_part(one, '@', -1);
COMMENT ON FUNCTION name_spaces_overlap IS
    'True if the same path at these two endpoints may be the same file. An endpoint is user@server, or the server '
    'alone if all its accounts see the same files.';
GRANT EXECUTE ON FUNCTION name_spaces_overlap TO PUBLIC;

CREATE FUNCTION name_digest(directory text, folded_name text) RETURNS text LANGUAGE sql STABLE
    RETURN '/' || encode(sha256(convert_to(directory || '/' || folded_name, 'UTF8')), 'hex');
COMMENT ON FUNCTION name_digest IS
    'Returns the digest that replaces the file name of a purged piece in final_names, where it is stored with an empty '
    'directory. It begins with a slash, so it cannot equal the last part of a real name.';
GRANT EXECUTE ON FUNCTION name_digest TO PUBLIC;

CREATE FUNCTION name_is_busy(reserved final_names) RETURNS boolean LANGUAGE sql STABLE
    RETURN EXISTS (SELECT FROM export_jobs AS holder
                   WHERE holder.tenant_id = reserved.tenant_id AND holder.delivery_key = reserved.delivery_key
                     AND holder.status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown'));
COMMENT ON FUNCTION name_is_busy IS
    'True while the delivery that holds this name has a job that is queued, in progress or has an unknown outcome.';
GRANT EXECUTE ON FUNCTION name_is_busy TO PUBLIC;

CREATE FUNCTION name_is_reusable(reserved final_names) RETURNS boolean LANGUAGE sql STABLE
    RETURN EXISTS (SELECT FROM export_jobs AS holder
                   JOIN destinations AS destination ON destination.id = holder.destination_id
                   WHERE holder.id = reserved.job_id AND destination.contract @> '{"names_reused": true}');
COMMENT ON FUNCTION name_is_reusable IS
    'True if the contract of the delivery that holds this name lets another delivery use the name afterwards.';
GRANT EXECUTE ON FUNCTION name_is_reusable TO PUBLIC;

CREATE FUNCTION guard_final_names() RETURNS trigger
LANGUAGE plpgsql AS $$
BEGIN
    -- A purge replaces a name with its digest, which does not change who holds it.
    IF NEW.folded_name = public.name_digest(OLD.directory, OLD.folded_name) THEN
        RETURN NEW;
    END IF;
    -- The same file can have a row under each of two overlapping endpoints, so a row lock would not serialize writers.
    PERFORM pg_advisory_xact_lock(hashtext(NEW.directory), hashtext(NEW.folded_name));
    IF EXISTS (
        SELECT FROM public.final_names AS reserved
        -- The name may be stored as it is, or as the digest that a purge has left.
        WHERE (reserved.directory, reserved.folded_name) IN (
                  (NEW.directory, NEW.folded_name), ('', public.name_digest(NEW.directory, NEW.folded_name))
              )
          AND public.name_spaces_overlap(reserved.endpoint, NEW.endpoint)
          AND (reserved.tenant_id, reserved.delivery_key) <> (NEW.tenant_id, NEW.delivery_key)
          AND (
              public.name_is_busy(reserved)
              OR NOT (
                  (NEW.reused AND public.name_is_reusable(reserved))
                  -- A resend, which sends a delivered file again, takes the name of the delivery that it repeats.
                  OR (SELECT coalesce(resends, replaces_job_id, id) FROM public.export_jobs WHERE id = NEW.job_id)
                      = (SELECT coalesce(resends, replaces_job_id, id)
                         FROM public.export_jobs WHERE id = reserved.job_id)
              )
          )
    ) THEN
        RAISE EXCEPTION 'the final name is held by another delivery' USING ERRCODE = 'WB006';
    END IF;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION guard_final_names IS
    'Refuses to reserve a name that another delivery holds. The name passes on only if every job of its holder is '
    'settled, and either both contracts say that names are reused, or the new job is a resend of the same delivery.';

CREATE TRIGGER guard_update BEFORE UPDATE ON final_names FOR EACH ROW EXECUTE FUNCTION guard_final_names();

CREATE TRIGGER guard_insert BEFORE INSERT ON final_names FOR EACH ROW EXECUTE FUNCTION guard_final_names();

CREATE FUNCTION record_final_name_use() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO public.final_name_uses (job_id, endpoint, directory, folded_name, sha256)
    SELECT id, NEW.endpoint, NEW.directory, NEW.folded_name, expected_file_sha256
    FROM public.export_jobs
    WHERE id = NEW.job_id
    ON CONFLICT (job_id) DO NOTHING;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION record_final_name_use IS
    'Copies each reservation of a name into final_name_uses, because final_names keeps only the latest.';

CREATE TRIGGER record_use AFTER INSERT OR UPDATE ON final_names FOR EACH ROW EXECUTE FUNCTION record_final_name_use();

CREATE FUNCTION blocking_file(job export_jobs)
    RETURNS TABLE (name text, bytes bigint, sha256 bytea, seen_at timestamptz, adopted_by text, overtaken boolean)
    LANGUAGE sql STABLE AS $$
    SELECT seen.*,
           (
               SELECT adopted.adopted_by
               FROM public.adopted_files AS adopted
               WHERE adopted.destination_id = job.destination_id
                 AND adopted.recorded_at > seen.seen_at
                 AND (adopted.name, adopted.bytes, adopted.sha256)
                     IS NOT DISTINCT FROM (seen.name, seen.bytes, seen.sha256)
               ORDER BY adopted.id LIMIT 1
           ),
           EXISTS (
               SELECT FROM public.export_jobs AS later
               WHERE later.destination_id = job.destination_id
                 AND later.created_at > job.created_at
                 AND later.status = 'Completed'
                 AND later.expected_file_name = seen.name
                 AND later.delivery_authorized_at > seen.seen_at
           )
    FROM (
        -- The key `look` of an event has what the attempt saw on the server, and `at` is the name that it checked.
        SELECT detail #>> '{look,at}' AS name, (detail #>> '{look,bytes}')::bigint AS bytes,
               decode(detail #>> '{look,sha256}', 'hex') AS sha256, recorded_at AS seen_at
        FROM public.export_attempt_events
        WHERE job.failure_reason = 'FinalNameOccupied'
          AND job_id = job.id
          AND attempt_id = job.attempt_id
          AND detail #>> '{look,kind}' IN ('file', 'unknown')
          AND detail #>> '{look,bytes}' IS NOT NULL
        ORDER BY id LIMIT 1
    ) AS seen
    WHERE EXISTS (
        SELECT FROM public.destinations WHERE id = job.destination_id AND contract @> '{"names_reused": true}'
    )
$$;
COMMENT ON FUNCTION blocking_file IS
    'For a destination that reuses names, returns the file that occupied the name and made this job fail as '
    'FinalNameOccupied. adopted_by is the person who has since declared that Waybill may replace that file. overtaken '
    'is true if a later job has been delivered under that name.';
GRANT EXECUTE ON FUNCTION blocking_file TO PUBLIC;
