-- store::list_jobs
-- Filters: $1 tenant, $2 statuses, $3 destinations, $4 delivery key, $5 creator, $9 since, $10 before, $16 a pattern
-- for built_by. Paging: $6 and $7 the cursor, $8 the limit. Search: $11 the text, $12 that text as a folded file name,
-- $13 and $14 the range of ids that begin with it, $15 whether the values of pieces are masked. States: $17 the wanted
-- states of deliveries, and $18 the statuses of the jobs that are searched in order.
--
-- `matching` applies the filters, and `named` finds the jobs that match the search text. Only one branch of `page`
-- runs, and each has its own index: by key, by text, by statuses other than Completed, by builder, by destination, or
-- newest first. A search for a rare state also reads the few jobs that can have it whatever their status.
WITH RECURSIVE matching AS NOT MATERIALIZED (
    SELECT id, created_at, status, delivery_key, destination_id, expected_file_name, built_by FROM export_jobs
    WHERE tenant_id = $1
      AND (cardinality($2::text[]) = 0 OR status = ANY($2))
      AND (cardinality($3::uuid[]) = 0 OR destination_id = ANY($3))
      AND ($5::text IS NULL OR created_by = $5)
      AND ($16::text IS NULL OR built_by LIKE $16)
      AND (cardinality($17::text[]) = 0 OR listed_status(id) = ANY($17))
      -- A set or a run is listed as one job. Its members or pieces appear only in a search by key or text, or under a
      -- status that needs attention.
      AND ((member_of IS NULL AND piece_of IS NULL) OR coalesce($4::text, $11::text) IS NOT NULL OR (status = ANY($2) AND status IN ('Failed', 'OutcomeUnknown')))
      -- The cursor and `before` are combined into one bound, at which the index scan can start.
      AND (created_at, id) < (least($6::timestamptz, $10::timestamptz, 'infinity'),
                              CASE WHEN $6 < coalesce($10, 'infinity') THEN $7::uuid ELSE '00000000-0000-0000-0000-000000000000' END)
      AND created_at >= coalesce($9::timestamptz, '-infinity')),
named AS (
    SELECT id FROM export_jobs WHERE tenant_id = $1 AND delivery_key = $11
    UNION ALL
    SELECT job.id FROM deliveries JOIN export_jobs AS job USING (tenant_id, delivery_key) WHERE piece_value = $11
    UNION ALL
    SELECT job_id FROM final_name_uses WHERE folded_name = $12
    UNION ALL
    -- A client may upload all its files under one name, so only the newest that could be on this page are read.
    (SELECT job.id
     FROM uploads CROSS JOIN LATERAL (
         SELECT matching.id FROM deliveries JOIN matching USING (delivery_key)
         WHERE deliveries.upload_id = uploads.id AND deliveries.tenant_id = $1 OFFSET 0) AS job
     WHERE uploads.folded_name = $12 AND uploads.named_at < least($6, $10, 'infinity')
     ORDER BY uploads.named_at DESC LIMIT 1000)
    UNION ALL
    SELECT id FROM export_jobs WHERE id BETWEEN $13 AND $14
    UNION ALL
    (SELECT job_id FROM reply_fields WHERE value = $11 LIMIT 1000)
    UNION ALL
    SELECT quoted.job_id FROM destinations CROSS JOIN LATERAL (
        SELECT job_id FROM quotes WHERE destination_id = destinations.id AND quote = $11 AND kind IN ('reference', 'serial', 'stem')
        ORDER BY authorized_at DESC LIMIT 1000) AS quoted
    WHERE tenant_id = $1
    UNION ALL
    SELECT id FROM (SELECT id, delivery_key, destination_id, expected_file_name, expected_file_sha256,
                           -- This is a column and not a filter, because as a filter it would make PostgreSQL read and
                           -- sort all jobs.
                           $15 AND coalesce(piece_of, resends) IS NOT NULL AND run_of(export_jobs) IS NOT NULL AS is_masked
                    FROM export_jobs WHERE tenant_id = $1
                    ORDER BY created_at DESC, id DESC LIMIT 5000) AS newest
    LEFT JOIN LATERAL (SELECT kept_files.name, sha256 FROM kept_files JOIN uploads ON uploads.id = upload_id
                       WHERE job_id = newest.id AND expected_file_name IS NULL OFFSET 0) AS kept ON true
    LEFT JOIN LATERAL (SELECT reference FROM file_references
                       WHERE destination_id = newest.destination_id AND sha256 = coalesce(expected_file_sha256, kept.sha256) OFFSET 0) AS own ON true
    -- Masked pieces are left out, because repeated searches for parts of a name could reveal the masked value.
    WHERE NOT is_masked AND (strpos(lower(concat_ws(E'\n', delivery_key, expected_file_name, kept.name, reference, (
                     SELECT name FROM deliveries JOIN uploads ON uploads.id = upload_id
                     WHERE tenant_id = $1 AND delivery_key = newest.delivery_key))), lower($11)) > 0
       -- The id of a group of payments is often the message id with a number after it.
       OR starts_with(lower($11), lower(reference) || '-'))),
-- The distinct values of built_by at each destination, found with one index lookup each (a loose index scan).
builds (destination, built_by) AS (
    SELECT id, ''::text FROM destinations WHERE tenant_id = $1 AND (cardinality($3) = 0 OR id = ANY($3))
    UNION ALL
    SELECT destination, following.built_by FROM builds CROSS JOIN LATERAL (
        SELECT built_by FROM export_jobs WHERE destination_id = builds.destination AND built_by > builds.built_by
        ORDER BY built_by LIMIT 1) AS following),
page AS (
    SELECT id FROM matching WHERE delivery_key = $4 AND $11 IS NULL
    UNION ALL
    SELECT id FROM matching WHERE $11 IS NOT NULL AND id = ANY (ARRAY(TABLE named)) AND coalesce(delivery_key = $4, true)
    UNION ALL
    SELECT first.id FROM unnest($18::text[]) AS wanted (status)
    CROSS JOIN LATERAL (
        SELECT id FROM matching WHERE status = wanted.status AND status <> 'Completed'
        ORDER BY created_at DESC, id DESC LIMIT $8) AS first
    WHERE coalesce($4, $11) IS NULL AND 'Completed' <> ALL($18)
    UNION ALL
    SELECT id FROM matching
    WHERE cardinality($17) > 0 AND coalesce($4, $11) IS NULL AND 'Completed' <> ALL($18)
      AND id = ANY ((SELECT unusual_jobs($1, 'closed' = ANY($17)))::uuid[])
    UNION ALL
    (SELECT first.id FROM builds
     CROSS JOIN LATERAL (
         -- The equality is written as a range, so that only the index on built_by can provide the order.
         SELECT id, created_at FROM matching
         WHERE destination_id = builds.destination AND built_by BETWEEN builds.built_by AND builds.built_by
         ORDER BY built_by, created_at DESC, id DESC LIMIT $8) AS first
     WHERE $16 IS NOT NULL AND builds.built_by LIKE $16
       AND coalesce($4, $11) IS NULL AND 'Completed' = ANY($18)
     ORDER BY first.created_at DESC, first.id DESC LIMIT $8)
    UNION ALL
    SELECT first.id FROM unnest($3) AS wanted (destination)
    CROSS JOIN LATERAL (
        -- The equality is written with ANY, so that only the index on the destination can provide the order.
        SELECT id FROM matching WHERE destination_id = ANY (ARRAY[wanted.destination])
        ORDER BY destination_id, created_at DESC, id DESC LIMIT $8) AS first
    WHERE coalesce($4, $11, $16) IS NULL AND 'Completed' = ANY($18)
    UNION ALL
    (SELECT id FROM matching
     WHERE coalesce($4, $11, $16) IS NULL AND cardinality($3) = 0 AND 'Completed' = ANY($18)
     ORDER BY created_at DESC, id DESC LIMIT $8))
SELECT id, tenant_id, status, version, destination_id, scope, not_before, attempt_id, attempt_count,
       lease_expires_at, stop_request_id, expected_file_name, expected_file_bytes, expected_file_sha256,
       delivery_authorized_at, publish_intended_at, failure_reason, rejection, delivery_key, replaces_job_id,
       created_by, created_at, replacement_reason, overwrite_agreement_ref, sweep_count
FROM export_jobs
WHERE id = ANY (ARRAY(TABLE page))
ORDER BY created_at DESC, id DESC
LIMIT $8
