//! The labels by which a partner names rows in place of their keys.

use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

/// Rows of `row_labels`, column by column.
#[derive(Default)]
pub struct NewLabels {
    pub batches: Vec<i64>,
    pub positions: Vec<i32>,
    pub labels: Vec<Uuid>,
    pub files: Vec<i64>,
    pub members: Vec<i32>,
}

pub async fn note_labels(pool: &Pool, new: &NewLabels) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::note_labels
         INSERT INTO row_labels (batch_id, position, label, file, member)
         SELECT * FROM unnest($1::bigint[], $2::integer[], $3::uuid[], $4::bigint[], $5::integer[]) ON CONFLICT DO NOTHING",
        &new.batches,
        &new.positions,
        &new.labels,
        &new.files,
        &new.members
    );
    run!(pool, "note_labels", query.execute).map(drop)
}
