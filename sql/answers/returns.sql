-- Returned payments. A bank can return a payment weeks after it accepted the file. A return is stored as a refusal that
-- was found by a reader with `returns = true`, and is matched to a payment that has arrived.
--
-- A row is identified by the digest of its key or label. A label is valid only in one file.

CREATE FUNCTION was_paid_by_later_file(of_job uuid, key_digest uuid) RETURNS boolean
LANGUAGE plpgsql STABLE STRICT SET enable_seqscan = off AS $$
DECLARE
    own_batch bigint := (
        SELECT max(batch_id) FROM export_jobs AS job, rows_in_file_of(job) WHERE job.id = of_job
    );
BEGIN
    RETURN EXISTS (SELECT FROM verdict_of_row(of_job, key_digest) WHERE result = 'refused' AND NOT is_disputed)
       AND NOT is_refused_in(ARRAY(SELECT parts_with_returns(of_job)), key_digest)
       AND EXISTS (
           SELECT FROM entries_of_row(key_digest) AS entry,
                  LATERAL (SELECT batch FROM row_batches AS batch WHERE id = entry.batch_id OFFSET 0) AS later,
                  jobs_with_batch(later.batch) AS other
           WHERE entry.batch_id + 0 > own_batch
             AND entry.position <@ other.positions
             AND row_accepted_at((other.job).id, key_digest) IS NOT NULL
       );
END $$;
COMMENT ON FUNCTION was_paid_by_later_file IS
    'True if the partner''s refusal of a row in this job''s file stands, and they have accepted the row in a later '
    'file. A return of the row is then not about this job. False if the row was returned from this job, because a '
    'second return may repeat the first.';

CREATE FUNCTION payments_named(of_answer uuid, row_digests uuid[], extra_key_digests uuid[], file_identifiers text[])
RETURNS TABLE (
    number bigint, job uuid, is_exact boolean, is_quoted boolean, was_refused boolean, amount text, currency text
)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off
SET jit = off AS $$
DECLARE
    seen_at timestamptz := (SELECT listed_at FROM answers WHERE id = of_answer);
BEGIN
    RETURN QUERY
    -- Find each record's rows in the ledger. Its digest is tried both as a key and as a label.
    WITH occurrence AS MATERIALIZED (
        SELECT wanted.number, wanted.quote, found.*
        FROM unnest(row_digests, extra_key_digests, file_identifiers)
                 WITH ORDINALITY AS wanted (digest, key, quote, number),
             LATERAL (
                 SELECT true AS is_exact, batch_id, position, NULL::bigint AS file, one.key
                 FROM entries_of_row(wanted.digest) AS one
                 UNION
                 SELECT true, batch_id, position, file, NULL
                 FROM uses_of_label(wanted.digest)
                 UNION
                 SELECT false, batch_id, position, NULL, one.key
                 FROM entries_of_row(wanted.key) AS one
             ) AS found
    ),
    -- The jobs that had sent rows of those batches when the answer was first seen.
    candidate AS MATERIALIZED (
        SELECT batch.id AS batch_id, (one.job).id, file_hash_prefix(one.job) AS file, one.positions
        FROM row_batches AS batch, jobs_with_batch(batch) AS one
        WHERE batch.id = ANY (ARRAY(SELECT DISTINCT batch_id FROM occurrence))
          AND (one.job).publish_intended_at < seen_at
    )
    SELECT occurrence.number - 1, candidate.id, occurrence.is_exact,
           bool_or(EXISTS (SELECT FROM quotes WHERE job_id = candidate.id AND quote = occurrence.quote OFFSET 0)),
           bool_or(
               EXISTS (
                   SELECT FROM findings_about(occurrence.key) AS reported,
                          LATERAL (SELECT * FROM answer_parts WHERE id = reported.part_id OFFSET 0) AS part
                   WHERE reported.result = 'refused'
                     AND part.job_id = candidate.id
                     AND (SELECT listed_at FROM answers WHERE id = part.answer_id) < seen_at
               )
           ),
           sum(sent.amount)::text, nullif(min(sent.currency), '')
    FROM occurrence
    JOIN candidate
        ON candidate.batch_id = occurrence.batch_id
            AND occurrence.position <@ candidate.positions
            AND coalesce(occurrence.file = candidate.file, true)
    LEFT JOIN LATERAL (
        SELECT * FROM row_amounts WHERE batch_id = occurrence.batch_id AND position = occurrence.position LIMIT 1
    ) AS sent ON true
    WHERE was_paid_by_later_file(candidate.id, occurrence.key) IS NOT TRUE
       OR EXISTS (SELECT FROM quotes WHERE job_id = candidate.id AND quote = occurrence.quote OFFSET 0)
    GROUP BY 1, 2, 3
    ORDER BY 1, 2 DESC;
END $$;
COMMENT ON FUNCTION payments_named IS
    'For each record in an answer, such as an entry of a bank statement, returns the payments with its identifiers '
    'that were sent before the answer was seen. The arrays have one element for each record: the digest of the key or '
    'label that names its row, the digest of a row key that it gives beside a label, and the file identifier that it '
    'quotes. `number` is the record''s index, from 0. `is_exact`: the payment was found by `row_digests`, not by '
    '`extra_key_digests`. `is_quoted`: the record also names the payment''s file. `was_refused`: an earlier answer has '
    'refused or returned it. Rows of one file that share a label are one payment. A file that never paid the row is '
    'left out unless the record quotes it.';
GRANT EXECUTE ON FUNCTION payments_named TO waybill_worker;

CREATE FUNCTION note_returns(answer answers) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    -- Lock the destination's ledgers, so that no build takes a row while it becomes a returned payment.
    PERFORM FROM ledgers WHERE destination_id = answer.destination_id ORDER BY id FOR NO KEY UPDATE;
    UPDATE answer_parts
    SET returned_at = clock_timestamp()
    WHERE answer_id = answer.id AND job_id IS NOT NULL AND refusals > 0 AND returned_at IS NULL;
    UPDATE row_batches
    SET has_returns = true
    WHERE NOT has_returns
      AND id = ANY (ARRAY(
          SELECT batch_id
          FROM answer_parts AS part, rows_in_file_of((SELECT job FROM export_jobs AS job WHERE id = part.job_id))
          WHERE answer_id = answer.id AND returned_at IS NOT NULL
      ));
END $$;
COMMENT ON FUNCTION note_returns IS
    'Marks the matched parts of an answer that refuse rows as returns. Also sets `has_returns` on the batches of their '
    'files, so that builds need to search only those batches for returned rows.';
