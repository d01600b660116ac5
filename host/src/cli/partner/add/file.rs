//! A new partner's file: its format, the builder's settings, and its name.

use std::path::PathBuf;

use anyhow::bail;
use waybill_rules::placeholders::Placeholder;

use super::contract::Answers;
use super::example::{EXAMPLES, Example};
use super::prompt::{Prompt, any_text, existing_file, yes_or_no};
use super::query::read_text;
use crate::cli::arguments::{UsageError, pair};

/// The built-in builders, each with the ending of its files.
const FORMATS: [(&str, &str); 7] = [
    ("csv", "csv"),
    ("fixed-width", "txt"),
    ("json-lines", "jsonl"),
    ("xml", "xml"),
    ("xlsx", "xlsx"),
    ("openpgp", "csv"),
    ("file", "dat"),
];

#[derive(Debug, clap::Args)]
pub(super) struct FileOptions {
    /// Start from a finished example: sepa or nacha for payments, x12 for an inventory advice.
    ///
    /// It includes a template, a reader for the partner's answers, and serial numbers. The command says which columns
    /// and which --option it needs. `--option answers=NAME` says what the answers are called, and `answers=none` reads
    /// none.
    #[arg(long, value_parser = EXAMPLES.each_ref().map(|example| example.name), hide_possible_values = true,
          conflicts_with_all = ["format", "finished_files"])]
    example: Option<String>,
    /// csv (the default), fixed-width, json-lines, xml, xlsx, openpgp, or file.
    ///
    /// With `file`, there is no query, and each job uploads a finished file.
    #[arg(long, value_parser = FORMATS.map(|(name, _)| name), hide_possible_values = true)]
    format: Option<String>,
    /// Allow jobs to upload a finished file instead of running the query.
    ///
    /// Whoever may create a job can then have a file of their choice delivered, and signed if the destination signs.
    #[arg(long, conflicts_with_all = ["row_key", "send"])]
    finished_files: bool,
    /// Encrypt each file with the partner's OpenPGP public key from this file.
    #[arg(long, value_name = "FILE")]
    encrypt_to: Option<PathBuf>,
    /// The text of that file, once it was read.
    #[arg(skip)]
    pub public_key: Option<String>,
    /// The file's name, with {key}, {date}, {time} or {serial} in it.
    ///
    /// {key} is the delivery key. {date:%d%m%y} has its own format, and {serial:6} has six digits. {date-1} is
    /// the day before, {date+1wd} the next working day, `{period_start}` the start of a scheduled period, and {scope.NAME} a
    /// parameter. Each name is used only once, unless you give --names-reused. The default is NAME-{key}.csv.
    #[arg(long, value_name = "NAME", value_parser = file_name)]
    file_name: Option<String>,
    /// Its name during the upload, with {attempt} in it. It must be one that the partner ignores.
    #[arg(long, value_name = "NAME", default_value = ".{attempt}.part")]
    pub temporary_name: String,
    /// A setting of the builder, such as `delimiter=;`. Repeat for several.
    #[arg(long = "option", value_name = "NAME=VALUE", value_parser = pair)]
    pub options: Vec<(String, String)>,
}

impl FileOptions {
    pub fn example(&self) -> Option<&'static Example> {
        self.example.as_deref().and_then(Example::named)
    }

    /// The name of the built-in builder.
    pub fn format(&self) -> &str {
        self.example().map_or(self.format.as_deref().unwrap_or("csv"), |_| "template")
    }

    /// The builder's settings, of which a later one takes the place of an earlier one.
    pub fn settings(&self) -> impl Iterator<Item = (&str, &str)> {
        let given = self.options.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let given = given.filter(|(name, _)| self.example().is_none_or(|example| !example.takes(name)));
        self.example().into_iter().flat_map(Example::settings).chain(given)
    }

    pub fn has_query(&self) -> bool {
        self.format() != "file"
    }

    pub fn takes_finished_files(&self) -> bool {
        self.finished_files || !self.has_query()
    }

    pub fn option(&self, name: &str) -> Option<&str> {
        self.options.iter().rfind(|(its, _)| its == name).map(|(_, value)| value.as_str())
    }

    pub fn ending(&self) -> &'static str {
        match self.example() {
            Some(example) => example.file_name.rsplit('.').next().unwrap_or_default(),
            None => FORMATS.iter().find(|(name, _)| *name == self.format()).map_or("", |(_, ending)| ending),
        }
    }

    /// The setting that makes each file's name.
    pub fn name(&self, partner: &str) -> String {
        let packed = match self.option("compress") {
            Some("gzip") => ".gz",
            Some("zip") => ".zip",
            _ => "",
        };
        let pgp = if self.encrypts() { ".pgp" } else { "" };
        self.file_name.clone().unwrap_or_else(|| match self.example() {
            Some(example) => format!("{}{packed}{pgp}", example.file_name),
            None => format!("{partner}-{{key}}.{}{packed}{pgp}", self.ending()),
        })
    }

    pub fn encrypts(&self) -> bool {
        self.public_key.is_some() || self.option("recipients").is_some()
    }

    /// The question has no default, so that nobody sends clear text by pressing Enter.
    pub fn ask_for_public_key(&mut self, prompt: Prompt) -> anyhow::Result<()> {
        if self.encrypt_to.is_some() && self.option("recipients").is_some() {
            bail!(UsageError("give the key either with --encrypt-to or with --option recipients".to_owned()));
        }
        if self.encrypt_to.is_none() && !self.encrypts() && prompt.is_interactive() {
            let question = "Which file has the partner's OpenPGP public key? (`none` does not encrypt)";
            let parse = |text: &str| if text == "none" { Ok(None) } else { existing_file(text).map(Some) };
            self.encrypt_to = prompt.require(question, "", parse)?;
        }
        if let Some(file) = &self.encrypt_to {
            let path = file.display();
            let unreadable = |error: anyhow::Error| {
                UsageError(match error.downcast_ref::<std::io::Error>() {
                    Some(why) => format!("the public key {path} cannot be read: {why}"),
                    None => format!("{path} is not a public key as `gpg --armor --export` writes it"),
                })
            };
            let key = read_text(file).map_err(unreadable)?;
            if key.contains("PRIVATE KEY") {
                bail!(UsageError(format!("{path}: this is a private key; give the partner's public key")));
            }
            self.public_key = Some(key);
        }
        Ok(())
    }

    /// Like [`Self::ask_for_public_key`], where there must be a key.
    pub fn require_public_key(&mut self, prompt: Prompt) -> anyhow::Result<()> {
        if self.encrypt_to.is_none() {
            let missing = "this bundle encrypts its files, and a new destination never gets another one's key; give its \
                           OpenPGP public key with --encrypt-to FILE";
            let question = "Which file has this destination's OpenPGP public key?";
            self.encrypt_to = Some(prompt.require(question, missing, existing_file)?);
        }
        self.ask_for_public_key(prompt)
    }

    pub fn forget_public_key(&mut self) {
        (self.encrypt_to, self.public_key) = (None, None);
        self.options.retain(|(name, _)| name != "recipients");
    }

    pub fn ask_for_format(&mut self, prompt: Prompt) -> anyhow::Result<()> {
        if self.example.is_none() {
            let question = "Which format? (csv, fixed-width, json-lines, xml, xlsx; sepa, nacha, x12; or `file` for finished files) [csv]";
            let parse = |text: &str| {
                let mut names =
                    FORMATS.iter().map(|(name, _)| *name).chain(EXAMPLES.iter().map(|example| example.name));
                let name = names.find(|name| name.eq_ignore_ascii_case(text));
                name.map(str::to_owned).ok_or_else(|| "enter one of the listed choices".to_owned())
            };
            prompt.fill(&mut self.format, question, parse)?;
            self.example = self.format.take_if(|name| Example::named(name).is_some());
        }
        Ok(())
    }

    /// Asks for the settings that have no default.
    pub fn ask_for_main_setting(&mut self, prompt: Prompt) -> anyhow::Result<()> {
        if let Some(example) = self.example() {
            return example.ask(&mut self.options, prompt);
        }
        if self.format() == "fixed-width" && self.option("columns").is_none() {
            let question = "How wide is each column? (such as id=8 right zero, name=30)";
            self.options.extend(prompt.ask(question, any_text)?.map(|value| ("columns".to_owned(), value)));
        }
        Ok(())
    }

    pub fn change_settings(&mut self, prompt: Prompt) -> anyhow::Result<()> {
        if self.example.is_some() {
            let given: Vec<_> = self.options.iter().map(|(name, value)| format!("{name}={value}")).collect();
            prompt.reply(&format!("So far: {}", given.join(", ")));
        }
        let such_as = match (self.example(), self.format()) {
            (Some(example), _) => format!("NAME=VALUE for one of {}", example.detail_names().join(", ")),
            (None, "csv") => "such as delimiter=; or header=no, or formulas=escape for spreadsheets".to_owned(),
            (None, _) => "NAME=VALUE".to_owned(),
        };
        let question = format!("Which setting? ({such_as}; NAME= removes one; Enter when done)");
        while let Some((name, value)) = prompt.ask(&question, pair)? {
            self.options.retain(|(its, _)| its != name.trim());
            self.options.extend((!value.is_empty()).then(|| (name.trim().to_owned(), value.trim().to_owned())));
        }
        self.example().map_or(Ok(()), |example| example.ask(&mut self.options, prompt))
    }

    pub fn ask_for_name(&mut self, partner: &str, prompt: Prompt) -> anyhow::Result<()> {
        if self.file_name.is_none() {
            prompt
                .say("A file's name can have {key} (the delivery key), {date}, {date:%d%m%y}, {time} and {serial:6}.");
            self.file_name = prompt.ask(&format!("What is each file called? [{}]", self.name(partner)), file_name)?;
        }
        Ok(())
    }

    /// Asks for the terms of the contract that a name without a key needs.
    pub fn ask_about_reuse(&self, partner: &str, contract: &mut Answers, prompt: Prompt) -> anyhow::Result<()> {
        let name = self.name(partner);
        if contract.names_reused || name.contains("{key}") || waybill_rules::counting::is_numbered(&name) {
            return Ok(());
        }
        if name.contains('{') {
            prompt.reply("Each name is used only once, so a second file that would get the same name is not sent.");
            return Ok(());
        }
        prompt.reply("Every file then has this name, so the partner cannot tell from it which delivery a file is.");
        let missing = "this --file-name is the same for every delivery. Put {key}, {date} or {serial} into it, or add \
                       --names-reused if the partner agreed to that. A file is then sent only once they have taken the \
                       previous one, unless you add --overwrites-last";
        if !prompt.require("Has the partner agreed to that? [yes/no]", missing, yes_or_no)? {
            bail!(UsageError("add {key}, {date} or {serial} to the file name".to_owned()));
        }
        contract.names_reused = true;
        let question = "If the partner allows overwriting the previous file, where is that documented? (Enter if not: \
             each job then waits until the previous file is gone)";
        prompt.fill(&mut contract.overwrites_last, question, any_text)
    }

    /// The settings are forgotten too, because each format has its own.
    pub fn forget_format(&mut self) {
        (self.format, self.example) = (None, None);
        self.options.clear();
    }

    pub fn forget_name(&mut self) {
        self.file_name = None;
    }
}

/// Replaces each placeholder of a name by what `fill` makes of the text between its braces.
pub(super) fn filled(name: &str, fill: impl Fn(&str) -> String) -> String {
    let mut pieces = name.split('{');
    let start = pieces.next().unwrap_or_default().to_owned();
    pieces.fold(start, |filled, piece| match piece.split_once('}') {
        Some((placeholder, rest)) => filled + &fill(placeholder) + rest,
        None => filled + "{" + piece,
    })
}

fn file_name(text: &str) -> Result<String, String> {
    let placeholders = text.split('{').skip(1).filter_map(|piece| Placeholder::parse(piece.split_once('}')?.0));
    placeholders.collect::<Result<Vec<_>, _>>()?;
    let is_known = |placeholder: &str| match placeholder.split_once(':') {
        Some(("serial", digits)) => digits.parse::<u8>().is_ok(),
        _ => {
            ["key", "serial"].contains(&placeholder)
                || (Placeholder::parse(placeholder).is_some() && !placeholder.contains('/'))
        }
    };
    if filled(text, |placeholder| if is_known(placeholder) { "x" } else { "{" }.to_owned())
        .contains(['{', '}', '*', '/'])
    {
        return Err(
            "it can have the placeholders {key}, {date}, {time}, {serial}, {serial:6}, {date:%Y%m%d}, {date-1}, {date+1wd}, \
                    {period_start}, {period_end} and {scope.NAME}. A folder belongs in the address"
                .to_owned(),
        );
    }
    Ok(text.to_owned())
}
