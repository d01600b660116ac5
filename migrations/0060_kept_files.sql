-- Built files that are kept, their approval, resends, and sets of files.
--
-- The content of a kept file is an upload. A set is a job that has built several files. It sends the last one itself, and each
-- earlier one is an ordinary job, a member. The set's own job is therefore Completed only when the partner has all files.

ALTER TABLE export_jobs
    ADD COLUMN member_of uuid REFERENCES export_jobs (id),
    ADD COLUMN resends uuid REFERENCES export_jobs (id),
    ADD COLUMN builds_anew boolean NOT NULL DEFAULT false;
COMMENT ON COLUMN export_jobs.member_of IS 'The original job of the set of which this job sends one file. No login can write it.';
COMMENT ON COLUMN export_jobs.resends IS 'The original job of the delivery whose file this job sends once more. No login can write it.';
COMMENT ON COLUMN export_jobs.builds_anew IS 'On a replacement: its creator asked for a new build in place of the kept file.';
CREATE INDEX ix_export_jobs_members ON export_jobs (member_of) WHERE member_of IS NOT NULL;
CREATE INDEX ix_export_jobs_resends ON export_jobs (resends) WHERE resends IS NOT NULL;
GRANT INSERT (builds_anew) ON export_jobs TO waybill_api;

ALTER TABLE deliveries
    ADD COLUMN partner_key text,
    ADD COLUMN position_in_set integer,
    ADD COLUMN resend_reason text,
    DROP CONSTRAINT ck_deliveries_key,
    ADD CONSTRAINT ck_deliveries_key CHECK (delivery_key <> '' AND octet_length(coalesce(partner_key, delivery_key)) <= 200) NOT VALID;
COMMENT ON COLUMN deliveries.partner_key IS 'For a member or a resend: the key that the partner knows, which stands in names and acknowledgments.';
COMMENT ON COLUMN deliveries.position_in_set IS 'For a member: its place in the order in which the files of its set leave, from 1.';
COMMENT ON COLUMN deliveries.resend_reason IS 'For a resend: why, in the words of its creator.';

CREATE TABLE kept_files (
    job_id uuid PRIMARY KEY REFERENCES export_jobs (id),
    upload_id uuid NOT NULL REFERENCES uploads (id),
    clear_upload_id uuid REFERENCES uploads (id),
    name text NOT NULL,
    member text,
    part integer,
    row_count bigint,
    serial bigint,
    is_encrypted boolean NOT NULL,
    is_fixed boolean NOT NULL,
    keep interval NOT NULL,
    built_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    waits_because text,
    needs_second_person boolean NOT NULL,
    approved_by text,
    approved_at timestamptz,
    approved_by_second_person boolean NOT NULL DEFAULT false,
    CONSTRAINT ck_kept_files_fixed CHECK (is_fixed OR (waits_because IS NULL AND NOT needs_second_person)),
    CONSTRAINT ck_kept_files_approved CHECK ((approved_by IS NULL) = (approved_at IS NULL) AND (approved_by IS NOT NULL OR NOT approved_by_second_person))
);
COMMENT ON TABLE kept_files IS 'The file that a job has built or sends again. The row outlives the content.';
COMMENT ON COLUMN kept_files.job_id IS 'The job.';
COMMENT ON COLUMN kept_files.upload_id IS 'The bytes as they leave. Replacements and resends share them.';
COMMENT ON COLUMN kept_files.clear_upload_id IS 'The content before the host encrypted it, only under keep_clear_text.';
COMMENT ON COLUMN kept_files.name IS 'The final name.';
COMMENT ON COLUMN kept_files.member IS 'In a set: the name of the file as partner.toml writes it.';
COMMENT ON COLUMN kept_files.part IS 'In a set: the number of this part of a member that is split, from 1.';
COMMENT ON COLUMN kept_files.row_count IS 'The rows that the builder counted. Null for a finished file and for a list of files.';
COMMENT ON COLUMN kept_files.serial IS 'The serial number with which it was built.';
COMMENT ON COLUMN kept_files.is_encrypted IS 'The bytes that leave are encrypted.';
COMMENT ON COLUMN kept_files.is_fixed IS 'The job sends exactly this file. Otherwise each of its attempts builds a new one.';
COMMENT ON COLUMN kept_files.keep IS 'How long the file is kept after it was sent.';
COMMENT ON COLUMN kept_files.built_at IS 'When it was built.';
COMMENT ON COLUMN kept_files.waits_because IS 'Why a person must approve it: it is small, or has the content of another delivery.';
COMMENT ON COLUMN kept_files.needs_second_person IS 'It was built under approval = true.';
COMMENT ON COLUMN kept_files.approved_by IS 'Who approved it. The audit has the reason.';
COMMENT ON COLUMN kept_files.approved_at IS 'When it was approved.';
COMMENT ON COLUMN kept_files.approved_by_second_person IS 'That person was signed in or had a token, and has neither created nor edited the job.';
CREATE INDEX ix_kept_files_upload ON kept_files (upload_id);
CREATE INDEX ix_kept_files_clear_upload ON kept_files (clear_upload_id) WHERE clear_upload_id IS NOT NULL;

CREATE TABLE content_digests (
    job_id uuid PRIMARY KEY REFERENCES export_jobs (id),
    destination_id uuid NOT NULL,
    digest bytea NOT NULL,
    noted_at timestamptz NOT NULL DEFAULT clock_timestamp()
);
COMMENT ON TABLE content_digests IS 'What the builder of each job was given, where same_content is set.';
COMMENT ON COLUMN content_digests.job_id IS 'The job.';
COMMENT ON COLUMN content_digests.destination_id IS 'Its destination.';
COMMENT ON COLUMN content_digests.digest IS 'A digest of the rows and of the uploaded file.';
COMMENT ON COLUMN content_digests.noted_at IS 'When the job first had this content.';
CREATE INDEX ix_content_digests_digest ON content_digests (destination_id, digest);

GRANT SELECT ON kept_files TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;
GRANT INSERT (id, in_bucket, review_at), UPDATE (chunks, bytes, sha256, review_at) ON uploads TO waybill_worker;
GRANT INSERT (upload_id, number, content) ON upload_chunks TO waybill_worker;
GRANT SELECT ON upload_chunks TO waybill_api;
COMMENT ON TABLE upload_chunks IS 'The content of uploads and kept files. Only workers and the API can read it.';

-- A cancellation of a set whose first file has left is too late, although the set's own job has not been authorized yet.
ALTER TABLE cancellation_requests DROP CONSTRAINT ck_cancellation_requests_outcome,
    ADD CONSTRAINT ck_cancellation_requests_outcome CHECK (CASE outcome
        WHEN 'CanceledWhileQueued' THEN found_status = 'Queued'
        WHEN 'StopRequested' THEN found_status = 'Running'
        WHEN 'StopAlreadyRequested' THEN found_status = 'Running'
        WHEN 'AlreadyCanceled' THEN found_status = 'Canceled'
        WHEN 'AlreadyEnded' THEN found_status IN ('Rejected', 'Stopped', 'Failed')
        WHEN 'TooLate' THEN found_status IN ('Queued', 'Running', 'Delivering', 'Completed', 'OutcomeUnknown')
        ELSE false END) NOT VALID;

DROP TRIGGER IF EXISTS guard_insert ON export_jobs;

CREATE FUNCTION set_of(job export_jobs) RETURNS uuid LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN coalesce(job.member_of, (SELECT member_of FROM public.export_jobs WHERE member_of = coalesce(job.replaces_job_id, job.id) LIMIT 1));
END $$;

CREATE FUNCTION jobs_of_set(of_set uuid) RETURNS TABLE (place integer, job export_jobs) LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    SELECT (row_number() OVER (ORDER BY (SELECT position_in_set FROM public.deliveries
                                         WHERE tenant_id = original.tenant_id AND delivery_key = original.delivery_key) NULLS LAST))::integer,
           (SELECT one FROM public.export_jobs AS one WHERE tenant_id = original.tenant_id AND delivery_key = original.delivery_key
            ORDER BY status = 'Completed' DESC, status = 'OutcomeUnknown' DESC, created_at DESC LIMIT 1)
    FROM (SELECT tenant_id, delivery_key FROM public.export_jobs WHERE member_of = of_set AND replaces_job_id IS NULL
          UNION ALL
          SELECT tenant_id, delivery_key FROM public.export_jobs WHERE id = of_set) AS original
    ORDER BY 1;
END $$;

CREATE FUNCTION set_has_ended(of_set uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (SELECT FROM public.jobs_of_set(of_set)
                   WHERE (job).status IN ('Canceled', 'Rejected', 'Stopped') OR (job).stop_request_id IS NOT NULL);
END $$;

CREATE FUNCTION set_given_up_by(of_set uuid) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_set);
BEGIN
    RETURN (SELECT person FROM (
                SELECT requested_by, recorded_at
                FROM export_jobs AS one JOIN cancellation_requests AS request ON request.tenant_id = one.tenant_id AND request.job_id = one.id
                WHERE one.tenant_id = own.tenant_id AND one.delivery_key = own.delivery_key
                UNION ALL
                SELECT dismissed_by, closed_at FROM problems
                WHERE tenant_id = own.tenant_id AND delivery_key = own.delivery_key AND closed_as = 'dismissed' AND state = 'failed'
            ) AS said (person, at)
            -- A person's replacement afterwards is the later word.
            WHERE NOT EXISTS (SELECT FROM jobs_of_set(of_set)
                              WHERE (job).replaces_job_id IS NOT NULL AND (job).standing_order_id IS NULL AND (job).created_at > said.at)
            ORDER BY at DESC LIMIT 1);
END $$;
REVOKE ALL ON FUNCTION set_given_up_by FROM PUBLIC;

-- The row of a replacement's file is written before the row of its job.
ALTER TABLE kept_files ALTER CONSTRAINT kept_files_job_id_fkey DEFERRABLE INITIALLY DEFERRED;

CREATE FUNCTION follows_resend(later export_jobs, earlier export_jobs) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN later.resends = earlier.resends AND later.delivery_key <> earlier.delivery_key AND later.created_at > earlier.created_at
       -- The last file of a set does not stand for all of them.
       AND (public.set_of(later) IS NOT NULL OR public.set_of(earlier) IS NULL OR earlier.member_of IS NOT NULL);
END $$;

-- Most files are text. With LZ4 they take about half the room and half the log. The other method, pglz, is too slow for this.
DO $$
BEGIN
    ALTER TABLE upload_chunks ALTER COLUMN content SET COMPRESSION lz4, ALTER COLUMN content SET STORAGE EXTENDED;
EXCEPTION WHEN feature_not_supported THEN
    RAISE NOTICE 'this PostgreSQL was built without LZ4, so stored files are not compressed';
END $$;
