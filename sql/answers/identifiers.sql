-- Indexes the identifiers by which a partner's answer can refer to a job's file: the delivery key, the file name, its
-- stem (the name without extensions), the serial number, and the builder's reference.
--
-- They are written to `quotes` at cutoff 2 (the authorization to send), so they exist before the file is sent and
-- before any answer to it can arrive.

CREATE FUNCTION expects_answers(destination destinations) RETURNS boolean
LANGUAGE sql IMMUTABLE
RETURN (destination).rules ? 'answers'
    OR coalesce(jsonb_typeof((destination).contract -> 'acknowledgment') = 'object', false);
COMMENT ON FUNCTION expects_answers IS 'True if the destination expects answers or acknowledgments from its partner.';
GRANT EXECUTE ON FUNCTION expects_answers TO PUBLIC;

CREATE FUNCTION reference_of(job export_jobs) RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT reference
        FROM public.file_references
        WHERE destination_id = job.destination_id
          AND sha256 = coalesce(
              job.expected_file_sha256,
              (SELECT sha256 FROM public.kept_files JOIN public.uploads ON uploads.id = upload_id WHERE job_id = job.id)
          )
    );
END $$;
COMMENT ON FUNCTION reference_of IS
    'Returns the reference that the builder reported for a job''s file, such as a message id. For a kept file, it is '
    'known before the file is sent.';
GRANT EXECUTE ON FUNCTION reference_of TO PUBLIC;

CREATE FUNCTION index_job_identifiers(job export_jobs) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    file_name text := regexp_replace(job.expected_file_name, '^.*/', '');
BEGIN
    -- Members of a set and replacements have the serial number of their set or original, unless their kept file has
    -- one.
    INSERT INTO public.quotes (job_id, kind, quote, destination_id, authorized_at)
    SELECT job.id, kind, quote, job.destination_id, job.delivery_authorized_at
    FROM (
        VALUES (
            'key',
            (
                SELECT coalesce(partner_key, delivery_key)
                FROM public.deliveries
                WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key
            )
        ),
               ('name', job.expected_file_name), ('name', file_name),
               ('stem', regexp_replace(file_name, '\.[^.]*$', '')),
               -- An encrypted or compressed file has several extensions.
               ('stem', regexp_replace(file_name, '(\.[A-Za-z][A-Za-z0-9]{0,4})+$', '')),
               (
                   'serial',
                   coalesce(
                       (SELECT serial FROM public.kept_files WHERE job_id = job.id),
                       (
                           SELECT serial
                           FROM public.order_positions
                           WHERE original_job_id = coalesce(job.member_of, job.replaces_job_id, job.id)
                       )
                   )::text
               ),
               (
                   'reference',
                   (
                       SELECT reference
                       FROM public.file_references
                       WHERE destination_id = job.destination_id AND sha256 = job.expected_file_sha256
                   )
               )
    ) AS candidate (kind, quote)
    WHERE quote <> ''
    ON CONFLICT DO NOTHING;
END $$;
COMMENT ON FUNCTION index_job_identifiers IS
    'Stores the identifiers of a job that has passed cutoff 2 in `quotes`. It is safe to repeat.';

CREATE FUNCTION serial_was_reused(of_job uuid) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- The file was sent with a serial number, but its position in the delivery order has none any more.
    RETURN EXISTS (SELECT FROM quotes WHERE job_id = of_job AND kind = 'serial')
        AND EXISTS (
            SELECT FROM order_positions
            WHERE original_job_id = (SELECT coalesce(member_of, replaces_job_id, id) FROM export_jobs WHERE id = of_job)
              AND serial IS NULL
        );
END $$;
COMMENT ON FUNCTION serial_was_reused IS
    'True if a person has freed the serial number of this refused file for a later file. An answer that quotes the '
    'number is then taken to mean the later file.';
GRANT EXECUTE ON FUNCTION serial_was_reused TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE FUNCTION index_earlier_identifiers(destination uuid) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM public.index_job_identifiers(job)
    FROM (
        SELECT job FROM public.export_jobs AS job WHERE destination_id = destination ORDER BY created_at DESC LIMIT 1000
    ) AS latest
    WHERE (job).delivery_authorized_at IS NOT NULL;
END $$;
COMMENT ON FUNCTION index_earlier_identifiers IS
    'Stores the identifiers of those of a destination''s latest 1,000 jobs that have passed cutoff 2, because answers '
    'to them may still arrive.';

CREATE FUNCTION index_identifiers_at_cutoff(changed export_jobs) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM index_job_identifiers(changed)
    FROM destinations
    WHERE id = changed.destination_id AND expects_answers(destinations);
END $$;
COMMENT ON FUNCTION index_identifiers_at_cutoff IS
    'Stores a job''s identifiers at cutoff 2, if its destination expects answers or acknowledgments.';

CREATE FUNCTION index_identifiers_for_new_reader() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF expects_answers(NEW) AND NOT expects_answers(OLD) THEN
        PERFORM index_earlier_identifiers(NEW.id);
    END IF;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION index_identifiers_for_new_reader IS
    'When a destination begins to expect answers or acknowledgments, stores the identifiers of its earlier jobs, so '
    'that answers can be matched to them too.';

CREATE TRIGGER quote_earlier_jobs AFTER UPDATE OF rules, contract ON destinations
FOR EACH ROW
EXECUTE FUNCTION index_identifiers_for_new_reader();

CREATE FUNCTION delivery_with_identifier(destination uuid, identifiers text[], key_digests uuid[]) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN (
        SELECT delivery_key
        FROM export_jobs
        WHERE destination_id = destination
          AND id = coalesce(
              (
                  SELECT job_id
                  FROM quotes
                  WHERE destination_id = destination AND quote = ANY (identifiers)
                  ORDER BY authorized_at DESC LIMIT 1
              ),
              (SELECT jobs[cardinality(jobs)] FROM jobs_with_rows(key_digests, 'infinity') LIMIT 1)
          )
    );
END $$;
COMMENT ON FUNCTION delivery_with_identifier IS
    'Returns the key of a delivery that has one of `identifiers`, or else of one whose file had a row with one of '
    '`key_digests` (hashes of row keys). Null if there is none. The host uses it to notice that a file which no reader '
    'recognizes is about one of our deliveries.';
GRANT EXECUTE ON FUNCTION delivery_with_identifier TO waybill_worker;
