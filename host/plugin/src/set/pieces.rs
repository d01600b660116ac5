//! Builds the pieces of a run: a file for each value of a column, or for each so many rows or bytes.
//!
//! Each piece is built under its own delivery key. All of them are packed into one file of the spool.

use std::collections::HashMap;
use std::sync::Arc;

use waybill_bundle::{DataMember, Member, Split};
use waybill_rules::job::delivery_key::check_delivery_key;
use waybill_rules::job::names::fold_name;
use waybill_rules::job::portable_name;
use waybill_rules::pieces::{MOST_PIECES, MOST_ROWS, piece_key};

use super::split::{BuiltPart, Part};
use super::{SetBuild, invalid};
use crate::bundle::{Bundle, has_recipients};
use crate::destination::Destination;
use crate::destination::spooled_query::SpooledQuery;
use crate::outgoing_file::{OutgoingFile, Piece};
use crate::sandbox::call_error::CallError;

const MOST_VALUE_BYTES: usize = 100;

/// A result without rows gives no file. `destination` is the member's own copy.
pub(super) async fn files<'a>(
    build: &mut SetBuild<'a>,
    member: &'a Member,
    (data, split): (&DataMember, &Split),
    mut destination: Destination,
) -> Result<Vec<OutgoingFile>, CallError> {
    if Bundle::must_encrypt_member(member, &destination, false) {
        has_recipients(&destination)?;
    }
    let query = SpooledQuery::new(&data.query, Arc::clone(&destination.source), build.spool.clone(), Arc::default());
    let mut number = destination.inputs.pieces_before;
    destination.part = Some(number + 1);
    // The builder supplies the query's parameters, so it is first called without rows. It may well fail on that.
    let opening = build.data_file(data, &destination, query.with_rows(0..0), "empty", u64::MAX).await.map(drop);
    let columns = query.columns().await;
    if columns.is_empty() {
        opening?;
    }
    let all_rows = build.source_wait.during(query.rows_at_least(u64::MAX)).await?;
    let most_rows = split.rows.unwrap_or(MOST_ROWS);
    let mut groups = match &split.by {
        Some(column) => groups(&query, &columns, column).await?,
        None if all_rows.div_ceil(most_rows) > MOST_PIECES as u64 => return Err(too_many()),
        None => Vec::new(),
    }
    .into_iter();

    let mut pack = build.spool.create(u64::MAX).map_err(of_host)?;
    let nothing = build.draft(0)?.finish().await.map_err(of_host)?;
    let (mut files, mut first_row, mut guess) = (Vec::new(), 0, 1);
    while first_row < all_rows {
        if files.len() == MOST_PIECES {
            return Err(too_many());
        }
        number += 1;
        destination.part = Some(number);
        let (value, rows_of_value) = groups.next().unzip();
        let about = |error: CallError| error.about(&format!("the piece that begins at due row {}", first_row + 1));
        let name = build.begin_piece(member, number, value.clone()).map_err(about)?;
        let part = Part { data, destination: &destination, query: &query, name: &name, first_row };
        let BuiltPart { mut file, rows, .. } =
            part.within(build, rows_of_value.unwrap_or(most_rows), split.bytes, guess).await.map_err(about)?;
        let reported = file.rows.filter(|_| !build.bundle.manifest.merges_rows()).unwrap_or(rows);
        file.rows_read.get_or_insert_default().insert(data.query.clone(), first_row..first_row + rows);
        file.piece = Some(Piece {
            key: build.values.key.clone(),
            value,
            serial: build.values.serial,
            rows,
            dropped: rows.saturating_sub(reported),
        });
        let mut file = build.accept(member, Some(number), name, file);
        let sealed = pack.pack(&file.file).await.map_err(of_host)?;
        let is_plain = file.content.sha256() == file.file.sha256();
        let content = if is_plain { sealed } else { pack.pack(&file.content).await.map_err(of_host)? };
        let labels = match file.reference.of_rows.first_mut() {
            Some(labels) => {
                Some(pack.pack(&std::mem::replace(&mut labels.file, nothing.clone())).await.map_err(of_host)?)
            }
            None => None,
        };
        files.push((OutgoingFile { file: nothing.clone(), content: nothing.clone(), ..file }, sealed, content, labels));
        (first_row, guess) = (first_row + rows, rows);
        build.values.serial = build.values.serial.map(|serial| serial + 1);
        destination.inputs.serial = build.values.serial;
    }
    let pack = pack.finish().await.map_err(of_host)?;
    let unpacked = files.into_iter().map(|(mut file, sealed, content, labels)| {
        if let Some((own, packed)) = file.reference.of_rows.first_mut().zip(labels) {
            own.file = pack.unpack(packed);
        }
        OutgoingFile { file: pack.unpack(sealed), content: pack.unpack(content), ..file }
    });
    Ok(unpacked.collect())
}

impl<'a> SetBuild<'a> {
    /// Gives the next file its key and its value, and returns its name.
    fn begin_piece(&mut self, member: &'a Member, number: u32, value: Option<String>) -> Result<String, CallError> {
        let (key, manifest) = (piece_key(&self.job.delivery_key, number), &self.bundle.manifest);
        check_delivery_key(&key).map_err(|why| invalid(format!("its key {why}; give the job a shorter key")))?;
        if let Some(pattern) = manifest.names.key.as_ref().filter(|pattern| !pattern.accepts(&key)) {
            return Err(invalid(format!(
                "its key {key} does not match `key` under [names] in partner.toml, {pattern}; let that end in (-p[0-9]+)?"
            )));
        }
        (self.values.key, self.value) = (key, value);
        let name = self.take_name(member, Some(number))?;
        match portable_name::problem(&name).filter(|_| !self.bundle.manifest.contract.any_names) {
            Some(why) => Err(invalid(format!("its name {why}; {}", portable_name::REMEDY))),
            None => Ok(name),
        }
    }
}

/// The values of a column in their order, each with the number of its rows. An error quotes no value.
async fn groups(query: &SpooledQuery, columns: &[String], column: &str) -> Result<Vec<(String, u64)>, CallError> {
    let at = columns.iter().position(|name| name == column).ok_or_else(|| {
        invalid(format!("`pieces` names the column {column}, and the query has only {}", columns.join(", ")))
    })?;
    let (mut groups, mut first_rows, mut row) = (Vec::<(String, u64)>::new(), HashMap::new(), 0);
    loop {
        let batch = query.batch(row..u64::MAX, columns.len()).await.map_err(of_host)?;
        if batch.cells.is_empty() {
            return Ok(groups);
        }
        for value in (at..batch.cells.len()).step_by(columns.len()).map(|cell| batch.text_at(cell)) {
            row += 1;
            let fault = |what: &str| Err(invalid(format!("in due row {row}, the value of {column} {what}")));
            if let Some((_, rows)) = groups.last_mut().filter(|(last, _)| last == value) {
                *rows += 1;
                if *rows > MOST_ROWS {
                    return fault(&format!("has more than {MOST_ROWS} rows, which is too many for one piece"));
                }
            } else if let Some(why) = unfit_for_a_name(value) {
                return fault(&format!("{why}, so it cannot name a file; correct it at the source or in the query"));
            } else if let Some(first) = first_rows.insert(fold_name(value), row) {
                return fault(&if groups.iter().any(|(other, _)| other == value) {
                    format!(
                        "is the same as in row {first}, but rows with other values come in between; start the query's \
                         ORDER BY with {column}"
                    )
                } else {
                    format!(
                        "differs from that of row {first} only in letter case, so their files could get one name; make them differ, or make them equal with upper()"
                    )
                });
            } else if groups.len() == MOST_PIECES {
                return Err(too_many());
            } else {
                groups.push((value.to_owned(), 1));
            }
        }
    }
}

fn unfit_for_a_name(value: &str) -> Option<String> {
    if value.is_empty() {
        Some("is null or empty".to_owned())
    } else if value.len() > MOST_VALUE_BYTES {
        Some(format!("has more than {MOST_VALUE_BYTES} bytes"))
    } else if value.starts_with('.') || value.trim() != value {
        Some("starts with a dot, or starts or ends with a space".to_owned())
    } else {
        check_delivery_key(value).err()
    }
}

fn too_many() -> CallError {
    invalid(format!(
        "the run would have more than {MOST_PIECES} pieces; select fewer rows, or cap them with `max_rows`"
    ))
}

fn of_host(error: impl std::error::Error) -> CallError {
    CallError::host(error.to_string())
}
