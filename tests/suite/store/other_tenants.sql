-- The tenants :first to :last. Each has a destination with a ledger, an order, answers and a schedule, and a missing file.
SET session_replication_role = replica;
CREATE TEMPORARY TABLE added AS SELECT n, md5(n::text)::uuid AS id FROM generate_series(:first, :last) AS n;
INSERT INTO destinations (id, tenant_id, tenant_name, name, partner, revision, manifest, contract, endpoint, rules)
SELECT id, id, 'tenant-' || n, 'bank', 'bank', 1, jsonb_build_object('filler', repeat('x', 1000)), '{}', 'bank:22',
       '{"rows": {"queries": {}}, "answers": {}, "in_order": {}}'
FROM added;
INSERT INTO ledgers (destination_id, query, row_key, send, lacks_earlier_files, known_system, known_timeline)
SELECT id, 'rows', '{id}', 'once', false, system, timeline FROM added, database_history();
INSERT INTO schedules (destination_id, name, definition, known_system, known_timeline)
SELECT id, 'daily', '{"cron": "0 0 * * *"}', system, timeline FROM added, database_history();
INSERT INTO problems (tenant_id, destination_id, due_at, counts_from, counts_until) SELECT id, id, now(), now(), now() FROM added;
DROP TABLE added;
RESET session_replication_role;
ANALYZE;
