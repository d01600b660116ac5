-- There is no foreign key, because a directory can be checked before a host has registered its destination.

CREATE TABLE directory_mounts (
    destination_id uuid NOT NULL,
    machine text NOT NULL,
    path text NOT NULL,
    mount_point text NOT NULL,
    is_missing boolean NOT NULL,
    PRIMARY KEY (destination_id, machine)
);
COMMENT ON TABLE directory_mounts IS
    'The mount on which each machine has found a destination''s directory. Without that mount, the directory is unreachable.';
COMMENT ON COLUMN directory_mounts.destination_id IS 'The destination.';
COMMENT ON COLUMN directory_mounts.machine IS 'The machine''s host name. A directory may be a share on one machine and local on another.';
COMMENT ON COLUMN directory_mounts.path IS 'The destination''s path at that time. The row does not apply to another path.';
COMMENT ON COLUMN directory_mounts.mount_point IS 'Where the file system that holds the directory was mounted.';
COMMENT ON COLUMN directory_mounts.is_missing IS 'True if nothing was mounted there when the machine last opened the directory.';
GRANT SELECT ON directory_mounts TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;
GRANT INSERT (destination_id, machine, path, mount_point, is_missing), UPDATE (path, mount_point, is_missing)
    ON directory_mounts TO waybill_api, waybill_corrector, waybill_reconciler, waybill_recovery, waybill_worker;
GRANT DELETE ON directory_mounts TO waybill_api;
