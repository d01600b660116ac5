//! What version 0.2.0 exported as `waybill::source`.

pub use waybill_source::{
    Column, Database, Described, FileRows, Queries, Query, Rows, RowsFault, SourceError, Value, check_query, parameters,
};
