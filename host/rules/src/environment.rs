//! Environments, such as production: which one a database or destination belongs to, and which may be used together.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What an installation is for. The names are fixed, so that a misspelled one cannot pass for another environment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Environment {
    Development,
    Test,
    Staging,
    Production,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("an environment is one of development, test, staging and production")]
pub struct UnknownEnvironment;

impl Environment {
    pub const ALL: [Self; 4] = [Self::Development, Self::Test, Self::Staging, Self::Production];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Development => "development",
            Self::Test => "test",
            Self::Staging => "staging",
            Self::Production => "production",
        }
    }

    /// The environment that applies to a destination. One that names none counts as production, because it may be a
    /// real partner.
    pub fn or_production(named: Option<Self>) -> Self {
        named.unwrap_or(Self::Production)
    }

    /// True if a database in the first environment accepts a destination in the second.
    pub fn takes(database: Option<Self>, destination: Option<Self>) -> bool {
        database == destination || database == Some(Self::or_production(destination))
    }
}

impl fmt::Display for Environment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Environment {
    type Err = UnknownEnvironment;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::ALL.into_iter().find(|one| one.name() == text).ok_or(UnknownEnvironment)
    }
}
