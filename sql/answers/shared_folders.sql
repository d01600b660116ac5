-- Answer folders that several destinations read. A folder belongs to the partner's account, so a file in it may be
-- about any of them.
--
-- Each destination gets a copy of the file, which is a row of `answers`, and reads it with its own reader and keys.
-- No copy counts until every destination that a host serves has read its own. The file is then divided between them
-- (see dividing.sql). A copy only ever refers to the jobs of its own destination.
--
-- A destination's root, in its readers' rules, is its account and directory. It ends with a slash, so that root and
-- name together identify a file.

CREATE FUNCTION lock_answer_file(destination uuid, file_name text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    -- The seed 126 only sets this lock apart from other advisory locks.
    PERFORM pg_advisory_xact_lock(hashtextextended(concat(rules #>> '{answers,root}', file_name), 126))
    FROM destinations
    WHERE id = destination;
END $$;
COMMENT ON FUNCTION lock_answer_file IS
    'Lets one transaction at a time work on the copies of a file. It is taken before any of their rows is locked.';

CREATE FUNCTION neighbors_of(destination uuid)
RETURNS TABLE (neighbor uuid, tenant uuid, neighbor_rules jsonb, is_served boolean, expects_answers boolean)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET jit = off AS $$
DECLARE
    own_root text := (SELECT rules #>> '{answers,root}' FROM destinations WHERE id = destination);
BEGIN
    RETURN QUERY
    SELECT other.id, other.tenant_id, other.rules,
           EXISTS (SELECT FROM served_versions AS served WHERE destination_id = other.id AND is_still_served(served)),
           EXISTS (
               SELECT FROM answer_readers_in(other.rules) AS reader, quotes
               WHERE destination_id = other.id
                 AND kind = 'key'
                 AND authorized_at
                     > statement_timestamp() - make_interval(secs => (reader ->> 'period_seconds')::float8)
           )
    FROM destinations AS other, jsonb_extract_path_text(other.rules, 'answers', 'root') AS root
    WHERE own_root IS NOT NULL AND other.id <> destination AND (root ^@ own_root OR own_root ^@ root);
END $$;
COMMENT ON FUNCTION neighbors_of IS
    'Returns the other destinations whose answers may be in the same folders, with their rules. `is_served`: a host '
    'serves the destination. `expects_answers`: it has sent a file within a reader''s period.';
GRANT EXECUTE ON FUNCTION neighbors_of TO waybill_worker;

CREATE FUNCTION other_copies(of_answer uuid) RETURNS TABLE (copy answers, is_awaited boolean)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET jit = off AS $$
DECLARE
    own answers := (
        SELECT one FROM answers AS one WHERE id = (SELECT coalesce(rereads, id) FROM answers WHERE id = of_answer)
    );
    own_path text := (SELECT (rules #>> '{answers,root}') || own.name FROM destinations WHERE id = own.destination_id);
BEGIN
    RETURN QUERY
    SELECT found.one, is_served AND (found.one).read_at IS NULL AND (found.one).pending_end IS NULL
    FROM neighbors_of(own.destination_id), jsonb_extract_path_text(neighbor_rules, 'answers', 'root') AS root,
         LATERAL (
             SELECT one
             FROM answers AS one
             WHERE (destination_id, name, listed_bytes, listed_modified)
                 = (neighbor, substr(own_path, length(root) + 1), own.listed_bytes, own.listed_modified)
               AND sha256 = own.sha256
             OFFSET 0
         ) AS found
    WHERE own_path ^@ root;
END $$;
COMMENT ON FUNCTION other_copies IS
    'Returns the other destinations'' copies of an answer''s file. `is_awaited` is true for one that a host is yet '
    'to read.';
GRANT EXECUTE ON FUNCTION other_copies TO waybill_worker;

CREATE FUNCTION update_visibility(copies uuid[]) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    concerned uuid[] := ARRAY(
        SELECT DISTINCT tenant_id
        FROM answers
        WHERE id = ANY (copies) AND EXISTS (SELECT FROM answer_parts WHERE answer_id = answers.id OFFSET 0)
    );
BEGIN
    UPDATE answers
    SET is_hidden = NOT is_hidden
    WHERE id = ANY (copies)
      AND outcome IS NOT NULL
      AND is_hidden <> (concerned <> '{}' AND tenant_id <> ALL (concerned) AND outcome <> 'unreadable');
END $$;
COMMENT ON FUNCTION update_visibility IS
    'Hides the copies of a file from each tenant that has none of its parts, if another tenant has some. An unreadable '
    'copy is always shown, because it needs attention.';
