//! Compares the words of an answer that its reader has not reported with the rows that the answer would accept.

use uuid::Uuid;

use super::reading::Reading;
use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

/// True if the findings of this reading accept some row without naming it.
pub async fn accepts_unnamed_rows(pool: &Pool, reading: Reading) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::accepts_unnamed_rows
           SELECT jobs_accepted_by_default($1) <> '{}' AS "accepts!""#,
        reading.answer
    );
    run!(pool, "accepts_unnamed_rows", query.fetch_one)
}

/// The words, column by column.
#[derive(Default)]
pub struct MentionedWords {
    pub words: Vec<String>,
    /// The digest of each word as a key.
    pub keys: Vec<Uuid>,
    /// Its digest as a label, if the partner quotes labels.
    pub labels: Vec<Option<Uuid>>,
    pub are_certain: Vec<bool>,
    /// The words come from so much of the answer's text.
    pub searched_bytes: u64,
    pub all_bytes: u64,
}

/// Leaves the rows that these words name undecided, and returns how many those are.
pub async fn note(pool: &Pool, reading: Reading, words: &MentionedWords) -> Result<i64, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::note_mentions
           SELECT note_mentions($1, $2, $3, $4, $5, $6, $7, $8) AS "undecided!""#,
        reading.answer,
        reading.token,
        &words.words,
        &words.keys,
        &words.labels as _,
        &words.are_certain,
        words.searched_bytes.cast_signed(),
        words.all_bytes.cast_signed()
    );
    run!(pool, "note_mentions", query.fetch_one)
}
