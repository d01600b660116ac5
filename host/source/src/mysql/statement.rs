//! Prepares and executes statements, and reads what describes their results.

use super::login::Connection;
use super::wire::{Fields, Malformed, WireError, put_counted};

const QUERY: u8 = 0x03;
const PREPARE: u8 = 0x16;
const EXECUTE: u8 = 0x17;
const CLOSE: u8 = 0x19;
/// The first byte of the packet that ends a result. Other statements end with a packet that begins with zero.
pub(super) const END_OF_ROWS: u8 = 0xfe;

pub(super) struct Statement {
    id: [u8; 4],
    pub placeholders: usize,
    /// Types that depend on a parameter are known only when it is executed.
    pub columns: Vec<ColumnDefinition>,
    pub warnings: u16,
}

/// What becomes of the leading zeros of a column that is declared with `ZEROFILL`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ZeroFill {
    None,
    /// An integer is padded to the column's width.
    Padded,
    /// Builders compute with a `DECIMAL`, `FLOAT` or `DOUBLE`, so they get it without the zeros.
    Dropped,
}

pub(super) struct ColumnDefinition {
    pub name: String,
    /// Its database and table, unless it is computed.
    pub table: Option<(String, String)>,
    /// Its name in that table.
    pub stored_name: String,
    /// The protocol's number for its type.
    pub code: u8,
    pub width: u32,
    pub is_unsigned: bool,
    pub zero_fill: ZeroFill,
    pub is_binary: bool,
    /// MariaDB's JSON, which is otherwise a text.
    pub is_json: bool,
}

/// What the server says at the end of a statement.
pub(super) struct Ending {
    pub warnings: u16,
    /// One letter for each thing that the transaction has done so far, if that has changed. `T` is there from its start,
    /// and `r` once it has read a table outside of the snapshot.
    pub transaction: Option<Vec<u8>>,
}

impl Connection {
    /// Runs one of the driver's own statements. A null in its rows is returned as an empty text.
    pub async fn query(&mut self, sql: &str) -> Result<(Vec<Vec<String>>, Ending), WireError> {
        self.query_with_names(sql).await.map(|(_, rows, ending)| (rows, ending))
    }

    /// Also returns the names of the columns. A null is an empty text.
    pub async fn query_with_names(&mut self, sql: &str) -> Result<(Vec<String>, Vec<Vec<String>>, Ending), WireError> {
        const NULL: u8 = 0xfb;
        self.wire.command(QUERY, sql.as_bytes()).await?;
        let first = self.wire.receive().await?;
        if first.starts_with(&[0]) {
            return Ok((Vec::new(), Vec::new(), Ending::read(first)?));
        }
        let count = Fields(first).count()?;
        let names = self.columns(count).await?.into_iter().map(|column| column.name).collect();
        let mut rows = Vec::new();
        loop {
            let payload = self.wire.receive().await?;
            if payload.starts_with(&[END_OF_ROWS]) {
                return Ok((names, rows, Ending::read(payload)?));
            }
            let mut fields = Fields(payload);
            let values = (0..count).map(|_| {
                if fields.0.starts_with(&[NULL]) {
                    fields.take(1).map(|_| String::new())
                } else {
                    fields.counted().map(|text| String::from_utf8_lossy(text).into_owned())
                }
            });
            rows.push(values.collect::<Result<_, _>>()?);
        }
    }

    pub async fn prepare(&mut self, sql: &str) -> Result<Statement, WireError> {
        self.wire.command(PREPARE, sql.as_bytes()).await?;
        let mut fields = Fields(self.wire.receive().await?.strip_prefix(&[0]).ok_or(Malformed)?);
        let (id, columns, placeholders) = (fields.array()?, fields.u16()?, usize::from(fields.u16()?));
        fields.take(1)?;
        let warnings = fields.u16()?;
        self.columns(placeholders).await?;
        Ok(Statement { id, placeholders, columns: self.columns(columns.into()).await?, warnings })
    }

    /// Executes a statement that has columns, with a text for each placeholder. Its rows are the next packets.
    pub async fn execute(
        &mut self,
        statement: &Statement,
        values: &[String],
    ) -> Result<Vec<ColumnDefinition>, WireError> {
        const TEXT: [u8; 2] = [0xfd, 0];
        // It runs once, without a cursor.
        let mut arguments = [statement.id.as_slice(), &[0, 1, 0, 0, 0]].concat();
        if !values.is_empty() {
            // No value is null, and the types follow.
            arguments.extend(std::iter::repeat_n(0, values.len().div_ceil(8)).chain([1]));
            arguments.extend(TEXT.repeat(values.len()));
            for value in values {
                put_counted(&mut arguments, value.as_bytes());
            }
        }
        self.wire.command(EXECUTE, &arguments).await?;
        match Fields(self.wire.receive().await?).count()? {
            0 => Err(WireError::Unsupported("it returns no rows; write a SELECT".to_owned())),
            count => self.columns(count).await,
        }
    }

    /// Frees a statement. The server does not answer.
    pub async fn close(&mut self, statement: &Statement) -> Result<(), WireError> {
        self.wire.command(CLOSE, &statement.id).await
    }

    async fn columns(&mut self, count: usize) -> Result<Vec<ColumnDefinition>, WireError> {
        let mut columns = Vec::new();
        for _ in 0..count {
            columns.push(ColumnDefinition::read(self.wire.receive().await?, self.has_extended_types)?);
        }
        Ok(columns)
    }
}

impl ColumnDefinition {
    pub fn read(payload: &[u8], has_extended_types: bool) -> Result<Self, Malformed> {
        const BINARY: u16 = 63;
        const UNSIGNED: u16 = 1 << 5;
        const ZEROFILL: u16 = 1 << 6;
        let mut fields = Fields(payload);
        let mut text = || fields.counted().map(|bytes| String::from_utf8_lossy(bytes).into_owned());
        let (_catalog, database, _alias, table) = (text()?, text()?, text()?, text()?);
        let (name, stored_name) = (text()?, text()?);
        let is_json = has_extended_types && fields.counted()?.ends_with(b"\x01\x04json");
        let mut fields = Fields(fields.counted()?);
        let (character_set, width, code, flags) = (fields.u16()?, fields.u32()?, fields.u8()?, fields.u16()?);
        let zero_fill = match code {
            _ if flags & ZEROFILL == 0 => ZeroFill::None,
            // The protocol's codes for TINYINT, SMALLINT, INT, BIGINT and MEDIUMINT.
            1..=3 | 8 | 9 if width > 1 => ZeroFill::Padded,
            // The codes for the old DECIMAL, FLOAT, DOUBLE and DECIMAL.
            0 | 4 | 5 | 246 => ZeroFill::Dropped,
            // A `YEAR` has that flag too.
            _ => ZeroFill::None,
        };
        Ok(Self {
            name,
            table: (!table.is_empty()).then_some((database, table)),
            stored_name,
            code,
            width,
            zero_fill,
            is_unsigned: flags & UNSIGNED != 0,
            is_binary: character_set == BINARY,
            is_json,
        })
    }
}

impl Ending {
    pub fn read(payload: &[u8]) -> Result<Self, Malformed> {
        const STATE_CHANGED: u16 = 1 << 14;
        const TRANSACTION_STATE: u8 = 5;
        let mut fields = Fields(payload);
        // The status comes after the packet's kind, the number of changed rows and the last id.
        fields.u8()?;
        fields.count()?;
        fields.count()?;
        let status = fields.u16()?;
        let mut ending = Self { warnings: fields.u16()?, transaction: None };
        if status & STATE_CHANGED != 0 {
            fields.counted()?;
            let mut changes = Fields(fields.counted()?);
            while !changes.0.is_empty() {
                if let (TRANSACTION_STATE, change) = (changes.u8()?, changes.counted()?) {
                    ending.transaction = Some(Fields(change).counted()?.to_vec());
                }
            }
        }
        Ok(ending)
    }
}
