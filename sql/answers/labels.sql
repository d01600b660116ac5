-- A finding that names a row by its label gets the digest of that row's key, once it is certain which file it is about.
-- A label that the file lacks keeps its own digest, and so counts as a row that the file did not have.

CREATE FUNCTION places_of_label(wanted uuid) RETURNS SETOF row_labels LANGUAGE sql STABLE AS $$
    SELECT * FROM public.row_labels WHERE label = wanted ORDER BY batch_id + 0 DESC OFFSET 0
$$;
COMMENT ON FUNCTION places_of_label IS 'Where a label was given, the latest first.';

CREATE FUNCTION jobs_with_labels(digests uuid[]) RETURNS TABLE (digest uuid, jobs uuid[])
LANGUAGE plpgsql STABLE SET enable_seqscan = off SET jit = off AS $$
BEGIN
    RETURN QUERY
    WITH place AS MATERIALIZED (
        SELECT wanted, one.batch_id, one.file
        FROM (SELECT DISTINCT unnest(digests) AS wanted) AS asked,
             LATERAL (
                 SELECT DISTINCT batch_id, file
                 FROM places_of_label(wanted)
                 ORDER BY batch_id DESC, file DESC LIMIT 1000
             ) AS one
    ),
    -- Grouping joins the two lists in one pass, whatever the planner knows of their sizes.
    sent AS (
        SELECT array_remove(array_agg(wanted), NULL) AS labels, array_remove(array_agg(job), NULL) AS senders
        FROM (
            SELECT batch_id, file, wanted, NULL::uuid AS job
            FROM place
            UNION ALL
            SELECT batch.id, labeled_file(one.job), NULL, (one.job).id
            FROM row_batches AS batch, jobs_with_batch(batch) AS one
            WHERE batch.id = ANY (ARRAY(SELECT DISTINCT batch_id FROM place))
        ) AS half
        GROUP BY batch_id, file
    )
    SELECT label, array_agg(sender ORDER BY sender)
    FROM sent, unnest(labels) AS label, unnest(senders) AS sender
    GROUP BY label;
END $$;
COMMENT ON FUNCTION jobs_with_labels IS 'The jobs whose files had each of these labels.';

CREATE FUNCTION labeled_rows(job export_jobs, part bigint) RETURNS TABLE (digest uuid, keys uuid[])
LANGUAGE plpgsql STABLE SET enable_seqscan = off SET jit = off AS $$
DECLARE
    own_file bigint := labeled_file(job);
    batch bigint;
BEGIN
    FOR batch IN SELECT carried.batch_id FROM rows_in_file_of(job) AS carried
                 WHERE (SELECT true FROM row_labels WHERE batch_id = carried.batch_id LIMIT 1) LOOP
        RETURN QUERY
        WITH place AS MATERIALIZED (
            SELECT row_digest, unnest(given.positions) AS position
            FROM (SELECT DISTINCT row_digest FROM answer_rows WHERE part_id = part) AS said,
                 -- Only the primary key serves this form, so no plan reads the whole batch for each label.
                 LATERAL (
                     SELECT array_agg(position) AS positions
                     FROM row_labels
                     WHERE label = row_digest AND file = own_file AND batch_id + 0 = batch
                     HAVING min(member) = max(member)
                 ) AS given
        ),
        paired AS (
            SELECT array_remove(array_agg(row_digest), NULL) AS labels, (array_remove(array_agg(key), NULL))[1] AS key
            FROM (
                SELECT position, row_digest, NULL::uuid AS key
                FROM place
                UNION ALL
                SELECT position, NULL, key
                FROM (SELECT DISTINCT position >> 14 AS chunk FROM place) AS near,
                     LATERAL (
                         SELECT position, key
                         FROM row_entries
                         WHERE batch_id = batch AND position >> 14 = chunk
                         OFFSET 0
                     ) AS entry
                WHERE position BETWEEN (SELECT min(position) FROM place) AND (SELECT max(position) FROM place)
            ) AS half
            GROUP BY position
        )
        SELECT label, array_agg(key ORDER BY key)
        FROM paired, unnest(labels) AS label
        WHERE key IS NOT NULL
        GROUP BY label;
    END LOOP;
END $$;
COMMENT ON FUNCTION labeled_rows IS
    'The rows that each label of a part stands for in a job''s file. A label that two files of an archive have stands '
    'for none.';

CREATE FUNCTION labels_fit_another_file(job export_jobs, part bigint) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN job.replaces_job_id IS NOT NULL
        AND EXISTS (
            SELECT
                FROM (
                    SELECT one
                    FROM export_jobs AS one
                    WHERE tenant_id = job.tenant_id
                      AND delivery_key = job.delivery_key
                      AND publish_intended_at IS NOT NULL
                    OFFSET 0
                ) AS sent,
                     labeled_rows(one, part)
            GROUP BY digest
            HAVING count(DISTINCT keys) > 1
        );
END $$;
COMMENT ON FUNCTION labels_fit_another_file IS
    'True if a replacement was built anew, and a label of this part stood for other rows in an earlier file that the '
    'partner may have seen.';

CREATE FUNCTION resolve_labels(part answer_parts) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
DECLARE
    job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = part.job_id);
    last_number integer;
BEGIN
    IF NOT EXISTS (
        SELECT FROM rows_in_file_of(job) AS carried
        WHERE (SELECT true FROM row_labels WHERE batch_id = carried.batch_id LIMIT 1)
    ) THEN
        RETURN;
    END IF;
    -- A notice about the whole file has a number too.
    last_number := greatest(
        (SELECT max(number) FROM answer_rows WHERE part_id = part.id),
        (SELECT max(number) FROM answer_notices WHERE part_id = part.id)
    );
    WITH label AS (
        SELECT array_agg(said ORDER BY (said).number) FILTER (WHERE keys IS NULL) AS findings, max(keys) AS keys
        FROM (
            SELECT digest, keys, NULL::answer_rows AS said
            FROM labeled_rows(job, part.id)
            UNION ALL
            SELECT row_digest, NULL, said
            FROM answer_rows AS said
            WHERE part_id = part.id
        ) AS half
        GROUP BY digest
        HAVING count(keys) > 0
    ),
    -- A finding keeps its number for the first of its rows.
    -- Of several with the same label and result, one is repeated for the others.
    finding AS MATERIALIZED (
        SELECT said.*, key, CASE WHEN place = 1 THEN number ELSE last_number + row_number() OVER () END AS new_number
        FROM label,
             LATERAL (
                 SELECT *, row_number() OVER (PARTITION BY result, code ORDER BY number) AS nth FROM unnest(findings)
             ) AS said,
             unnest(CASE nth WHEN 1 THEN keys ELSE keys[1:1] END) WITH ORDINALITY AS one (key, place)
    ),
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
    UPDATE answer_parts
    SET (named_rows, refusals)
        = (SELECT count(*), count(*) FILTER (WHERE result = 'refused') FROM answer_rows WHERE part_id = part.id)
    WHERE id = part.id AND FOUND;
END $$;
COMMENT ON FUNCTION resolve_labels IS
    'Turns the findings of a tied part that name labels into findings about the rows with those labels. It can be '
    'repeated.';

CREATE FUNCTION rows_with_label(wanted uuid) RETURNS uuid[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT ARRAY(
        SELECT DISTINCT key
        FROM (SELECT * FROM places_of_label(wanted) LIMIT 100) AS place,
             LATERAL (
                 SELECT key
                 FROM row_entries
                 WHERE batch_id = place.batch_id AND position >> 14 = place.position >> 14 AND position = place.position
                 LIMIT 1
             ) AS entry
    )
$$;
COMMENT ON FUNCTION rows_with_label IS 'The latest hundred rows that were given a label.';
GRANT EXECUTE ON FUNCTION rows_with_label TO waybill_api;
