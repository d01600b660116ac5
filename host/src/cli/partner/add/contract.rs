//! Asks about the contract. A term is written only if a person states it, never because the server check observed it.

use toml::Value;

use super::prompt::{Prompt, any_text, yes_or_no};
use crate::cli::arguments::UsageError;

const PUBLISHES_WHOLE: &str = "Once a file appears under its final name, is it always complete (never partly written)?";
const ONE_NAME_SPACE: &str = "Are renames on the server atomic (within one file system, never a copy and delete)?";
const MAY_REMOVE_TEMPORARIES: &str = "May Waybill delete its own temporary files after an interrupted upload?";
const COLLECTS: &str = "Might the partner move or delete a file as soon as it appears?";
const KEEPS: &str = "What is the minimum time that a delivered file stays in the folder? (such as 30m, 12h or 7d)";
const DONE_FILE: &str =
    "If the partner waits for an empty marker file after each delivery, what is its name? (such as {final}.done)";
const AGREEMENT: &str = "Where is this agreement documented? (such as a document, an email or a ticket)";

#[derive(Debug, clap::Args)]
pub(super) struct Answers {
    #[arg(long, help = PUBLISHES_WHOLE, value_name = "yes|no", value_parser = yes_or_no)]
    publishes_whole: Option<bool>,
    #[arg(long, help = ONE_NAME_SPACE, value_name = "yes|no", value_parser = yes_or_no)]
    one_name_space: Option<bool>,
    #[arg(long, help = MAY_REMOVE_TEMPORARIES, value_name = "yes|no", value_parser = yes_or_no)]
    may_remove_temporaries: Option<bool>,
    #[arg(long, help = COLLECTS, value_name = "yes|no", value_parser = yes_or_no)]
    collects: Option<bool>,
    #[arg(long, help = KEEPS, value_name = "TIME", value_parser = seconds)]
    keeps: Option<u32>,
    #[arg(long, help = DONE_FILE, value_name = "NAME", value_parser = done_file)]
    pub done_file: Option<String>,
    #[arg(long, help = AGREEMENT, value_name = "WORDS")]
    agreement: Option<String>,
    /// For a server that cannot prevent overwrites: a reference to the partner's confirmation that only Waybill writes
    /// these file names.
    #[arg(long, value_name = "WHERE")]
    sole_writer: Option<String>,
    /// For a server that cannot rename: a reference to the partner's confirmation that they see a file only after its
    /// upload is closed.
    #[arg(long, value_name = "WHERE")]
    whole_at_close: Option<String>,
    /// For a folder that hides uploaded files: a reference to the partner's confirmation that the server's success
    /// reply counts as delivery.
    #[arg(long, value_name = "WHERE")]
    drop_box: Option<String>,
    /// Confirm that the partner accepts the same file name for every delivery.
    #[arg(long)]
    pub names_reused: bool,
    /// For a reused file name: a reference to the partner's confirmation that a new file may overwrite the previous
    /// one.
    #[arg(long, value_name = "WHERE", requires = "names_reused")]
    pub overwrites_last: Option<String>,
    /// Use only this method to give a file its final name, if the partner's import depends on it.
    #[arg(long, value_name = "METHOD", value_parser = ["link", "rename"])]
    publish_by: Option<String>,
    /// How long the partner's virus scanner may lock an uploaded file, such as 10s.
    #[arg(long, value_name = "TIME", value_parser = seconds)]
    wait_before_publish: Option<u32>,
    /// Never read a delivered file back, for a server that removes a file once it is downloaded.
    #[arg(long)]
    no_read_back: bool,
}

impl Answers {
    /// Asks about the terms that the server check proposes. Returns the options for those that stay unanswered.
    pub fn propose(&mut self, advice: &str, prompt: Prompt) -> anyhow::Result<Vec<String>> {
        let mut open = Vec::new();
        for ((term, fact), answer) in waybill_remote::OPENING_TERMS.into_iter().zip([
            &mut self.sole_writer,
            &mut self.whole_at_close,
            &mut self.drop_box,
        ]) {
            if advice.contains(term) {
                prompt.fill(
                    answer,
                    &format!(
                        "To use this server, the partner must confirm that {fact}. Where is that documented? \
                         (Enter if it is not)"
                    ),
                    any_text,
                )?;
                open.extend(answer.is_none().then(|| format!("--{} WHERE", term.replace('_', "-"))));
            }
        }
        Ok(open)
    }

    /// The terms that most partners do not need, as far as they were given.
    fn rare_terms(&self) -> impl Iterator<Item = (&'static str, Value)> {
        [
            ("sole_writer", &self.sole_writer),
            ("whole_at_close", &self.whole_at_close),
            ("drop_box", &self.drop_box),
            ("publish_by", &self.publish_by),
            ("overwrites_last", &self.overwrites_last),
        ]
        .into_iter()
        .filter_map(|(key, answer)| Some((key, answer.clone()?.into())))
        .chain(self.names_reused.then(|| ("names_reused", true.into())))
        .chain(self.wait_before_publish.map(|seconds| ("wait_before_publish_seconds", seconds.into())))
    }

    /// Asks what the options left open.
    pub fn complete(&mut self, prompt: Prompt) -> anyhow::Result<()> {
        prompt.say(
            "What has the partner agreed to? Press Enter if you do not know: Waybill then does not rely on \
             it,\nand more interrupted deliveries must be settled manually.",
        );
        for (answer, question) in [
            (&mut self.publishes_whole, PUBLISHES_WHOLE),
            (&mut self.one_name_space, ONE_NAME_SPACE),
            (&mut self.may_remove_temporaries, MAY_REMOVE_TEMPORARIES),
            (&mut self.collects, COLLECTS),
        ] {
            prompt.fill(answer, &format!("{question} [yes/no]"), yes_or_no)?;
        }
        if self.collects != Some(true) {
            prompt.fill(&mut self.keeps, KEEPS, seconds)?;
        } else if self.keeps.is_some() {
            return Err(UsageError(
                "--keeps cannot be used if the partner may remove a file as soon as it appears; leave out \
                 --keeps"
                    .to_owned(),
            )
            .into());
        }
        prompt.fill(&mut self.agreement, AGREEMENT, any_text)
    }

    pub fn ask_for_done_file(&mut self, prompt: Prompt) -> anyhow::Result<()> {
        prompt.fill(&mut self.done_file, DONE_FILE, done_file)
    }

    /// Forgets the answers that [`Self::complete`] and [`Self::propose`] ask for.
    pub fn forget(&mut self) {
        (self.publishes_whole, self.one_name_space, self.may_remove_temporaries, self.collects) = Default::default();
        (self.keeps, self.agreement, self.sole_writer, self.whole_at_close, self.drop_box) = Default::default();
    }

    /// Each term with its question and its answer.
    fn terms(&self) -> [(&'static str, &'static str, Option<Value>); 5] {
        [
            ("publishes_whole", PUBLISHES_WHOLE, self.publishes_whole.map(Value::from)),
            ("one_name_space", ONE_NAME_SPACE, self.one_name_space.map(Value::from)),
            ("may_remove_temporaries", MAY_REMOVE_TEMPORARIES, self.may_remove_temporaries.map(Value::from)),
            ("collects", COLLECTS, self.collects.map(Value::from)),
            (
                "keeps_seconds",
                "What is the minimum time, in seconds, that a delivered file stays in the folder?",
                self.keeps.map(Value::from),
            ),
        ]
    }

    /// The `[contract]` of the manifest. An open question stays in it as a comment.
    pub fn toml(&self) -> String {
        let mut text =
            "# List only what the partner has agreed to. Waybill assumes nothing else.\n[contract]\n".to_owned();
        let agreement = ("agreement", AGREEMENT, self.agreement.clone().map(Value::from));
        for (key, question, answer) in [agreement].into_iter().chain(self.terms()) {
            text += &match answer {
                Some(answer) => format!("# {question}\n{key} = {answer}\n"),
                None => format!("# {question}\n# {key}: not answered\n"),
            };
        }
        text.extend(self.rare_terms().map(|(key, answer)| format!("{key} = {answer}\n")));
        if let Some(name) = &self.done_file {
            text += &format!("\n[[contract.auxiliary]]\nname = {}\ntrigger = true\n", Value::from(name.as_str()));
        }
        if self.no_read_back {
            text += "\n[limits]\n# Delivered files are never read back.\nread_back_mib = 0\n";
        }
        text
    }

    /// The terms that were promised.
    pub fn summary(&self) -> String {
        let promised =
            self.terms().into_iter().filter(|(.., answer)| !matches!(answer, None | Some(Value::Boolean(false))));
        let keys: Vec<&str> = promised.map(|(key, ..)| key).chain(self.rare_terms().map(|(key, _)| key)).collect();
        if keys.is_empty() { "nothing; partner.toml lists the open questions".to_owned() } else { keys.join(", ") }
    }
}

fn seconds(text: &str) -> Result<u32, String> {
    let seconds = humantime::parse_duration(text).ok().and_then(|time| u32::try_from(time.as_secs()).ok());
    seconds
        .filter(|seconds| *seconds > 0)
        .ok_or_else(|| "write a time with its unit, such as 30m, 12h or 7d".to_owned())
}

fn done_file(text: &str) -> Result<String, String> {
    if text.contains("{final") || text.contains("{key}") {
        return Ok(text.to_owned());
    }
    Err("write its name with {final}, {final.stem} or {key} in it, or nothing if there is no such file".to_owned())
}
