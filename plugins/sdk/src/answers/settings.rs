//! A reader's settings, with errors that an operator can act on.

use std::fmt::Display;
use std::str::FromStr;

use crate::settings::{one_of, parsed, value_of, yes_or_no};
use crate::{Failure, Setting};

/// The settings under `[answers.options]`.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Settings(Vec<Setting>);

impl From<Vec<Setting>> for Settings {
    fn from(settings: Vec<Setting>) -> Self {
        Self(settings)
    }
}

impl Settings {
    /// The setting's value, if it is set.
    pub fn setting(&self, name: &str) -> Option<&str> {
        value_of(&self.0, name)
    }

    /// The setting's value, or the word that stands for it where it is not set.
    pub fn setting_or<'a>(&'a self, name: &str, default: &'a str) -> &'a str {
        self.setting(name).unwrap_or(default)
    }

    /// The setting's value, which must be set and not empty.
    pub fn required(&self, name: &str) -> Result<&str, Failure> {
        let missing = || Failure::Invalid(format!("the setting {name:?} is missing: set it under [answers.options]"));
        self.setting(name).filter(|value| !value.is_empty()).ok_or_else(missing)
    }

    /// The setting's value as another type, if it is set.
    pub fn parsed<T: FromStr<Err: Display>>(&self, name: &str) -> Result<Option<T>, Failure> {
        parsed(&self.0, name)
    }

    /// A setting that is one of some words, and what each means. The first is what an absent setting means.
    pub fn one_of<T: Copy>(&self, name: &str, words: &[(&str, T)]) -> Result<T, Failure> {
        one_of(&self.0, name, words)
    }

    /// A setting that says yes or no.
    pub fn yes_or_no(&self, name: &str, default: bool) -> Result<bool, Failure> {
        yes_or_no(&self.0, name, default)
    }
}
