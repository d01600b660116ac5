//! The examples that `partner add` can start from. Their templates, calendars and test rows are those of `plugins/bundles`.

use anyhow::bail;
use toml::Value;
use waybill_operations::{Message, OperationError};
use waybill_source::Column;

use super::prompt::{Prompt, any_text};
use crate::cli::arguments::UsageError;

/// The setting that names the partner's answers.
const ANSWERS: &str = "answers";
/// The setting that names a bank's files of returned payments.
const RETURNS: &str = "returns";

macro_rules! bundled {
    ($path:literal) => {
        include_str!(concat!("../../../../../plugins/bundles/", $path))
    };
}

pub(super) struct Example {
    pub name: &'static str,
    /// The default name of each file.
    pub file_name: &'static str,
    /// The columns that the query must return, each with what it holds.
    pub columns: &'static [(&'static str, &'static str)],
    /// Set if the rows are payments.
    pub currency: Option<&'static str>,
    /// The template's file name, and its text.
    template: (&'static str, &'static str),
    /// The same for the days on which the bank is closed.
    pub calendar: Option<(&'static str, &'static str)>,
    /// The builder's settings.
    pub options: &'static [(&'static str, &'static str)],
    details: &'static [Detail],
    /// The default name of the partner's answers, and the other lines of `[answers]`.
    answers: Option<(&'static str, &'static str)>,
    /// A manifest that ends with a reader of returns, whose first key is its `name`.
    returns: Option<&'static str>,
    /// Made-up rows, as CSV.
    pub test_rows: &'static str,
}

/// Something about the sender or the receiver that the template has a sample of. No file may leave with the sample.
struct Detail {
    option: &'static str,
    what: &'static str,
    sample: &'static str,
}

pub(super) static EXAMPLES: [Example; 3] = [
    Example {
        name: "sepa",
        file_name: "PAY-{date}-{serial:6}.xml",
        columns: &[
            ("id", "what identifies the payment, and what the bank quotes"),
            ("name", "the payee"),
            ("iban", "the payee's account"),
            ("amount", "in euros"),
            ("purpose", "what the payee reads, or NULL"),
        ],
        currency: Some("EUR"),
        template: ("pain.001.xml.j2", bundled!("sepa/pain.001.xml.j2")),
        calendar: Some(("days-off.txt", bundled!("sepa/days-off.txt"))),
        options: &[
            ("format", "xml"),
            ("replace", "ä=ae, ö=oe, ü=ue, Ä=Ae, Ö=Oe, Ü=Ue, ß=ss, &=+"),
            ("encoding", "us-ascii"),
        ],
        details: &[
            Detail { option: "sender", what: "your company's name", sample: "Alder Trading GmbH" },
            Detail { option: "iban", what: "the IBAN of the account that pays", sample: "DE89370400440532013000" },
            Detail { option: "bic", what: "the BIC of its bank", sample: "COBADEFFXXX" },
        ],
        answers: Some((
            "status/*.xml",
            "builtin = \"pain002\"\nperiod_seconds = 604800\ntie_by = [\"reference\"]\n\
             # The template writes one PmtInf.\noptions.one_block = \"yes\"",
        )),
        returns: Some(bundled!("sepa/partner.toml")),
        test_rows: bundled!("sepa/tests/rows/payments.csv"),
    },
    Example {
        name: "nacha",
        file_name: "PAY-{date}-{serial:6}.ach",
        columns: &[
            ("id", "what identifies the payment"),
            ("name", "the payee"),
            ("routing", "the routing number of the payee's bank, as text"),
            ("account", "the payee's checking account, as text"),
            ("amount", "in dollars"),
        ],
        currency: Some("USD"),
        template: ("ach.txt.j2", bundled!("nacha/ach.txt.j2")),
        calendar: Some(("days-off.csv", bundled!("nacha/days-off.csv"))),
        options: &[("format", "text"), ("encoding", "us-ascii"), ("record_length", "94")],
        details: &[
            Detail { option: "sender", what: "your company's name, in at most 16 characters", sample: "ALDER TRADING" },
            Detail { option: "sender_id", what: "your company's id of 10 characters", sample: "1234567890" },
            Detail { option: "bank", what: "your bank's name, in at most 23 characters", sample: "EXAMPLE BANK" },
            Detail { option: "routing", what: "your bank's routing number", sample: "091000019" },
        ],
        answers: None,
        returns: Some(bundled!("nacha/partner.toml")),
        test_rows: bundled!("nacha/tests/rows/payments.csv"),
    },
    Example {
        name: "x12",
        file_name: "INV-{date}-{serial:6}.edi",
        columns: &[("sku", "the item's number"), ("quantity", "how many are available")],
        currency: None,
        template: ("846.edi.j2", bundled!("x12/846.edi.j2")),
        calendar: None,
        options: &[("format", "x12"), ("encoding", "us-ascii")],
        details: &[
            Detail { option: "sender_id", what: "your interchange id", sample: "ALDER" },
            Detail { option: "receiver_id", what: "the partner's interchange id", sample: "HARBOR" },
        ],
        answers: Some(("out/*.997", "builtin = \"x12\"\nperiod_seconds = 86400\ntie_by = [\"serial\"]")),
        returns: None,
        test_rows: bundled!("x12/tests/rows/stock.csv"),
    },
];

impl Example {
    pub fn named(name: &str) -> Option<&'static Self> {
        EXAMPLES.iter().find(|example| example.name == name)
    }

    /// Says which columns the query must return.
    pub fn needs(&self) -> String {
        let lines: Vec<_> = self.columns.iter().map(|(name, what)| format!("  {name:9} {what}")).collect();
        format!("The example {} needs a query with these columns:\n{}", self.name, lines.join("\n"))
    }

    pub fn check_columns(&self, columns: &[Column]) -> Result<(), OperationError> {
        let names = self.columns.iter().map(|(name, _)| *name);
        let missing: Vec<_> = names.filter(|name| columns.iter().all(|column| column.name != *name)).collect();
        if missing.is_empty() {
            return Ok(());
        }
        let text = format!("The query lacks {}. Rename its columns with AS. {}", missing.join(", "), self.needs());
        Err(OperationError::conflict("QueryRefused", Message::new(text)))
    }

    /// True if the setting is the example's own, and not one for the builder.
    pub fn takes(&self, option: &str) -> bool {
        (option == ANSWERS && self.answers.is_some())
            || (option == RETURNS && self.returns.is_some())
            || self.details.iter().any(|detail| detail.option == option)
    }

    /// Asks for the details that no option has given.
    pub fn ask(&self, options: &mut Vec<(String, String)>, prompt: Prompt) -> anyhow::Result<()> {
        let lacks = |options: &[(String, String)], name| given(options, name).is_none();
        let open: Vec<_> = self.details.iter().filter(|detail| lacks(options, detail.option)).collect();
        if !prompt.is_interactive() && !open.is_empty() {
            let lines: Vec<_> = open.iter().map(|one| format!("  --option {}=…  {}", one.option, one.what)).collect();
            bail!(UsageError(format!("the example {} also needs:\n{}", self.name, lines.join("\n"))));
        }
        for detail in open {
            let value = prompt.require(&format!("What is {}?", detail.what), "", any_text)?;
            options.push((detail.option.to_owned(), value));
        }
        if let Some((name, _)) = self.answers.filter(|_| lacks(options, ANSWERS)) {
            let question = format!("What are the partner's answers called, below that folder? (or `none`) [{name}]");
            options.extend(prompt.ask(&question, any_text)?.map(|name| (ANSWERS.to_owned(), name)));
        }
        Ok(())
    }

    /// The name of the partner's answers, if they are read.
    pub fn answers_name<'a>(&self, options: &'a [(String, String)]) -> Option<&'a str> {
        Some(given(options, ANSWERS).unwrap_or(self.answers?.0)).filter(|name| *name != "none")
    }

    /// Says which files of returned payments are read, if the example has a reader for them.
    pub fn returns_in_words<'a>(&self, options: &'a [(String, String)]) -> Option<&'a str> {
        self.returns.map(|_| given(options, RETURNS).unwrap_or("not read, because no --option returns=NAME was given"))
    }

    /// The tables that it adds to `partner.toml`.
    pub fn manifest_tables(&self, options: &[(String, String)]) -> String {
        let answers = self.answers.zip(self.answers_name(options));
        let returns = self.returns.and_then(|manifest| manifest.rsplit_once("\nname = ")?.1.split_once('\n'));
        let returns = returns.zip(given(options, RETURNS).filter(|name| *name != "none"));
        let table = if returns.is_some() { "[[answers]]" } else { "[answers]" };
        let readers = answers.into_iter().chain(returns);
        let readers: Vec<_> = readers
            .map(|((_, lines), name)| {
                format!("\n{table}\nname = {}\n{}\n", Value::from(name), self.with_details(lines, options))
            })
            .collect();
        format!("\n[files]\ntemplate = \"{}\"\n{}", self.template.0, readers.concat())
    }

    /// Puts the given account or company in the place of the sample.
    fn with_details(&self, lines: &str, options: &[(String, String)]) -> String {
        let lines = lines.trim_end().lines().map(|line| {
            let own = self.details.iter().find_map(|detail| {
                let key = line.strip_suffix(&format!("{:?}", detail.sample))?;
                Some(format!("{key}{}", Value::from(given(options, detail.option)?)))
            });
            own.unwrap_or_else(|| line.to_owned())
        });
        lines.collect::<Vec<_>>().join("\n")
    }

    /// The names and texts of the template, which has the given details, and of the calendar.
    pub fn files(&self, partner: &str, options: &[(String, String)]) -> anyhow::Result<Vec<(&'static str, String)>> {
        // A JSON string is also a string of the template's language. One pass, so that no value is taken for a sample.
        let quoted = |text: &str| serde_json::Value::from(text).to_string();
        let prefix = format!("{:.20}-", partner.to_uppercase());
        let value_of = |sample: &str| match self.details.iter().find(|detail| detail.sample == sample) {
            Some(detail) => given(options, detail.option).map(quoted),
            None => (sample == "ALDER-").then(|| quoted(&prefix)),
        };
        let template =
            regex::Regex::new(r#""([^"\n]*)""#)?.replace_all(self.template.1, |found: &regex::Captures<'_>| {
                let (whole, [sample]) = found.extract();
                value_of(sample).unwrap_or_else(|| whole.to_owned())
            });
        let calendar = self.calendar.map(|(name, text)| (name, text.to_owned()));
        Ok([(self.template.0, template.into_owned())].into_iter().chain(calendar).collect())
    }
}

fn given<'a>(options: &'a [(String, String)], name: &str) -> Option<&'a str> {
    options.iter().rfind(|(its, _)| its == name).map(|(_, value)| value.trim()).filter(|value| !value.is_empty())
}
