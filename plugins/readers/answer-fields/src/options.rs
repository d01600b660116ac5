//! The settings. How a list or a field is written depends on the format.
//!
//! | setting | meaning | default |
//! | --- | --- | --- |
//! | `records` | the list of records that each have a result code | none |
//! | `refused_records`, `accepted_records` | a list whose records all have that result, whatever their code is | none |
//! | `notice_records` | a list whose records are accepted with a notice, such as warnings | none |
//! | `row_fields` | a record's fields with the row's key, in the order of `row_key` and separated by commas | each of `records` is about a whole file |
//! | `line_field` | its field with the number of our line, used when the record has no key | none |
//! | `by_position` | `yes` or `no`: the list has a record for each of our rows, in their order | `no` |
//! | `result_field` | its field with the partner's result code, which `records` needs | the list's name |
//! | `reason_fields` | its fields with the reason, separated by commas | none |
//! | `delivery_field` | its field that names our file | `file_delivery_field` |
//! | `only_if` | a condition that a record must meet, or it is skipped | every record counts |
//! | `file_delivery_field` | the answer's field that names our file | the file is identified by the answer's name or the row's key |
//! | `file_result_field`, `file_reason_fields` | its fields with the result of our whole file, and with the reason | none |
//! | `total_count`, `accepted_count`, `refused_count` | its fields with the partner's counts of our rows | none |
//! | `empty_if` | a condition on the answer, under which its lists and counts may be missing | none |
//! | `require` | a condition that the answer must meet, or it is unreadable | none |

use waybill_guest::answers::{Meaning, Settings, Verdict};
use waybill_guest::{Declaration, Failure};

const LISTS: [(&str, Option<Verdict>); 4] = [
    ("records", None),
    ("refused_records", Some(Verdict::Refused)),
    ("accepted_records", Some(Verdict::Accepted)),
    ("notice_records", Some(Verdict::Accepted)),
];
const OF_RECORD: [&str; 6] = ["row_fields", "line_field", "result_field", "reason_fields", "delivery_field", "only_if"];
const OF_FILE: [&str; 8] = [
    "file_delivery_field",
    "file_result_field",
    "file_reason_fields",
    "total_count",
    "accepted_count",
    "refused_count",
    "empty_if",
    "require",
];
const CONDITIONS: [&str; 3] = ["only_if", "empty_if", "require"];

pub(crate) const UNDECIDED: &[&str] = &["pending", "queued", "processing"];
pub(crate) const REFUSALS: &[&str] = &["rejected", "refused", "declined", "error", "failed", "invalid"];

pub struct Options {
    pub lists: Vec<List>,
    pub record_fields: Vec<Field>,
    pub file_fields: Vec<Field>,
    pub(crate) by_position: bool,
    /// The host sets it if the bundle gives a blank result a meaning.
    pub(crate) has_blank_results: bool,
}

pub struct List {
    pub setting: &'static str,
    /// Where its records are, as the setting has it.
    pub place: String,
    pub(crate) verdict: Option<Verdict>,
}

pub struct Field {
    pub setting: &'static str,
    /// Where it is, as the setting has it.
    pub place: String,
    /// For a condition, the words of which the field must be one. Without any, it only has to be there.
    pub(crate) one_of: Vec<String>,
}

impl Options {
    pub fn declared() -> Vec<Declaration> {
        let texts = LISTS.into_iter().map(|(name, _)| name).chain(OF_RECORD).chain(OF_FILE);
        texts.map(Declaration::text).chain([Declaration::flag("by_position")]).collect()
    }

    pub fn read(settings: &Settings) -> Result<Self, Failure> {
        let lists = LISTS.map(|(setting, verdict)| List {
            setting,
            verdict,
            place: settings.setting_or(setting, "").trim().to_owned(),
        });
        let options = Self {
            lists: lists.into_iter().filter(|list| !list.place.is_empty()).collect(),
            record_fields: fields(settings, &OF_RECORD)?,
            file_fields: fields(settings, &OF_FILE)?,
            by_position: settings.yes_or_no("by_position", false)?,
            has_blank_results: settings.yes_or_no("blank_results", false)?,
        };
        options.check().map(|()| options)
    }

    /// Reads the settings of a format whose lists have paths. Each setting can name several, separated by commas.
    pub fn read_with_paths(settings: &Settings) -> Result<Self, Failure> {
        let mut options = Self::read(settings)?;
        let lists = options.lists.iter();
        let lists = lists.flat_map(|list| items(&list.place).map(|place| List { place: place.to_owned(), ..*list }));
        options.lists = lists.collect();
        options.check().map(|()| options)
    }

    pub(crate) fn has(&self, setting: &str) -> bool {
        self.lists.iter().any(|list| list.setting == setting)
            || self.record_fields.iter().chain(&self.file_fields).any(|field| field.setting == setting)
    }

    fn check(&self) -> Result<(), Failure> {
        let quotes_rows = self.has("row_fields") || self.has("line_field");
        let judges_file =
            ["file_result_field", "accepted_count", "refused_count"].iter().any(|setting| self.has(setting));
        if self.lists.is_empty() && !(judges_file && self.record_fields.is_empty()) {
            return Err(invalid(
                "records",
                "is missing: set it or `refused_records` under [answers.options]. An answer without a list needs only `file_result_field`",
            ));
        }
        if self.has("records") && !self.has("result_field") {
            return Err(invalid(
                "records",
                "needs `result_field`. If all these records are refusals, write `refused_records` instead",
            ));
        }
        if self.by_position && (quotes_rows || self.lists.len() != 1 || !(self.has("records") || self.has("only_if"))) {
            return Err(invalid(
                "by_position",
                "needs `records` as the only list, and neither `row_fields` nor `line_field`",
            ));
        }
        if self.has("file_reason_fields") && !self.has("file_result_field") {
            return Err(invalid("file_reason_fields", "needs `file_result_field`"));
        }
        // If the key was only forgotten, one refused row would refuse the whole file.
        match self.lists.iter().find(|list| list.verdict.is_some() || !self.has("delivery_field")) {
            Some(list) if !quotes_rows && !self.by_position => Err(invalid(
                list.setting,
                "needs `row_fields`, `line_field` or `by_position`. Only `records` with a `delivery_field` can be about whole files",
            )),
            _ => Ok(()),
        }
    }
}

/// The words that mean the same to all partners. "Completed" is not among them, because it may only say that the partner has finished.
pub fn meanings() -> Vec<Meaning> {
    Meaning::list(&[
        (Verdict::Received, &["received"]),
        (Verdict::Received, UNDECIDED),
        (Verdict::Accepted, &["ok", "accepted", "success"]),
        (Verdict::PartlyAccepted, &["partial", "partly accepted", "partially accepted"]),
        (Verdict::Refused, REFUSALS),
    ])
}

/// A fault of a setting, which the host shows at that setting's line.
pub fn invalid(setting: &str, what: &str) -> Failure {
    Failure::Invalid(format!("the setting {setting:?} {what}"))
}

/// What stands between a setting's commas or line breaks.
pub fn items(value: &str) -> impl Iterator<Item = &str> {
    value.split([',', '\n']).map(str::trim).filter(|item| !item.is_empty())
}

fn fields(settings: &Settings, names: &[&'static str]) -> Result<Vec<Field>, Failure> {
    let mut all = Vec::new();
    let alternatives = names.iter().flat_map(|&setting| {
        let values = settings.setting_or(setting, "").split(move |mark| mark == '|' && CONDITIONS.contains(&setting));
        values.map(move |value| (setting, value))
    });
    for (setting, value) in alternatives {
        let comparison = value.split_once('=').filter(|_| CONDITIONS.contains(&setting));
        let (places, words) = comparison.unwrap_or((value, ""));
        let one_of: Vec<String> = items(words).map(str::to_lowercase).collect();
        let is_other_operator = places.ends_with(['!', '<', '>']) || words.starts_with('=');
        if comparison.is_some() && (one_of.is_empty() || places.trim().is_empty() || is_other_operator) {
            return Err(invalid(setting, "is not a condition: write `FIELD`, or `FIELD = WORD, WORD`"));
        }
        if !setting.ends_with("_fields") && items(places).count() > 1 {
            return Err(invalid(setting, "can name only one field"));
        }
        all.extend(items(places).map(|place| Field { setting, place: place.to_owned(), one_of: one_of.clone() }));
    }
    Ok(all)
}
