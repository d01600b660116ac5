//! Questions to the person at the terminal. Without one, every question stays unanswered.

use std::io::{IsTerminal as _, Write as _};
use std::path::PathBuf;

use waybill_operations::OperationError;
use waybill_operations::actions::command_line;

use crate::cli::arguments::UsageError;
use crate::cli::output::Output;

/// Nobody can answer any more, so asking again is pointless.
#[derive(Debug, thiserror::Error)]
#[error("the input ended; no bundle was written")]
pub(super) struct InputEnded;

#[derive(Debug, Clone, Copy)]
pub(super) struct Prompt {
    interactive: bool,
}

impl Prompt {
    pub fn new(no_input: bool) -> Self {
        Self { interactive: !no_input && std::io::stdin().is_terminal() }
    }

    pub const fn is_interactive(self) -> bool {
        self.interactive
    }

    /// Introduces the next questions.
    pub fn say(self, text: &str) {
        if self.interactive {
            Output::new(false).notice(&format!("\n{text}"));
        }
    }

    /// Says what came of the last answer.
    pub fn reply(self, text: &str) {
        if self.interactive {
            Output::new(false).notice(&format!("  {}", text.replace('\n', "\n  ")));
        }
    }

    pub fn reply_with_error(self, error: &anyhow::Error) {
        self.reply(&in_words(error));
    }

    /// The closing words of an error that ends the command. At a terminal they are left out, because the dialogue
    /// continues.
    pub const fn giving_up(self, words: &str) -> &str {
        if self.interactive { "" } else { words }
    }

    /// Asks until `parse` accepts the answer. An empty line is no answer.
    pub fn ask<T>(self, question: &str, parse: impl Fn(&str) -> Result<T, String>) -> anyhow::Result<Option<T>> {
        if !self.interactive {
            return Ok(None);
        }
        loop {
            write!(std::io::stderr(), "{question} ").map_err(|_| InputEnded)?;
            let mut line = String::new();
            let answer = match std::io::stdin().read_line(&mut line) {
                Err(error) if error.kind() == std::io::ErrorKind::InvalidData => Err("this is not UTF-8".to_owned()),
                Ok(0) | Err(_) => return Err(InputEnded.into()),
                Ok(_) if line.trim().is_empty() => return Ok(None),
                Ok(_) => parse(line.trim()),
            };
            match answer {
                Ok(answer) => return Ok(Some(answer)),
                Err(why) => self.reply(&why),
            }
        }
    }

    /// Asks for what no option has given.
    pub fn fill<T>(
        self,
        answer: &mut Option<T>,
        question: &str,
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> anyhow::Result<()> {
        if answer.is_none() {
            *answer = self.ask(question, parse)?;
        }
        Ok(())
    }

    /// Asks for something without which there is no bundle. `missing` says which options give it.
    pub fn require<T>(
        self,
        question: &str,
        missing: &str,
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> anyhow::Result<T> {
        if !self.interactive {
            return Err(UsageError(missing.to_owned()).into());
        }
        loop {
            match self.ask(question, &parse)? {
                Some(answer) => return Ok(answer),
                None => self.reply("an answer is required; press Ctrl-C to quit without saving"),
            }
        }
    }
}

#[expect(clippy::unnecessary_wraps, reason = "it is a parser that accepts everything")]
pub(super) fn any_text(text: &str) -> Result<String, String> {
    Ok(text.to_owned())
}

pub(super) fn yes_or_no(text: &str) -> Result<bool, String> {
    match text.to_lowercase().as_str() {
        "y" | "yes" | "true" => Ok(true),
        "n" | "no" | "false" => Ok(false),
        _ => Err("answer yes or no".to_owned()),
    }
}

/// Parses the name of an existing file that was typed at a prompt, where no shell expands it.
pub(super) fn existing_file(text: &str) -> Result<PathBuf, String> {
    let path =
        text.strip_prefix("~/").zip(std::env::home_dir()).map_or_else(|| text.into(), |(rest, home)| home.join(rest));
    if path.is_file() { Ok(path) } else { Err("there is no such file".to_owned()) }
}

pub(super) fn in_words(error: &anyhow::Error) -> String {
    match error.downcast_ref() {
        Some(OperationError::Refused(refusal)) => command_line::message(&refusal.message),
        _ => format!("{error:#}"),
    }
}
