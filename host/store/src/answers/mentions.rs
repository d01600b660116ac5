//! Protects against a reader that misses a refusal. The words in an answer that its reader has not reported are
//! compared with the keys and labels of the rows that the answer would accept by default. See
//! `sql/answers/mentions.sql`.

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

/// The unreported words of an answer. The four vectors are parallel, with one element for each word.
#[derive(Default)]
pub struct MentionedWords {
    pub words: Vec<String>,
    /// The digest that each word would have as a row key.
    pub keys: Vec<Uuid>,
    /// The digest that each word would have as a label, if the partner quotes labels.
    pub labels: Vec<Option<Uuid>>,
    /// Whether the word certainly means the row whose key it equals. The other words only help to recognize an answer
    /// that lists every row.
    pub are_certain: Vec<bool>,
    /// How many bytes of the answer's text were searched, out of `all_bytes`.
    pub searched_bytes: u64,
    pub all_bytes: u64,
}

/// Marks the rows that these words identify as undecided, and returns their number.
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
