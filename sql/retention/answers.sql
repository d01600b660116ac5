-- Decides how long the content of a partner's answer is kept, and removes the text that was copied from it at the same
-- time. The content is stored in `uploads`, which files.sql cleans up.

CREATE FUNCTION answer_is_needed(upload uuid) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM answers AS answer
        JOIN destinations ON destinations.id = destination_id
        WHERE upload IN (upload_id, text_upload_id)
          AND (
              needs_person
              OR read_at IS NULL
              -- The retention time counts from when the answer was found in the partner's folder.
              OR listed_at + make_interval(
                  secs => coalesce(
                      (
                          -- Use the present setting of the reader that read the answer, or else the longest of any
                          -- reader. Without readers, use the setting stored with the answer.
                          SELECT reader_settings ->> 'keep_seconds'
                          FROM answer_readers_in(destinations.rules) AS reader_settings
                          ORDER BY (outcome = 'read' AND reader_key(reader_settings) = reader_key(answer.rules))
                                       IS TRUE DESC,
                                   reader_settings -> 'keep_seconds' DESC LIMIT 1
                      ),
                      answer.rules ->> 'keep_seconds'
                  )::float8
              ) > clock_timestamp()
              OR EXISTS (SELECT FROM answer_parts WHERE answer_id = answer.id AND has_open_refusals(job_id))
          )
    );
END $$;
COMMENT ON FUNCTION answer_is_needed IS
    'True if this upload is the content or the text of an answer that must be kept, because it is unread, needs '
    'attention, is within its retention time, or is about a job with unresolved refusals.';

CREATE FUNCTION erase_answer_text() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    copies uuid[] := ARRAY(SELECT id FROM answers WHERE upload_id = NEW.id);
    parts bigint[] := ARRAY(SELECT id FROM answer_parts WHERE answer_id = ANY (copies));
BEGIN
    UPDATE answer_parts SET file_reason = NULL WHERE id = ANY (parts);
    UPDATE answer_rows
    SET words = NULL, reason = NULL, row_key = NULL
    WHERE part_id = ANY (parts) AND num_nonnulls(words, reason) > 0;
    UPDATE answer_notices SET reason = NULL WHERE part_id = ANY (parts);
    DELETE FROM manual_matches WHERE answer_id = ANY (copies);
    UPDATE answer_differences SET words = NULL WHERE answer_id = ANY (copies);
    RETURN NULL;
END $$;
COMMENT ON FUNCTION erase_answer_text IS
    'When an answer''s content is removed, also removes the row identifiers and reasons that were copied from it. The '
    'results, such as accepted or refused, are kept.';

CREATE TRIGGER erase_answer_words AFTER UPDATE OF removed_at ON uploads FOR EACH ROW
    WHEN (OLD.removed_at IS NULL AND NEW.removed_at IS NOT NULL) EXECUTE FUNCTION erase_answer_text();
