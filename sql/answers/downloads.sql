-- Downloads from a partner's answer folder. A listed file is either stored or reported.
--
-- Some servers remove a file once it has been read. So its name is recorded in `answer_downloads` before the download,
-- and that record ends when the file is stored. The record also keeps other destinations from downloading the file.
--
-- In the parameters, `recipients` are the destinations that read the file, beginning with the one whose round (one poll
-- for answers) downloads it. `names` has the file's name for each, because their directories may differ.

CREATE FUNCTION is_downloading(download answer_downloads) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM answer_folders
        WHERE destination_id = download.downloader_id AND token = download.token AND expires_at > clock_timestamp()
    );
END $$;
COMMENT ON FUNCTION is_downloading IS 'True while the round that has begun a download is running.';

CREATE FUNCTION begin_download(
    round_token uuid, recipients uuid[], names text[], size bigint, modified bigint, seen_at timestamptz
) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    earlier answer_downloads;
BEGIN
    PERFORM lock_answer_file(recipients[1], names[1]);
    SELECT * INTO earlier FROM answer_downloads WHERE destination_id = recipients[1] AND name = names[1];
    IF EXISTS (
        SELECT FROM answers
        WHERE (destination_id, name, listed_bytes, listed_modified) = (recipients[1], names[1], size, modified)
          AND upload_id IS NOT NULL
    ) THEN
        RETURN 'Stored';
    ELSIF earlier.token <> round_token AND is_downloading(earlier) THEN
        RETURN 'Busy';
    END IF;
    INSERT INTO answer_downloads (destination_id, name, listed_bytes, listed_modified, listed_at, downloader_id, token)
    SELECT recipient, name, size, modified, seen_at, recipients[1], round_token
    FROM unnest(recipients, names) AS copy (recipient, name)
    ON CONFLICT (destination_id, name) DO UPDATE
    SET (listed_bytes, listed_modified, downloader_id, token) = (size, modified, recipients[1], round_token);
    RETURN 'Begun';
END $$;
COMMENT ON FUNCTION begin_download IS
    'Records that a round is about to download a file, and returns Begun. Returns Stored if another round has stored '
    'the file since it was listed, and Busy if another is downloading it.';
GRANT EXECUTE ON FUNCTION begin_download TO waybill_worker;

CREATE FUNCTION end_download(recipients uuid[], names text[]) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM lock_answer_file(recipients[1], names[1]);
    DELETE FROM answer_downloads
    USING unnest(recipients, names) AS copy (recipient, own_name)
    WHERE destination_id = recipient AND name = own_name;
END $$;
COMMENT ON FUNCTION end_download IS 'Removes the record of a download that cannot have lost its file.';
GRANT EXECUTE ON FUNCTION end_download TO waybill_worker;

CREATE FUNCTION add_answer(
    recipients uuid[], names text[], size bigint, modified bigint, seen_at timestamptz, upload uuid,
    has_vanished boolean
) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM end_download(recipients, names);
    INSERT INTO answers AS known (
        id, tenant_id, destination_id, name, listed_bytes, listed_modified, listed_at, upload_id, bytes, sha256,
        is_hidden, vanished_when_read
    )
    SELECT gen_random_uuid(), tenant, recipient, copy.name, size, modified,
           -- The placeholder of a lost refusal keeps its time, and a file that the partner wrote earlier is dated just
           -- before it. Otherwise an older acceptance would seem to come later, and to contradict the refusal.
           least(
               seen_at,
               (
                   SELECT min(listed_at) - interval '1 microsecond'
                   FROM answers AS lost
                   WHERE destination_id = recipient
                     AND needs_person
                     AND outcome = 'unreadable'
                     AND lost.rules IS NULL
                     AND added_by IS NULL
                     AND modified BETWEEN 0 AND listed_modified - 1
               )
           ),
           content.id, content.bytes, content.sha256, count(*) OVER (PARTITION BY tenant) < count(*) OVER (),
           has_vanished AND row_number() OVER (PARTITION BY tenant ORDER BY recipient) = 1
    FROM unnest(recipients, names) AS copy (recipient, name)
    CROSS JOIN LATERAL (SELECT tenant_id AS tenant FROM destinations WHERE id = recipient OFFSET 0) AS destination
    LEFT JOIN uploads AS content ON content.id = upload
    ON CONFLICT (destination_id, name, listed_bytes, listed_modified) DO UPDATE
    SET (upload_id, bytes, sha256, read_at, outcome, reading)
        = (excluded.upload_id, excluded.bytes, excluded.sha256, NULL, NULL, NULL)
    -- A file of another kind has no content only if it predates that destination's first delivery.
    WHERE known.upload_id IS NULL AND known.outcome IS DISTINCT FROM 'other_kind';
END $$;
COMMENT ON FUNCTION add_answer IS
    'Records a fetched file as an answer for each recipient that lacks it, and ends its download. `upload` is null if '
    'the file was too large to fetch. `has_vanished` says that the server removed the file when it was read.';
GRANT EXECUTE ON FUNCTION add_answer TO waybill_worker;

CREATE FUNCTION unfinished_downloads(destination uuid) RETURNS TABLE (file_name text, round_token uuid)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT name, token
    FROM answer_downloads AS download
    WHERE destination_id = destination AND NOT is_downloading(download)
$$;
COMMENT ON FUNCTION unfinished_downloads IS
    'Returns the files that an earlier round began to download and did not store, each with that round''s token.';
GRANT EXECUTE ON FUNCTION unfinished_downloads TO waybill_worker;

CREATE FUNCTION report_lost_download(destination uuid, file_name text, round_token uuid, why text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    lost answers;
BEGIN
    PERFORM lock_answer_file(destination, file_name);
    WITH download AS (
        DELETE FROM answer_downloads
        WHERE (destination_id, name, token) = (destination, file_name, round_token)
        RETURNING *
    )
    INSERT INTO answers (
        id, tenant_id, destination_id, name, listed_bytes, listed_modified, listed_at, read_at, outcome, problem
    )
    SELECT gen_random_uuid(), (SELECT tenant_id FROM destinations WHERE id = destination), destination, name,
           listed_bytes, listed_modified, listed_at, clock_timestamp(), 'unreadable', why
    FROM download
    ON CONFLICT DO NOTHING
    RETURNING * INTO lost;
    IF FOUND THEN
        PERFORM refresh_answer_status(lost.id), announce_answer(lost.id);
    END IF;
END $$;
COMMENT ON FUNCTION report_lost_download IS
    'Records a file that vanished after its download began as an unreadable answer, which needs attention. Does '
    'nothing unless the round with `round_token` was the last to download it.';
GRANT EXECUTE ON FUNCTION report_lost_download TO waybill_worker;
