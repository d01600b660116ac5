//! The CSV builder's own sources between the host's source and spool, without WebAssembly.

use std::time::Instant;

use waybill_guest::table::{Format as _, pick};
use waybill_guest::{Batch, Column};
use waybill_source::{Database, Queries, Query};
use waybill_spool::Spool;

use crate::options::Options;
use crate::table::Csv;

pub async fn build(spool: Spool, database: String, sql: String) -> anyhow::Result<String> {
    let query = ("rows".to_owned(), Query { sql, database: Database::Url(database) });
    let queries = Queries::new(uuid::Uuid::nil(), [query].into()).without_tenant(["rows".to_owned()].into());
    let began = Instant::now();
    let (mut source, mut draft) = (queries.open("rows", &[]).await?, spool.create(1 << 30)?);
    let columns: Vec<_> =
        source.columns().iter().map(|one| Column { name: one.name.clone(), of: one.of.clone() }).collect();
    let options = Options::read(&waybill_guest::testing::job(&[]))?;
    let (mut csv, mut bytes) = (Csv::new(&options, pick(&options.columns, &columns, "rows")?), Vec::new());
    csv.begin(&mut bytes)?;
    while let waybill_source::Batch { text, cells } = source.next_batch().await?
        && !cells.is_empty()
    {
        let batch = Batch { text, cells };
        for first in (0..batch.cells.len()).step_by(columns.len()) {
            csv.packed_row(0, &batch, first, &mut bytes)?;
        }
        if bytes.len() >= 256 << 10 {
            draft.write(&bytes).await?;
            bytes.clear();
        }
    }
    draft.write(&bytes).await?;
    let file = draft.finish().await?;
    Ok(format!("{} {}", began.elapsed().as_secs_f64(), file.bytes()))
}
