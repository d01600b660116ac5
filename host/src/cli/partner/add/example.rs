//! The examples that `partner add` can start from. Their templates, calendars and test rows are those of `plugins/bundles`.

use anyhow::bail;
use toml::Value;
use waybill_operations::{Message, OperationError};
use waybill_source::Column;

use super::detail::{Detail, Form};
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
    /// The zone of the bank's days, which applies unless another is given.
    pub time_zone: Option<&'static str>,
    /// The template's file name, and its text.
    template: (&'static str, &'static str),
    /// The same for the days on which the bank is closed.
    pub calendar: Option<(&'static str, &'static str)>,
    /// The builder's settings, apart from `replace`.
    options: &'static [(&'static str, &'static str)],
    details: &'static [Detail],
    optional: Option<Optional>,
    /// The default name of the partner's answers, and the other lines of `[answers]`.
    answers: Option<(&'static str, &'static str)>,
    /// A manifest that may have the setting `replace`, and ends with a reader of returns whose first key is its `name`.
    returns: Option<&'static str>,
    /// Made-up rows, as CSV.
    pub test_rows: &'static str,
}

/// Details that can be left out together. The first one is asked for first, and the others only if it was given.
struct Optional {
    details: &'static [Detail],
    /// How many of them, from the first, are needed as soon as any is given.
    needed: usize,
    /// What the template gets in place of one that is left out.
    assumed: &'static str,
    /// What to say if all are left out.
    warning: &'static str,
}

const ADDRESS: Optional = Optional {
    details: &[
        Detail {
            option: "town",
            what: "your company's town, for payments outside the EEA",
            sample: "Hamburg",
            form: Form::Any,
        },
        Detail {
            option: "country",
            what: "its country, in two letters",
            sample: "DE",
            form: Form::Pattern("[A-Za-z]{2}", "write the country in two letters, such as DE"),
        },
        Detail { option: "postcode", what: "its postcode", sample: "20457", form: Form::Any },
        Detail { option: "street", what: "its street", sample: "Hafenstrasse", form: Form::Any },
        Detail { option: "building", what: "its building number", sample: "12", form: Form::Any },
    ],
    needed: 2,
    assumed: "",
    warning: "Payments to a country outside the EEA, such as Switzerland or the UK, will be invalid, because no \
              --option town=… was given. To send them, fill in your address as `office` in pain.001.xml.j2.",
};

const DESCRIPTION: Optional = Optional {
    details: &[Detail {
        option: "description",
        what: "the entry description, in at most 10 characters (wages need PAYROLL)",
        sample: "PAYROLL",
        form: Form::AtMost(10),
    }],
    needed: 1,
    assumed: "PAYMENT",
    warning: "The entry description is PAYMENT, because no --option description=… was given. For wages, Nacha's rules \
              require PAYROLL: set `description` in ach.txt.j2.",
};

const INTERCHANGE_ID: Form =
    Form::Pattern("[A-Z0-9]{2,15}", "an interchange id has 2 to 15 capital letters and digits");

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
        time_zone: Some("Europe/Berlin"),
        template: ("pain.001.xml.j2", bundled!("sepa/pain.001.xml.j2")),
        calendar: Some(("days-off.txt", bundled!("sepa/days-off.txt"))),
        options: &[("format", "xml"), ("encoding", "us-ascii")],
        details: &[
            Detail {
                option: "sender",
                what: "your company's name",
                sample: "Alder Trading GmbH",
                form: Form::AtMost(70),
            },
            Detail {
                option: "iban",
                what: "the IBAN of the account that pays",
                sample: "DE89370400440532013000",
                form: Form::Iban,
            },
            Detail {
                option: "bic",
                what: "the BIC of its bank",
                sample: "COBADEFFXXX",
                form: Form::Pattern(
                    "[A-Z0-9]{4}[A-Z]{2}[A-Z0-9]{2}([A-Z0-9]{3})?",
                    "a BIC has 8 or 11 capital letters and digits, such as COBADEFFXXX",
                ),
            },
        ],
        optional: Some(ADDRESS),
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
        time_zone: Some("America/New_York"),
        template: ("ach.txt.j2", bundled!("nacha/ach.txt.j2")),
        calendar: Some(("days-off.csv", bundled!("nacha/days-off.csv"))),
        options: &[("format", "text"), ("encoding", "us-ascii"), ("record_length", "94")],
        details: &[
            Detail {
                option: "sender",
                what: "your company's name, in at most 16 characters",
                sample: "ALDER TRADING",
                form: Form::AtMost(16),
            },
            Detail {
                option: "sender_id",
                what: "your company's id of 10 characters",
                sample: "1234567890",
                form: Form::Pattern(".{10}", "the id must have exactly 10 characters"),
            },
            Detail {
                option: "bank",
                what: "your bank's name, in at most 23 characters",
                sample: "EXAMPLE BANK",
                form: Form::AtMost(23),
            },
            Detail {
                option: "routing",
                what: "your bank's routing number",
                sample: "091000019",
                form: Form::RoutingNumber,
            },
        ],
        optional: Some(DESCRIPTION),
        answers: None,
        returns: Some(bundled!("nacha/partner.toml")),
        test_rows: bundled!("nacha/tests/rows/payments.csv"),
    },
    Example {
        name: "x12",
        file_name: "INV-{date}-{serial:6}.edi",
        columns: &[("sku", "the item's number"), ("quantity", "how many are available")],
        currency: None,
        time_zone: None,
        template: ("846.edi.j2", bundled!("x12/846.edi.j2")),
        calendar: None,
        options: &[("format", "x12"), ("encoding", "us-ascii")],
        details: &[
            Detail { option: "sender_id", what: "your interchange id", sample: "ALDER", form: INTERCHANGE_ID },
            Detail {
                option: "receiver_id",
                what: "the partner's interchange id",
                sample: "HARBOR",
                form: INTERCHANGE_ID,
            },
        ],
        optional: None,
        answers: Some(("out/*.997", "builtin = \"x12\"\nperiod_seconds = 86400\ntie_by = [\"serial\"]")),
        returns: None,
        test_rows: bundled!("x12/tests/rows/stock.csv"),
    },
];

impl Example {
    /// True if the bundle in this directory has the template of a payment example, which names one company's account.
    pub fn pays_from(directory: &std::path::Path) -> bool {
        EXAMPLES.iter().any(|example| example.currency.is_some() && directory.join(example.template.0).exists())
    }

    pub fn named(name: &str) -> Option<&'static Self> {
        EXAMPLES.iter().find(|example| example.name == name)
    }

    /// The builder's settings.
    pub fn settings<'a>(&self) -> Vec<(&'a str, &'a str)> {
        self.options.iter().copied().chain(self.replacements().map(|all| ("replace", all))).collect()
    }

    fn replacements(&self) -> Option<&'static str> {
        self.returns?.split_once("\nreplace = \"\"\"\n")?.1.split("\"\"\"").next()
    }

    /// Writes a detail in the bank's letters. The builder applies `replace` only to rows.
    fn in_plain_letters(&self, text: &str) -> String {
        let entries = self.replacements().unwrap_or_default().split([',', '\n']);
        let pairs = entries.filter_map(|entry| entry.trim().split_once('='));
        pairs
            .filter(|(from, _)| !from.starts_with("U+"))
            .fold(text.to_owned(), |text, (from, to)| text.replace(from, to))
    }

    fn all_details(&self) -> impl Iterator<Item = &Detail> {
        self.details.iter().chain(self.optional.iter().flat_map(|optional| optional.details))
    }

    /// Says what was assumed, and may be wrong for a real bank.
    pub fn warning(&self, options: &[(String, String)]) -> Option<&'static str> {
        self.optional.as_ref().filter(|optional| !optional.is_given(options)).map(|optional| optional.warning)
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
            || self.all_details().any(|detail| detail.option == option)
    }

    /// The names of the settings that it asks for.
    pub fn detail_names(&self) -> Vec<&'static str> {
        self.all_details().map(|detail| detail.option).collect()
    }

    /// Accepts a value that the template takes for this detail.
    fn parse(&self, detail: &Detail, value: &str) -> Result<String, String> {
        detail.form.check(&self.in_plain_letters(value)).map(|()| value.to_owned())
    }

    /// Asks for the details that no option has given, or that one has given wrongly.
    pub fn ask(&self, options: &mut Vec<(String, String)>, prompt: Prompt) -> anyhow::Result<()> {
        for detail in self.all_details() {
            let Some(Err(why)) = given(options, detail.option).map(|value| self.parse(detail, value)) else { continue };
            prompt.reply(&format!("{}: {why}", detail.option));
            let wrong = format!("--option {}: {why}", detail.option);
            let value =
                prompt.require(&format!("What is {}?", detail.what), &wrong, |text| self.parse(detail, text))?;
            options.retain(|(name, _)| name != detail.option);
            options.push((detail.option.to_owned(), value));
        }
        let lacks = |options: &[(String, String)], name| given(options, name).is_none();
        let open: Vec<_> = self.details.iter().filter(|detail| lacks(options, detail.option)).collect();
        if !prompt.is_interactive() && !open.is_empty() {
            let lines: Vec<_> = open.iter().map(|one| format!("  --option {}=…  {}", one.option, one.what)).collect();
            bail!(UsageError(format!("the example {} also needs:\n{}", self.name, lines.join("\n"))));
        }
        for detail in open {
            let value = prompt.require(&format!("What is {}?", detail.what), "", |text| self.parse(detail, text))?;
            options.push((detail.option.to_owned(), value));
        }
        if let Some(optional) = &self.optional {
            optional.ask(self, options, prompt)?;
        }
        if let Some((name, _)) = self.answers.filter(|_| lacks(options, ANSWERS)) {
            let question = format!(
                "What is the file name pattern of the partner's answers, relative to that \
                 folder? (or `none`) [{name}]"
            );
            options.extend(prompt.ask(&question, any_text)?.map(|name| (ANSWERS.to_owned(), name)));
        }
        if let Some((sample, _)) = self.reader_of_returns().filter(|_| lacks(options, RETURNS)) {
            let question = format!(
                "A bank can return a payment days after accepting it. What is the file name pattern of its reports of \
                 returns, such as {}? [none]",
                sample.trim_matches('"')
            );
            options.extend(prompt.ask(&question, any_text)?.map(|name| (RETURNS.to_owned(), name)));
        }
        Ok(())
    }

    /// The name of the partner's answers, if they are read.
    pub fn answers_name<'a>(&self, options: &'a [(String, String)]) -> Option<&'a str> {
        Some(given(options, ANSWERS).unwrap_or(self.answers?.0)).filter(|name| *name != "none")
    }

    /// Says which files of returned payments are read, if the example has a reader for them.
    pub fn returns_in_words<'a>(&self, options: &'a [(String, String)]) -> Option<&'a str> {
        self.returns.map(|_| {
            given(options, RETURNS)
                .unwrap_or("reports of returned payments are not read; name their files with --option returns=NAME")
        })
    }

    /// The sample's name of the files of returns, in quotes, and the other lines of their reader.
    fn reader_of_returns(&self) -> Option<(&'static str, &'static str)> {
        self.returns?.rsplit_once("\nname = ")?.1.split_once('\n')
    }

    /// The tables that it adds to `partner.toml`.
    pub fn manifest_tables(&self, options: &[(String, String)]) -> String {
        let answers = self.answers.zip(self.answers_name(options));
        let returns = self.reader_of_returns().zip(given(options, RETURNS).filter(|name| *name != "none"));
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
        let value_of = |sample: &str| match self.all_details().find(|detail| detail.sample == sample) {
            Some(detail) => given(options, detail.option)
                .or_else(|| self.optional.as_ref()?.assumed_for(sample))
                .map(|value| quoted(&self.in_plain_letters(value))),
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

impl Optional {
    fn is_given(&self, options: &[(String, String)]) -> bool {
        self.details.iter().any(|detail| given(options, detail.option).is_some())
    }

    fn assumed_for(&self, sample: &str) -> Option<&'static str> {
        self.details.iter().any(|detail| detail.sample == sample).then_some(self.assumed)
    }

    fn ask(&self, example: &Example, options: &mut Vec<(String, String)>, prompt: Prompt) -> anyhow::Result<()> {
        let was_given = self.is_given(options);
        let default = if self.assumed.is_empty() { "none" } else { self.assumed };
        for (place, detail) in self.details.iter().enumerate() {
            let (Detail { option, what, .. }, parse) = (detail, |text: &str| example.parse(detail, text));
            let is_begun = self.is_given(options);
            let value = if given(options, option).is_some() {
                None
            } else if is_begun && place < self.needed {
                let missing = format!("the example also needs:\n  --option {option}=…  {what}");
                Some(prompt.require(&format!("What is {what}?"), &missing, parse)?)
            } else if !was_given && (is_begun || place == 0) {
                prompt.ask(&format!("What is {what}? [{default}]"), parse)?.filter(|value| value != "none")
            } else {
                None
            };
            options.extend(value.map(|value| ((*option).to_owned(), value)));
        }
        Ok(())
    }
}

fn given<'a>(options: &'a [(String, String)], name: &str) -> Option<&'a str> {
    options.iter().rfind(|(its, _)| its == name).map(|(_, value)| value.trim()).filter(|value| !value.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_sample_has_the_form_of_its_detail() {
        for example in &EXAMPLES {
            for detail in example.all_details() {
                assert_eq!(example.parse(detail, detail.sample).as_deref(), Ok(detail.sample));
            }
        }
    }

    #[test]
    fn a_wrong_detail_is_refused_by_the_name_of_its_option() {
        for (example, option, value, why) in [
            ("sepa", "iban", "DE89370400440532013001", "typing error"),
            ("sepa", "bic", "COBADEFFX", "8 or 11"),
            ("sepa", "country", "Germany", "two letters"),
            ("nacha", "routing", "091000018", "typing error"),
            ("nacha", "sender", "ALDER TRADING COMPANY", "limit is 16"),
            ("nacha", "description", "SALARIES JUNE", "limit is 10"),
            ("x12", "receiver_id", "harbor", "capital letters"),
        ] {
            let mut options = vec![(option.to_owned(), value.to_owned())];
            let said = Example::named(example).unwrap().ask(&mut options, Prompt::new(true)).unwrap_err().to_string();
            assert!(said.starts_with(&format!("--option {option}: ")) && said.contains(why), "{said}");
        }
        assert_eq!(Form::Iban.check("de89 3704 0044 0532 0130 00"), Ok(()));
    }
}
