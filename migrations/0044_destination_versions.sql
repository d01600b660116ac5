-- Which version of a destination each host serves, which one is in force, and the audit of their changes.
--
-- A version is what a bundle says about one destination: the revision of partner.toml, and the destination's entry in
-- destinations.toml. The version in force decides the schedules and the rules that the database enforces.

CREATE TABLE destination_versions (
    destination_id uuid NOT NULL REFERENCES destinations (id),
    digest         text NOT NULL,
    revision       integer NOT NULL,
    query_digest   text NOT NULL,
    parameters     text[] NOT NULL,
    description    jsonb NOT NULL,
    chosen_at      timestamptz,
    was_edited     boolean NOT NULL DEFAULT false,
    in_force_since timestamptz,
    PRIMARY KEY (destination_id, digest)
);
CREATE UNIQUE INDEX uq_destination_versions_in_force ON destination_versions (destination_id) WHERE in_force_since IS NOT NULL;
COMMENT ON TABLE destination_versions IS 'Every version of a destination that a host has served. At most one of a destination is in force.';
COMMENT ON COLUMN destination_versions.destination_id IS 'The destination.';
COMMENT ON COLUMN destination_versions.digest IS 'SHA-256 of the revision and of the entry in destinations.toml, without comments and layout.';
COMMENT ON COLUMN destination_versions.revision IS 'The revision of partner.toml.';
COMMENT ON COLUMN destination_versions.query_digest IS 'SHA-256 of the queries, and of the settings that choose among them.';
COMMENT ON COLUMN destination_versions.parameters IS 'The names of the parameters that the queries use.';
COMMENT ON COLUMN destination_versions.description IS 'Each key of both files with its value as text. A value that might hold a secret is replaced by a digest.';
COMMENT ON COLUMN destination_versions.chosen_at IS 'When it first came into force, or a person last edited a file into it. Null: it was never in force.';
COMMENT ON COLUMN destination_versions.was_edited IS 'A directory was seen to change into this version. Only then is it known to be newer than the versions that were chosen before it.';
COMMENT ON COLUMN destination_versions.in_force_since IS 'Null unless it is in force.';

CREATE TABLE served_versions (
    destination_id uuid NOT NULL,
    host_id        text NOT NULL,
    digest         text NOT NULL,
    directory      text NOT NULL,
    recorded_at    timestamptz NOT NULL DEFAULT clock_timestamp(),
    PRIMARY KEY (destination_id, host_id),
    FOREIGN KEY (destination_id, digest) REFERENCES destination_versions
);
COMMENT ON TABLE served_versions IS 'The version of each destination that each host serves, or served when it stopped.';
COMMENT ON COLUMN served_versions.destination_id IS 'The destination.';
COMMENT ON COLUMN served_versions.host_id IS 'As in hosts, where a host appears a moment later than here.';
COMMENT ON COLUMN served_versions.digest IS 'The version.';
COMMENT ON COLUMN served_versions.directory IS 'Identifies the host''s partners directory, so that a restarted host is known as the successor of the old process.';
COMMENT ON COLUMN served_versions.recorded_at IS 'Since when the host serves this version.';

GRANT SELECT ON destination_versions, served_versions
    TO waybill_api, waybill_worker, waybill_recovery, waybill_reconciler, waybill_corrector, waybill_reader;

CREATE FUNCTION add_version(version jsonb) RETURNS destination_versions LANGUAGE sql
BEGIN ATOMIC
    INSERT INTO destination_versions (destination_id, digest, revision, query_digest, parameters, description)
    SELECT destination_id, digest, revision, query_digest, parameters, description
    FROM jsonb_populate_record(NULL::destination_versions, version) ON CONFLICT DO NOTHING;
    SELECT * FROM destination_versions
    WHERE destination_id = (version ->> 'destination_id')::uuid AND digest = version ->> 'digest';
END;
