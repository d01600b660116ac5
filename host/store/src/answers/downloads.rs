//! Records the download of a file from an answer folder, before it begins and once the file is stored. Every statement
//! is safe to repeat.

use serde::Deserialize;
use sqlx::types::Json;
use time::OffsetDateTime;
use uuid::Uuid;
use waybill_rules::answers::AnswerRules;
use waybill_rules::job::facts::Entry;

use super::fetching::{Round, stored_form};
use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::database::storable;

/// Another destination whose answers may be in the same folders.
pub struct Neighbor {
    pub id: Uuid,
    pub tenant: Uuid,
    pub readers: Vec<AnswerRules>,
    pub is_served: bool,
    /// It has sent a file within the period of a reader.
    pub expects_answers: bool,
}

impl Neighbor {
    /// Returns its readers for the file with this root and name, each with the file's name in its own directory.
    pub fn readers_of<'a>(&'a self, path: &'a str) -> impl Iterator<Item = (&'a AnswerRules, &'a str)> {
        let named = self.readers.iter().filter_map(|rules| Some((rules, path.strip_prefix(rules.root.as_deref()?)?)));
        named.filter(|(rules, name)| rules.name.matches(name))
    }
}

pub async fn neighbors(pool: &Pool, round: Round) -> Result<Vec<Neighbor>, StoreError> {
    const ACT: &str = "neighbors_of";
    let query = sqlx::query!(
        r#"-- store::neighbors_of
           SELECT neighbor AS "id!", tenant AS "tenant!", neighbor_rules AS "rules!", is_served AS "is_served!",
                  expects_answers AS "expects_answers!"
           FROM neighbors_of($1)"#,
        round.destination
    );
    let rows = run!(pool, ACT, query.fetch_all)?.into_iter();
    rows.map(|row| {
        let readers = AnswerRules::from_stored(&row.rules).map_err(|why| StoreError::unreadable(ACT, why))?;
        Ok(Neighbor {
            id: row.id,
            tenant: row.tenant,
            readers,
            is_served: row.is_served,
            expects_answers: row.expects_answers,
        })
    })
    .collect()
}

/// A file in an answer folder that is not stored yet.
pub struct NewFile {
    pub entry: Entry,
    pub listed_at: OffsetDateTime,
    /// The destinations that read it, beginning with the round's own.
    pub recipients: Vec<Uuid>,
    /// Its name in the directory of each recipient.
    pub names: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub enum DownloadStart {
    Begun,
    /// Another destination has stored the file for this one since it was listed.
    Stored,
    /// Another destination is downloading it.
    Busy,
}

/// Records that the file is about to be downloaded, which may remove it from the server.
pub async fn begin(pool: &Pool, round: Round, file: &NewFile) -> Result<DownloadStart, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::begin_download
           SELECT to_jsonb(begin_download($1, $2, $3, $4, $5, $6)) AS "start!: Json<DownloadStart>""#,
        round.token,
        &file.recipients,
        &file.names,
        stored_form(file.entry.bytes),
        stored_form(file.entry.modified),
        file.listed_at
    );
    Ok(run!(pool, "begin_download", query.fetch_one)?.0)
}

/// Ends a download that has stored nothing, and cannot have removed the file.
pub async fn abandon(pool: &Pool, file: &NewFile) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::end_download
         SELECT FROM end_download($1, $2)",
        &file.recipients,
        &file.names
    );
    run!(pool, "end_download", query.execute).map(drop)
}

/// Records a fetched file as an answer for each of its recipients. `upload` is its content, or `None` if it was too
/// large to fetch. `has_vanished` says that the server removed it when it was read.
pub async fn add_answer(
    pool: &Pool,
    file: &NewFile,
    upload: Option<Uuid>,
    has_vanished: bool,
) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::add_answer
         SELECT FROM add_answer($1, $2, $3, $4, $5, $6, $7)",
        &file.recipients,
        &file.names,
        stored_form(file.entry.bytes),
        stored_form(file.entry.modified),
        file.listed_at,
        upload,
        has_vanished
    );
    run!(pool, "add_answer", query.execute).map(drop)
}

/// A download that an earlier round began and did not finish.
pub struct UnfinishedDownload {
    pub name: String,
    token: Uuid,
}

pub async fn unfinished(pool: &Pool, round: Round) -> Result<Vec<UnfinishedDownload>, StoreError> {
    let query = sqlx::query_as!(
        UnfinishedDownload,
        r#"-- store::unfinished_downloads
           SELECT file_name AS "name!", round_token AS "token!" FROM unfinished_downloads($1)"#,
        round.destination
    );
    run!(pool, "unfinished_downloads", query.fetch_all)
}

/// Records that the file of an unfinished download is gone, as an unreadable answer with the reason `why`.
pub async fn report_lost(pool: &Pool, round: Round, lost: &UnfinishedDownload, why: &str) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::report_lost_download
         SELECT FROM report_lost_download($1, $2, $3, $4)",
        round.destination,
        lost.name,
        lost.token,
        storable::text(why)
    );
    run!(pool, "report_lost_download", query.execute).map(drop)
}
