-- An answer's content is kept for as long as it may be needed.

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
              OR listed_at + make_interval(
                  secs => coalesce(
                      (
                          SELECT own ->> 'keep_seconds'
                          FROM answer_readers_in(destinations.rules) AS own
                          ORDER BY (outcome = 'read' AND reader_key(own) = reader_key(answer.rules)) IS TRUE DESC,
                                   own -> 'keep_seconds' DESC LIMIT 1
                      ),
                      answer.rules ->> 'keep_seconds'
                  )::float8
              ) > clock_timestamp()
              OR EXISTS (SELECT FROM answer_parts WHERE answer_id = answer.id AND has_open_refusals(job_id))
          )
    );
END $$;
COMMENT ON FUNCTION answer_is_needed IS
    'True if this is the content or the text of an answer that is within its time, or that still needs a person.';

-- A plan that was made while the tables were small would read one of them again for each answer.
CREATE FUNCTION erase_answer_text() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    parts bigint[] := ARRAY(
        SELECT part.id FROM answers JOIN answer_parts AS part ON part.answer_id = answers.id WHERE upload_id = NEW.id
    );
BEGIN
    UPDATE answer_parts SET file_reason = NULL WHERE id = ANY (parts);
    UPDATE answer_rows
    SET words = NULL, reason = NULL, row_key = NULL
    WHERE part_id = ANY (parts) AND num_nonnulls(words, reason) > 0;
    UPDATE answer_notices SET reason = NULL WHERE part_id = ANY (parts);
    DELETE FROM manual_matches WHERE answer_id = (SELECT id FROM answers WHERE upload_id = NEW.id);
    UPDATE answer_differences SET words = NULL WHERE answer_id = (SELECT id FROM answers WHERE upload_id = NEW.id);
    RETURN NULL;
END $$;
COMMENT ON FUNCTION erase_answer_text IS
    'Removes the rows'' keys and the reasons together with an answer''s content. The results stay.';

CREATE TRIGGER erase_answer_words AFTER UPDATE OF removed_at ON uploads FOR EACH ROW
    WHEN (OLD.removed_at IS NULL AND NEW.removed_at IS NOT NULL) EXECUTE FUNCTION erase_answer_text();
