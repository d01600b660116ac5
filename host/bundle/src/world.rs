//! The three kinds of plugins.

use serde::Serialize;

use crate::part::Part;

/// A world of the plugin interface: one of the two parts that every bundle needs, or the optional reader of answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum World {
    Builder,
    Destination,
    Answers,
}

impl World {
    pub const ALL: [Self; 3] = [Self::Builder, Self::Destination, Self::Answers];

    /// The name of its WIT world, of its table in `partner.toml`, and of its source directory.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Builder => Part::Builder.name(),
            Self::Destination => Part::Destination.name(),
            Self::Answers => "answers",
        }
    }

    /// What such a plugin is called in a sentence.
    pub const fn noun(self) -> &'static str {
        match self {
            Self::Builder | Self::Destination => self.name(),
            Self::Answers => "reader",
        }
    }

    /// The file of its component, unless the manifest names another.
    pub const fn component(self) -> &'static str {
        match self {
            Self::Builder => Part::Builder.component(),
            Self::Destination => Part::Destination.component(),
            Self::Answers => "answers.wasm",
        }
    }
}

impl From<Part> for World {
    fn from(part: Part) -> Self {
        match part {
            Part::Builder => Self::Builder,
            Part::Destination => Self::Destination,
        }
    }
}
