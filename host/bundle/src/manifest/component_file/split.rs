//! How a member's rows are divided: by `split` into the parts of a set, or by `pieces` into deliveries of their own.

use serde::{Deserialize, Serialize};
use waybill_rules::pieces::MOST_ROWS;

use crate::text_template::TextTemplate;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Split {
    /// The most rows of one file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rows: Option<u64>,
    /// The most bytes of one file as it is sent, after compression and encryption.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    /// The column for each of whose values there is a piece.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    #[serde(skip_deserializing, skip_serializing_if = "std::ops::Not::not")]
    pub makes_pieces: bool,
}

impl Split {
    /// Checks a member's keys `split` and `pieces` against its name. An error has the invalid key.
    pub(super) fn checked(
        split: Option<Self>,
        pieces: Option<Self>,
        name: &TextTemplate,
    ) -> Result<Option<Self>, (&'static str, String)> {
        let fault = |key, what: &str| Err((key, what.to_owned()));
        let has_column = pieces.as_ref().is_some_and(|pieces| pieces.by.is_some());
        match (split, pieces) {
            (Some(_), Some(_)) => fault("pieces", "a member has either `split` or `pieces`; remove one"),
            (Some(Self { by: Some(_), .. }), None) => {
                fault("split", "a file for each value is a delivery of its own; write `pieces` in place of `split`")
            }
            _ if name.has("value") != has_column => fault(
                "name",
                "{value} in the name and `pieces = { by = \"COLUMN\" }` must be used together; add the missing one, \
                 or remove the other",
            ),
            (Some(split), None) if !split.has_size() => {
                fault("split", "`split` needs `rows`, `bytes` or both, with numbers of at least 1")
            }
            (split, None) => Ok(split),
            (None, Some(one))
                if (has_column && one.rows.or(one.bytes).is_some()) || !(has_column || one.has_size()) =>
            {
                fault(
                    "pieces",
                    "`pieces` needs either `by`, or else `rows`, `bytes` or both, with numbers of at least 1",
                )
            }
            (None, Some(one)) if one.rows > Some(MOST_ROWS) => {
                fault("pieces", &format!("a piece can have at most {MOST_ROWS} rows"))
            }
            (None, Some(_)) if !(has_column || name.has("key") || name.has("part") || name.has("serial")) => {
                fault("name", "all pieces would have the same name; add {key} to it, which differs for each")
            }
            (None, Some(one)) => Ok(Some(Self { makes_pieces: true, ..one })),
        }
    }

    fn has_size(&self) -> bool {
        self.rows.or(self.bytes).is_some() && ![self.rows, self.bytes].contains(&Some(0))
    }
}

/// For example "in parts of up to 1000 rows".
impl std::fmt::Display for Split {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if let Some(column) = &self.by {
            return write!(f, "in a piece for each value of {column}");
        }
        let sizes = [(self.rows, "rows"), (self.bytes, "bytes")];
        let sizes: Vec<_> = sizes.iter().filter_map(|(most, unit)| Some(format!("{} {unit}", (*most)?))).collect();
        write!(f, "in {} of up to {}", if self.makes_pieces { "pieces" } else { "parts" }, sizes.join(" and "))
    }
}
