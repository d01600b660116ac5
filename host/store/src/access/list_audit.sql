-- store::list_audit
-- Lists a page of the audit log, newest first. `list` in audit.rs binds the parameters. The filters decide which branch
-- of `page` runs, and each branch has its own index: for decisions, a partner with many jobs, a target, a person, an
-- action, or no filter.
WITH previous AS (
    SELECT recorded_at, id FROM audit WHERE id >= $3 ORDER BY id LIMIT 1),
matching AS NOT MATERIALIZED (
    SELECT id, recorded_at, target, actor, action FROM audit
    WHERE origin IS NOT NULL AND $9::text[] IS NULL
      AND ($1::uuid[] IS NULL OR tenant_id = ANY ($1))
      AND ($5::text IS NULL OR actor = $5)
      AND ($6::text IS NULL OR action = $6)
      AND recorded_at >= coalesce($7::timestamptz, '-infinity')
      AND recorded_at < coalesce($8::timestamptz, 'infinity')
      AND (recorded_at, id) < (coalesce((SELECT recorded_at FROM previous), 'infinity'), coalesce($3, 0))),
named AS MATERIALIZED (
    SELECT id, name FROM destinations WHERE $2::text IN (name, partner) AND coalesce(tenant_id = ANY ($1), true)),
owned AS MATERIALIZED (
    SELECT id FROM export_jobs WHERE destination_id = ANY (ARRAY(SELECT id FROM named))
    UNION ALL
    SELECT id FROM answers WHERE destination_id = ANY (ARRAY(SELECT id FROM named))
    LIMIT 5000),
page AS (
    (SELECT id FROM audited_decisions(), LATERAL (SELECT CASE WHEN target ~ '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$' THEN target::uuid END) AS parsed (target_id)
     WHERE $9 IS NOT NULL AND kind = ANY ($9)
       AND ($1 IS NULL OR tenant_id = ANY ($1))
       AND ($5 IS NULL OR actor = $5)
       AND recorded_at >= coalesce($7, '-infinity')
       AND recorded_at < coalesce($8, 'infinity')
       AND (recorded_at, id) < (coalesce((SELECT recorded_at FROM previous), 'infinity'), coalesce($3, 0))
       AND ($2 IS NULL OR $2 IN (target, job) OR target IN (SELECT name FROM named)
            OR $2 = (SELECT delivery_key FROM export_jobs WHERE export_jobs.id = coalesce(job::uuid, target_id))
            OR coalesce((SELECT destination_id FROM export_jobs WHERE export_jobs.id = target_id),
                        (SELECT destination_id FROM answers WHERE answers.id = target_id), target_id) IN (SELECT id FROM named))
     ORDER BY recorded_at DESC, id DESC LIMIT $4)
    UNION ALL
    -- If a partner has 5,000 jobs and answers or more, scanning the newest entries is faster than looking up each one.
    (SELECT id FROM matching, LATERAL (SELECT CASE WHEN target ~ '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$' THEN target::uuid END) AS parsed (target_id)
     WHERE (SELECT count(*) = 5000 FROM owned)
       AND coalesce((SELECT destination_id FROM export_jobs WHERE export_jobs.id = target_id),
                    (SELECT destination_id FROM answers WHERE answers.id = target_id)) = ANY (ARRAY(SELECT id FROM named))
     ORDER BY recorded_at DESC, id DESC LIMIT $4)
    UNION ALL
    SELECT id FROM matching
    WHERE $2 IS NOT NULL AND target = ANY ($2 || ARRAY(
        SELECT unnest(ARRAY[id::text, name]) FROM named
        UNION ALL
        SELECT id::text FROM owned
        UNION ALL
        SELECT id::text FROM export_jobs
        WHERE delivery_key = $2 AND tenant_id = ANY (coalesce($1, ARRAY(SELECT tenant_id FROM destinations)))))
    UNION ALL
    (SELECT id FROM matching WHERE $2 IS NULL AND $5 IS NOT NULL AND left(actor, 200) = ANY (ARRAY[left($5, 200)])
     -- The condition is written with ANY, so that only this branch's own index can supply the order.
     ORDER BY left(actor, 200) DESC, recorded_at DESC, id DESC LIMIT $4)
    UNION ALL
    (SELECT id FROM matching WHERE coalesce($2, $5) IS NULL AND $6 IS NOT NULL AND action = ANY (ARRAY[$6])
     ORDER BY action DESC, recorded_at DESC, id DESC LIMIT $4)
    UNION ALL
    (SELECT id FROM matching WHERE coalesce($2, $5, $6) IS NULL ORDER BY recorded_at DESC, id DESC LIMIT $4)),
shown AS (
    SELECT *, CASE WHEN target ~ '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$' THEN target::uuid END AS target_id
    FROM audit WHERE id = ANY (ARRAY(TABLE page))
    ORDER BY recorded_at DESC, id DESC LIMIT $4)
SELECT shown.id AS "id!", recorded_at AS "recorded_at!", tenant_id AS tenant, actor AS "actor!", action AS "action!", target AS "target!",
       detail ->> 'reason' AS reason, coalesce(origin, '') AS "origin!", request_id,
       CASE WHEN origin IS NULL THEN 'Done' ELSE outcome END AS outcome,
       (SELECT kind FROM audited_decisions() WHERE id = shown.id) AS "decision: DecisionClass",
       job.id AS "job?", (figures ->> 'rows')::bigint AS rows,
       -- A piece is often a single row, and so is a decision about rows. Their amounts are content.
       CASE WHEN (origin IS NULL OR job.is_piece) AND NOT coalesce(tenant_id = ANY ($10::uuid[]), $10 IS NULL)
            THEN to_jsonb(ARRAY(SELECT one || jsonb_build_object('amount', $11::text) FROM jsonb_array_elements(figures -> 'sums') AS one))
            ELSE coalesce(figures -> 'sums', '[]') END AS "sums!: Json<Vec<Sum>>",
       coalesce(job.delivery_key,
                (SELECT name FROM destinations WHERE id = target_id AND tenant_id = shown.tenant_id)) AS target_name,
       place.name AS "destination_name?", place.partner AS "partner?",
       -- Entries that earlier versions wrote lack the evidence, which the job's history has until it is purged.
       coalesce(detail -> 'stated',
                CASE WHEN outcome IN ('Reconciled', 'Corrected') THEN (
                    SELECT jsonb_build_object('evidence', event.detail -> 'evidence_ref') FROM export_attempt_events AS event
                    WHERE event.job_id = target_id AND event.kind = outcome AND event.detail ? 'evidence_ref'
                      AND event.recorded_at >= shown.recorded_at
                    ORDER BY event.id LIMIT 1) END,
                '{}') AS "stated!: Json<BTreeMap<String, String>>"
FROM shown
-- No sums are stored for a piece, and versions before 0.7.0 stored no figures. The ledger has them until a purge.
CROSS JOIN LATERAL (
    SELECT CASE WHEN detail -> 'figures' ? 'sums' THEN NULL
                WHEN action IN ('write_off_rows', 'resend_rows')
                    THEN figures_of_entries((detail ->> 'batch')::bigint, (detail ->> 'positions')::int4multirange)
                -- The figures of an approval are those of the whole file.
                WHEN detail ? 'figures' AND origin IS NOT NULL THEN figures_of_request(tenant_id, 'job.approve', target) END AS in_ledger
    OFFSET 0) AS looked_up
CROSS JOIN LATERAL (
    SELECT CASE WHEN in_ledger -> 'rows' = coalesce(detail #> '{figures,rows}', nullif(in_ledger -> 'rows', '0'))
                THEN in_ledger ELSE detail -> 'figures' END AS figures
    OFFSET 0) AS counted
LEFT JOIN LATERAL (
    SELECT id, delivery_key, run_of(one) IS NOT NULL AS is_piece FROM export_jobs AS one
    WHERE id = coalesce(CASE WHEN origin IS NULL THEN (detail ->> 'job')::uuid END, target_id) AND tenant_id = shown.tenant_id
    LIMIT 1) AS job ON true
LEFT JOIN LATERAL (
    SELECT name, partner FROM destinations
    WHERE tenant_id = shown.tenant_id
      AND (id = coalesce((SELECT destination_id FROM export_jobs WHERE id = target_id), (SELECT destination_id FROM answers WHERE id = target_id), target_id)
           -- A request names a destination as the person typed it.
           OR (name = target AND split_part(action, '.', 1) IN ('destination', 'schedule', 'row', 'answer', 'job')))
    LIMIT 1) AS place ON true
ORDER BY recorded_at DESC, shown.id DESC
