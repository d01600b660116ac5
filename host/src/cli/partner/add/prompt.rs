//! Questions to the person at the terminal. Without one, every question stays unanswered.

use std::io::{IsTerminal as _, Write as _};

use anyhow::ensure;

use crate::cli::arguments::UsageError;

#[derive(Debug, Clone, Copy)]
pub(super) struct Prompt {
    interactive: bool,
}

impl Prompt {
    pub fn new(no_input: bool) -> Self {
        Self { interactive: !no_input && std::io::stdin().is_terminal() }
    }

    /// Introduces the next questions.
    pub fn say(self, text: &str) -> anyhow::Result<()> {
        if self.interactive {
            writeln!(std::io::stderr(), "\n{text}")?;
        }
        Ok(())
    }

    /// Asks until `parse` accepts the answer. An empty line is no answer.
    pub fn ask<T>(self, question: &str, parse: fn(&str) -> Result<T, String>) -> anyhow::Result<Option<T>> {
        if !self.interactive {
            return Ok(None);
        }
        loop {
            write!(std::io::stderr(), "{question} ")?;
            let mut line = String::new();
            ensure!(std::io::stdin().read_line(&mut line)? > 0, "the input ended; no bundle was written");
            if line.trim().is_empty() {
                return Ok(None);
            }
            match parse(line.trim()) {
                Ok(answer) => return Ok(Some(answer)),
                Err(why) => writeln!(std::io::stderr(), "  {why}")?,
            }
        }
    }

    /// Asks for what no option has given.
    pub fn fill<T>(
        self,
        answer: &mut Option<T>,
        question: &str,
        parse: fn(&str) -> Result<T, String>,
    ) -> anyhow::Result<()> {
        if answer.is_none() {
            *answer = self.ask(question, parse)?;
        }
        Ok(())
    }

    /// Asks for a text without which there is no bundle. `missing` says which options give it.
    pub fn require(self, question: &str, missing: &str) -> anyhow::Result<String> {
        self.ask(question, |text| Ok(text.to_owned()))?.ok_or_else(|| UsageError(missing.to_owned()).into())
    }
}

pub(super) fn yes_or_no(text: &str) -> Result<bool, String> {
    match text.to_lowercase().as_str() {
        "y" | "yes" | "true" => Ok(true),
        "n" | "no" | "false" => Ok(false),
        _ => Err("answer yes or no".to_owned()),
    }
}
