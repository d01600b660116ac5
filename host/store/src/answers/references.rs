//! Stores a file's reference: an identifier in the file, such as a message id, that the builder reports and that the
//! partner quotes in answers.

use uuid::Uuid;
use waybill_rules::job::facts::Sha256;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

/// Records the reference of the file with this digest. It is safe to repeat.
pub async fn record_reference(pool: &Pool, destination: Uuid, file: Sha256, reference: &str) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::record_reference
         INSERT INTO file_references (destination_id, sha256, reference) VALUES ($1, $2, $3) ON CONFLICT DO NOTHING",
        destination,
        file.0.as_slice(),
        reference
    );
    run!(pool, "record_reference", query.execute).map(drop)
}
