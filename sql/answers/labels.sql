-- Resolves labels to rows. A label is what a partner quotes instead of a row's key, such as a trace number or a line
-- number. It leads to a position in a batch, and the ledger's entry at that position has the digest of the row's key.
--
-- The same label can mean different rows in different files. So a finding in `answer_rows` keeps the label's digest
-- until its part (the findings about one delivery) is matched to a job, and then gets the digest of the row's key. If
-- the file has no such label, the finding keeps the label's digest, and counts as a row that the file did not have.

CREATE FUNCTION uses_of_label(wanted uuid) RETURNS SETOF row_labels LANGUAGE sql STABLE AS $$
    SELECT * FROM public.row_labels WHERE label = wanted ORDER BY batch_id + 0 DESC OFFSET 0
$$;
COMMENT ON FUNCTION uses_of_label IS 'Returns every use of a label (batch, file and position), latest batch first.';

CREATE FUNCTION jobs_with_labels(label_digests uuid[]) RETURNS TABLE (digest uuid, jobs uuid[])
LANGUAGE plpgsql STABLE SET enable_seqscan = off SET jit = off AS $$
BEGIN
    RETURN QUERY
    WITH label_use AS MATERIALIZED (
        SELECT wanted, one.batch_id, one.file
        FROM (SELECT DISTINCT unnest(label_digests) AS wanted) AS distinct_labels,
             LATERAL (
                 SELECT DISTINCT batch_id, file
                 FROM uses_of_label(wanted)
                 ORDER BY batch_id DESC, file DESC LIMIT 1000
             ) AS one
    ),
    -- Join the labels to the jobs by grouping them by batch and file.
    sent AS (
        SELECT array_remove(array_agg(wanted), NULL) AS labels, array_remove(array_agg(job), NULL) AS senders
        FROM (
            SELECT batch_id, file, wanted, NULL::uuid AS job
            FROM label_use
            UNION ALL
            SELECT batch.id, file_hash_prefix(one.job), NULL, (one.job).id
            FROM row_batches AS batch, jobs_with_batch(batch) AS one
            WHERE batch.id = ANY (ARRAY(SELECT DISTINCT batch_id FROM label_use))
        ) AS combined
        GROUP BY batch_id, file
    )
    SELECT label, array_agg(sender ORDER BY sender)
    FROM sent, unnest(labels) AS label, unnest(senders) AS sender
    GROUP BY label;
END $$;
COMMENT ON FUNCTION jobs_with_labels IS
    'For each label digest, returns the jobs whose files had the label, among its latest 1,000 files.';

CREATE FUNCTION labeled_rows(job export_jobs, part bigint) RETURNS TABLE (digest uuid, keys uuid[])
LANGUAGE plpgsql STABLE SET enable_seqscan = off SET jit = off AS $$
DECLARE
    file_hash bigint := file_hash_prefix(job);
    batch bigint;
BEGIN
    FOR batch IN
        SELECT in_file.batch_id
        FROM rows_in_file_of(job) AS in_file
        WHERE (SELECT true FROM row_labels WHERE batch_id = in_file.batch_id LIMIT 1)
    LOOP
        RETURN QUERY
        WITH label_use AS MATERIALIZED (
            SELECT row_digest, unnest(labeled.positions) AS position
            FROM (SELECT DISTINCT row_digest FROM answer_rows WHERE part_id = part) AS reported,
                 -- With `+ 0`, only the primary key can serve this lookup, so no plan scans the batch for each label.
                 LATERAL (
                     SELECT array_agg(position) AS positions
                     FROM row_labels
                     WHERE label = row_digest AND file = file_hash AND batch_id + 0 = batch
                     HAVING min(member) = max(member)
                 ) AS labeled
        ),
        -- Pair each label with the key at its position. The ledger is indexed by chunks of 2^14 positions.
        paired AS (
            SELECT array_remove(array_agg(row_digest), NULL) AS labels, (array_remove(array_agg(key), NULL))[1] AS key
            FROM (
                SELECT position, row_digest, NULL::uuid AS key
                FROM label_use
                UNION ALL
                SELECT position, NULL, key
                FROM (SELECT DISTINCT position >> 14 AS chunk FROM label_use) AS needed,
                     LATERAL (
                         SELECT position, key
                         FROM row_entries
                         WHERE batch_id = batch AND position >> 14 = chunk
                         OFFSET 0
                     ) AS entry
                WHERE position BETWEEN (SELECT min(position) FROM label_use)
                    AND (SELECT max(position) FROM label_use)
            ) AS combined
            GROUP BY position
        )
        SELECT label, array_agg(key ORDER BY key)
        FROM paired, unnest(labels) AS label
        WHERE key IS NOT NULL
        GROUP BY label;
    END LOOP;
END $$;
COMMENT ON FUNCTION labeled_rows IS
    'For each label that a part names, returns the key digests of the rows with that label in a job''s file. A label '
    'that occurs in two files of an archive is ambiguous, and is left out.';

CREATE FUNCTION labels_fit_another_file(job export_jobs, part bigint) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN job.replaces_job_id IS NOT NULL
        AND EXISTS (
            SELECT FROM (
                SELECT one
                FROM export_jobs AS one
                WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key AND publish_intended_at IS NOT NULL
                OFFSET 0
            ) AS sent,
                 labeled_rows(one, part)
            GROUP BY digest
            HAVING count(DISTINCT keys) > 1
        );
END $$;
COMMENT ON FUNCTION labels_fit_another_file IS
    'True if the job is a replacement whose file was rebuilt, and a label of this part meant other rows in an earlier '
    'file of the delivery that the partner may have seen.';

CREATE FUNCTION resolve_labels(part answer_parts) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
DECLARE
    job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = part.job_id);
    last_number integer;
BEGIN
    IF NOT EXISTS (
        SELECT FROM rows_in_file_of(job) AS in_file
        WHERE (SELECT true FROM row_labels WHERE batch_id = in_file.batch_id LIMIT 1)
    ) THEN
        RETURN;
    END IF;
    -- New findings are numbered after the existing ones, including notices about the whole file.
    last_number := greatest(
        (SELECT max(number) FROM answer_rows WHERE part_id = part.id),
        (SELECT max(number) FROM answer_notices WHERE part_id = part.id)
    );
    -- Pair each label of the file with the findings that name it, and with the keys of its rows.
    WITH label AS (
        SELECT array_agg(reported ORDER BY (reported).number) FILTER (WHERE keys IS NULL) AS findings, max(keys) AS keys
        FROM (
            SELECT digest, keys, NULL::answer_rows AS reported
            FROM labeled_rows(job, part.id)
            UNION ALL
            SELECT row_digest, NULL, reported
            FROM answer_rows AS reported
            WHERE part_id = part.id
        ) AS combined
        GROUP BY digest
        HAVING count(keys) > 0
    ),
    -- A label can cover several rows. The finding keeps its number for the first row, and is copied under new numbers
    -- for the others. If several findings have the same label, result and code, only the first is copied.
    finding AS MATERIALIZED (
        SELECT reported.*, key,
               CASE WHEN key_index = 1 THEN number ELSE last_number + row_number() OVER () END AS new_number
        FROM label,
             LATERAL (
                 SELECT *, row_number() OVER (PARTITION BY result, code ORDER BY number) AS nth FROM unnest(findings)
             ) AS reported,
             unnest(CASE nth WHEN 1 THEN keys ELSE keys[1:1] END) WITH ORDINALITY AS one (key, key_index)
    ),
    -- A notice shares the number of its finding, so it is copied with it.
    noticed AS (
        INSERT INTO answer_notices (part_id, number, code, reason)
        SELECT part.id, new_number, notice.code, notice.reason
        FROM finding,
             LATERAL (
                 SELECT * FROM answer_notices WHERE part_id = part.id AND number = finding.number LIMIT 1
             ) AS notice
        WHERE new_number <> finding.number
    )
    INSERT INTO answer_rows (part_id, number, is_group, row_digest, result, code, words, reason, is_warning, row_key)
    SELECT part.id, new_number, false, key, result, code, words, reason, is_warning,
           CASE WHEN result = 'refused' THEN '{}'::text[] END
    FROM finding
    ON CONFLICT (part_id, number) DO UPDATE
    SET is_group = false, row_digest = excluded.row_digest, row_key = excluded.row_key;
    -- Count the part's findings again if the statement above has written any (`FOUND`).
    UPDATE answer_parts
    SET (named_rows, refusals)
        = (SELECT count(*), count(*) FILTER (WHERE result = 'refused') FROM answer_rows WHERE part_id = part.id)
    WHERE id = part.id AND FOUND;
END $$;
COMMENT ON FUNCTION resolve_labels IS
    'Turns the findings of a matched part that name labels into findings about the rows with those labels. It is safe '
    'to repeat.';

CREATE FUNCTION rows_with_label(wanted uuid) RETURNS uuid[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT ARRAY(
        SELECT DISTINCT key
        FROM (SELECT * FROM uses_of_label(wanted) LIMIT 100) AS label_use,
             LATERAL (
                 SELECT key
                 FROM row_entries
                 WHERE batch_id = label_use.batch_id
                   AND position >> 14 = label_use.position >> 14
                   AND position = label_use.position
                 LIMIT 1
             ) AS entry
    )
$$;
COMMENT ON FUNCTION rows_with_label IS
    'Returns the key digests of the rows that have a label, among its latest 100 uses.';
GRANT EXECUTE ON FUNCTION rows_with_label TO waybill_api, waybill_worker;
