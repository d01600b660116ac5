-- Completes a set of files after some of its members were restored. Different hosts may have sent the members, and one
-- of their journals may be lost, but the publish of one file also proves something about the others.

CREATE FUNCTION restore_rest_of_set(of_set uuid) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    delivered export_jobs;
BEGIN
    -- One approval covers all files.
    UPDATE kept_files AS kept
    SET (approved_by, approved_at, approved_by_second_person, token_issued_by)
        = (approved.approved_by, approved.approved_at, approved.approved_by_second_person, approved.token_issued_by)
    FROM (
        SELECT one.*
        FROM export_jobs AS member
        JOIN kept_files AS one ON job_id = id
        WHERE (member_of = of_set OR id = of_set) AND replaces_job_id IS NULL AND approved_by IS NOT NULL
        ORDER BY approved_at LIMIT 1
    ) AS approved
    WHERE kept.approved_by IS NULL
      AND kept.job_id = ANY (ARRAY(SELECT id FROM members_of(of_set)));
    -- A file of a set is sent only after all files before it are delivered, so a restored publish proves that they
    -- were. `place` is a file's position in the set.
    FOR delivered IN
        WITH file AS (SELECT * FROM jobs_of_set(of_set))
        UPDATE export_jobs
        SET status = 'Completed', delivery_forgotten = true, lease_expires_at = NULL, failure_reason = NULL
        WHERE status IN ('Queued', 'Running', 'Delivering', 'Failed')
          AND id = ANY (ARRAY(
              SELECT (job).id
              FROM file
              WHERE place < (
                  SELECT max(place)
                  FROM file
                  JOIN journal_lines ON attempt_id = (job).attempt_id
                  WHERE is_returned AND fenced_at > last_acceptance()
              )
          ))
        RETURNING *
    LOOP
        -- The triggers on jobs are disabled during a recovery, so the event is written and the ledger updated here.
        PERFORM announce_state(delivered);
        -- The argument false (may_owe_again) keeps the batch open, so that none of its rows becomes owed again yet.
        PERFORM review_row_batch(batch_id, false) FROM rows_in_file_of(delivered);
    END LOOP;
END $$;
COMMENT ON FUNCTION restore_rest_of_set IS
    'Copies a restored approval to all files of a set, and records the files that come before a restored file as '
    'delivered.';
