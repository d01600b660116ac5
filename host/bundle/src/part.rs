//! The two plugins that a bundle is made of.

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Part {
    Builder,
    Destination,
}

impl Part {
    pub const ALL: [Self; 2] = [Self::Builder, Self::Destination];

    /// The name of its WIT world, of its table in `partner.toml`, and of its source directory.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Builder => "builder",
            Self::Destination => "destination",
        }
    }

    /// The file of its component, unless the manifest names another.
    pub const fn component(self) -> &'static str {
        match self {
            Self::Builder => "builder.wasm",
            Self::Destination => "destination.wasm",
        }
    }
}

impl std::fmt::Display for Part {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}
