-- The newest signed copy belongs to a partner, not to one of its destinations, so it is known after the last one is removed.

CREATE TABLE signed_bundles (
    partner text PRIMARY KEY,
    signed_at timestamptz NOT NULL,
    list text NOT NULL
);
COMMENT ON TABLE signed_bundles IS
    'The newest signed copy of each bundle that a host has accepted whole. Hosts that require signatures serve no older one.';
COMMENT ON COLUMN signed_bundles.partner IS 'The partner''s name in partner.toml.';
COMMENT ON COLUMN signed_bundles.signed_at IS 'When the copy''s list of files was created.';
COMMENT ON COLUMN signed_bundles.list IS 'The digest of that list, which tells apart two lists of the same time.';
GRANT SELECT ON signed_bundles TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

INSERT INTO signed_bundles
SELECT DISTINCT ON (partner) partner, signed_at, signed_list
FROM destinations JOIN destination_versions ON destination_id = id
WHERE signed_at IS NOT NULL
ORDER BY partner, signed_at DESC;

COMMENT ON COLUMN destination_versions.signed_list IS
    'The digest of the list of files that 0.6.0 recorded with this version. Later releases use signed_bundles.list instead.';
COMMENT ON COLUMN destination_versions.signed_at IS
    'When the list of files of the newest signed bundle with this version was created.';
