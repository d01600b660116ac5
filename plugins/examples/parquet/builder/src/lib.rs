//! Writes the rows of a query as Parquet, with the query's column names and types.

mod columns;

use std::sync::Arc;

use parquet::basic::Compression;
use parquet::errors::ParquetError;
use parquet::file::properties::WriterProperties;
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::types::Type;
use waybill_guest::{Builder, Built, Declaration, Failure, Job, Output, Row, rows};

/// Only one group of rows is in memory at a time.
const ROWS_IN_A_GROUP: usize = 20_000;

struct Parquet;

impl Builder for Parquet {
    fn settings() -> Option<Vec<Declaration>> {
        Some(vec![Declaration::text("query").required()])
    }

    fn build(job: &Job, output: &mut Output<'_>) -> Result<Built, Failure> {
        let mut rows = rows(job.required("query")?, &job.scope)?;
        let columns = rows.columns().to_vec();
        let fields = columns.iter().map(|column| columns::field(column).map(Arc::new));
        let fields = fields.collect::<Result<_, _>>().map_err(failure)?;
        let schema = Type::group_type_builder("rows").with_fields(fields).build().map_err(failure)?;
        let properties = WriterProperties::builder().set_compression(Compression::SNAPPY).build();
        let mut file = SerializedFileWriter::new(output, Arc::new(schema), Arc::new(properties)).map_err(failure)?;
        let mut count = 0;
        loop {
            let group: Vec<Row> = rows.by_ref().take(ROWS_IN_A_GROUP).collect::<Result<_, _>>()?;
            if group.is_empty() {
                break;
            }
            let mut writer = file.next_row_group().map_err(failure)?;
            for (place, column) in columns.iter().enumerate() {
                let mut chunk = writer.next_column().map_err(failure)?.ok_or("the schema lacks a column")?;
                let values = group.iter().map(|row| &row[place]);
                columns::write(&mut chunk, column, values).map_err(|failure| failure.about(&column.name))?;
                chunk.close().map_err(failure)?;
            }
            writer.close().map_err(failure)?;
            count += group.len() as u64;
        }
        file.close().map_err(failure)?;
        Ok(Built { rows: count })
    }
}

fn failure(error: ParquetError) -> Failure {
    error.to_string().into()
}

waybill_guest::export_builder!(Parquet);
