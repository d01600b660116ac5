//! Builds the file of a member that has a query, or its parts if it is split.
//!
//! The builder is called once for each part, and sees only that part's rows. So each part is a whole file with its own
//! header and totals, whatever the builder.

use std::sync::Arc;

use waybill_bundle::{DataMember, MOST_FILES, Member};

use super::{SetBuild, invalid};
use crate::bundle::{Bundle, has_recipients};
use crate::destination::Destination;
use crate::destination::spooled_query::SpooledQuery;
use crate::outgoing_file::OutgoingFile;
use crate::sandbox::call_error::{CallError, LimitKind};

/// `destination` is the member's own copy.
pub(super) async fn files<'a>(
    build: &mut SetBuild<'a>,
    member: &'a Member,
    data: &DataMember,
    mut destination: Destination,
) -> Result<Vec<OutgoingFile>, CallError> {
    if Bundle::must_encrypt_member(member, &destination, build.is_archive) {
        has_recipients(&destination)?;
    }
    let source = Arc::clone(&destination.source);
    let Some(split) = &data.split else {
        let name = build.take_name(member, None)?;
        let file = build.data_file(data, &destination, source, &name, u64::MAX).await?;
        return Ok(vec![build.accept(member, None, name, file)]);
    };
    let query = SpooledQuery::new(&data.query, source, build.spool.clone(), Arc::default());
    let (mut files, mut first_row, mut guess, mut number) = (Vec::new(), 0, 1, 0);
    loop {
        number += 1;
        destination.part = Some(number);
        let name = build.take_name(member, Some(number))?;
        let part = Part { data, destination: &destination, query: &query, name: &name, first_row };
        let built = part.within(build, split.rows.unwrap_or(u64::MAX), split.bytes, guess).await;
        let subject = format!("part {number}, which begins at row {} of the query", first_row + 1);
        let BuiltPart { mut file, rows, is_last } = built.map_err(|error| error.about(&subject))?;
        file.rows_read.get_or_insert_default().insert(data.query.clone(), first_row..first_row + rows);
        files.push(build.accept(member, Some(number), name, file));
        if is_last {
            return Ok(files);
        }
        (first_row, guess) = (first_row + rows, rows);
        query.forget_before(first_row).await;
        let needed = (query.rows_at_least(0).await? - first_row).div_ceil(split.rows.unwrap_or(u64::MAX));
        if needed > build.spare_files as u64 {
            return Err(invalid(format!(
                "the set would have more than {MOST_FILES} files; raise the number in `split`, or select fewer rows"
            )));
        }
        build.spare_files -= 1;
    }
}

pub(super) struct Part<'a> {
    pub data: &'a DataMember,
    pub destination: &'a Destination,
    pub query: &'a SpooledQuery,
    pub name: &'a str,
    /// Counted from 0.
    pub first_row: u64,
}

pub(super) struct BuiltPart {
    pub file: OutgoingFile,
    /// How many rows of the query it has used up.
    pub rows: u64,
    pub is_last: bool,
}

impl Part<'_> {
    async fn with_rows(&self, build: &mut SetBuild<'_>, most: u64, limit_bytes: u64) -> Result<BuiltPart, CallError> {
        let end = self.first_row.saturating_add(most);
        let source = self.query.with_rows(self.first_row..end);
        let file = build.data_file(self.data, self.destination, source, self.name, limit_bytes).await;
        let file = self.query.fault().map_or(file, Err)?;
        let known = build.source_wait.during(self.query.rows_at_least(end.saturating_add(1))).await?;
        Ok(BuiltPart { file, rows: known.min(end) - self.first_row, is_last: known <= end })
    }

    /// Rebuilds the part with different numbers of rows until it fits the size limit and is nearly full. The size is known
    /// only after compression and encryption. The first guess is the previous part's number of rows, which is usually
    /// right.
    pub async fn within(
        &self,
        build: &mut SetBuild<'_>,
        most_rows: u64,
        most_bytes: Option<u64>,
        guess: u64,
    ) -> Result<BuiltPart, CallError> {
        let Some(most) = most_bytes else { return self.with_rows(build, most_rows, u64::MAX).await };
        // An attempt that is far too large is given up early. Compression may still make it fit, so it gets more room.
        let room = most.saturating_mul(if self.destination.compresses() { 64 } else { 2 });
        let (mut search, mut rows, mut best) = (RowSearch::new(most), guess, None);
        loop {
            let bytes = match self.with_rows(build, rows, if rows == 1 { u64::MAX } else { room }).await {
                Ok(part) if part.file.file.bytes() <= most && (part.is_last || part.rows == most_rows) => {
                    return Ok(part);
                }
                Ok(part) if part.file.file.bytes() <= most => Some(best.insert(part).file.file.bytes()),
                Ok(part) if part.rows <= 1 => {
                    let (bytes, with) = (part.file.file.bytes(), if part.rows == 0 { "no" } else { "only that" });
                    let key = if build.bundle.manifest.pieces().is_some() { "pieces" } else { "split" };
                    return Err(invalid(format!(
                        "with {with} row the file has {bytes} bytes, and `{key}` allows {most}; raise that number"
                    )));
                }
                Ok(part) => {
                    rows = part.rows;
                    Some(part.file.file.bytes())
                }
                Err(CallError::Limit { limit: LimitKind::Output, .. }) if rows > 1 => None,
                Err(error) => return Err(error),
            };
            match search.next(rows, bytes) {
                Some(next) => rows = next.min(most_rows),
                None => return best.ok_or_else(|| CallError::host("no number of rows fits into the part")),
            }
        }
    }
}

/// Searches for a number of rows that fills at least nine tenths of a part.
struct RowSearch {
    most_bytes: u64,
    /// The most rows that are known to fit.
    fits: u64,
    /// The fewest rows that are known not to fit.
    too_many: Option<u64>,
    tries: u32,
}

impl RowSearch {
    /// Rows differ in size, so an estimate can go on missing. After this many, the range is halved instead.
    const ESTIMATES: u32 = 6;

    const fn new(most_bytes: u64) -> Self {
        Self { most_bytes, fits: 0, too_many: None, tries: 0 }
    }

    /// Takes the size that these rows gave, or `None` if it was far too large. Returns the rows to try next, or `None`
    /// if the last try that fitted is the result.
    fn next(&mut self, rows: u64, bytes: Option<u64>) -> Option<u64> {
        match bytes {
            Some(bytes) if bytes > self.most_bytes => self.too_many = Some(rows),
            Some(bytes) if bytes >= self.most_bytes - self.most_bytes / 10 => return None,
            Some(_) => self.fits = rows,
            None => self.too_many = Some(rows),
        }
        self.tries += 1;
        let aim = u128::from(self.most_bytes - self.most_bytes / 25);
        let estimate =
            bytes.map(|bytes| u64::try_from(u128::from(rows) * aim / u128::from(bytes.max(1))).unwrap_or(u64::MAX));
        let estimate = estimate.filter(|_| self.tries <= Self::ESTIMATES);
        match self.too_many {
            Some(too_many) if too_many <= self.fits + 1 => None,
            Some(too_many) => Some(estimate.unwrap_or(self.fits.midpoint(too_many)).clamp(self.fits + 1, too_many - 1)),
            None => Some(estimate.unwrap_or(rows.saturating_mul(2)).clamp(rows + 1, rows.saturating_mul(64))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_search_ends_soon_with_a_part_that_is_full_or_has_no_room_for_the_next_row() {
        const MOST: u64 = 1_000_000;
        let sizes: [fn(u64) -> u64; 4] = [
            |rows| 100 + 37 * rows,
            |rows| 850_000 + rows,
            |rows| rows.min(5000) + 300_000 * rows.saturating_sub(5000),
            |rows| 600_000 * rows,
        ];
        for (size, guess) in sizes.into_iter().flat_map(|size| [(size, 1), (size, 9_000_000)]) {
            let (mut search, mut next, mut best) = (RowSearch::new(MOST), Some(guess), 0);
            while let Some(rows) = next {
                best = if size(rows) <= MOST { rows } else { best };
                next = search.next(rows, Some(size(rows)).filter(|bytes| *bytes <= 2 * MOST));
            }
            assert!(best > 0 && (size(best) >= MOST / 10 * 9 || size(best + 1) > MOST), "{best}");
            assert!(search.tries < 30, "{}", search.tries);
        }
    }
}
