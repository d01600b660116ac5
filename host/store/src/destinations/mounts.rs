//! Records the mount on which each machine has found a destination's directory.

use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

/// A destination's directory, as one machine sees it.
#[derive(Debug, Clone, Copy)]
pub struct Directory<'a> {
    pub destination: Uuid,
    pub machine: &'a str,
    pub path: &'a str,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordedMount {
    pub mount_point: String,
    pub is_missing: bool,
}

/// Returns the mount on which the machine last found the directory.
pub async fn find(pool: &Pool, directory: Directory<'_>) -> Result<Option<RecordedMount>, StoreError> {
    let query = sqlx::query_as!(
        RecordedMount,
        "-- store::find_mount
         SELECT mount_point, is_missing FROM directory_mounts WHERE destination_id = $1 AND machine = $2 AND path = $3",
        directory.destination,
        directory.machine,
        directory.path
    );
    run!(pool, "find_mount", query.fetch_optional)
}

/// Records the mount on which the machine has found the directory.
pub async fn record(pool: &Pool, directory: Directory<'_>, mount_point: &str) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::record_mount
         INSERT INTO directory_mounts (destination_id, machine, path, mount_point, is_missing)
         VALUES ($1, $2, $3, $4, false)
         ON CONFLICT (destination_id, machine) DO UPDATE SET path = $3, mount_point = $4, is_missing = false",
        directory.destination,
        directory.machine,
        directory.path,
        mount_point
    );
    run!(pool, "record_mount", query.execute).map(drop)
}

/// Records that the machine's mount is gone. It does not bring back a record that was forgotten meanwhile.
pub async fn mark_missing(pool: &Pool, directory: Directory<'_>) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::mark_mount_missing
         UPDATE directory_mounts SET is_missing = true WHERE destination_id = $1 AND machine = $2",
        directory.destination,
        directory.machine
    );
    run!(pool, "mark_mount_missing", query.execute).map(drop)
}

/// Returns the destination's mount points on which a machine has found nothing mounted.
pub async fn missing(pool: &Pool, destination: Uuid) -> Result<Vec<String>, StoreError> {
    let query = sqlx::query_scalar!(
        "-- store::missing_mounts
         SELECT DISTINCT mount_point FROM directory_mounts WHERE destination_id = $1 AND is_missing ORDER BY 1",
        destination
    );
    run!(pool, "missing_mounts", query.fetch_all)
}

/// Forgets these mount points of the destination on all machines, because its directory has moved.
pub async fn forget(pool: &Pool, destination: Uuid, mount_points: &[String]) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::forget_mounts
         DELETE FROM directory_mounts WHERE destination_id = $1 AND mount_point = ANY ($2)",
        destination,
        mount_points
    );
    run!(pool, "forget_mounts", query.execute).map(drop)
}
