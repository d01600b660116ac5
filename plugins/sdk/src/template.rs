//! Names and small texts made from a pattern with placeholders in braces: `contacts-{key}-{date}.csv`. A brace that is doubled
//! stands for itself: `{{"file": "{final.name}"}}`.
//!
//! The placeholders of auxiliary names are written as in the manifest, so that the pattern there and the setting of a plugin
//! can be the same text.

use crate::placeholders::Placeholder;
use crate::{Failure, Job};

/// A text with placeholders. Parsed once, so that a mistake shows before anything is sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Template {
    pieces: Vec<Piece>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Piece {
    Text(String),
    Placeholder(String),
}

impl Template {
    /// Parses the value of a setting. Only the known placeholders may occur in it.
    pub fn parse(setting: &str, text: &str, known: &[&str]) -> Result<Self, Failure> {
        Self::read(None, setting, text, known)
    }

    /// Parses the value of a setting, and at once fills in the job's times (`{date}`, `{time}`, `{date+1wd:%d%m%y}`,
    /// `{period_start}`, `{period_end}`), its parameters (`{scope.NAME}`), `{serial}` and `{serial:6}`.
    pub fn parse_for(job: &Job, setting: &str, text: &str, known: &[&str]) -> Result<Self, Failure> {
        Self::read(Some(job), setting, text, known)
    }

    fn read(job: Option<&Job>, setting: &str, text: &str, known: &[&str]) -> Result<Self, Failure> {
        let wrong = |why: String| Failure::Invalid(format!("the setting {setting:?} is {text:?}: {why}"));
        let mut pieces = Vec::new();
        let mut rest = text;
        while let Some((before, tail)) = rest.split_once('{') {
            if let Some(after) = tail.strip_prefix('{') {
                pieces.push(Piece::Text(format!("{}{{", plain(before))));
                rest = after;
                continue;
            }
            let Some((name, after)) = tail.split_once('}') else {
                return Err(wrong("a brace is not closed".to_owned()));
            };
            let filled = job.and_then(|job| of_job(job, name, known)).transpose().map_err(wrong)?;
            if filled.is_none() && !known.contains(&name) {
                let known =
                    if job.is_some() { [known, &Placeholder::NAMES, &["serial"]].concat() } else { known.to_vec() };
                return Err(wrong(format!("there is no placeholder {{{name}}}; known are {{{}}}", known.join("}, {"))));
            }
            pieces.push(Piece::Text(plain(before)));
            pieces.push(filled.map_or_else(|| Piece::Placeholder(name.to_owned()), Piece::Text));
            rest = after;
        }
        pieces.push(Piece::Text(plain(rest)));
        Ok(Self { pieces })
    }

    /// True if the placeholder occurs.
    pub fn has(&self, placeholder: &str) -> bool {
        self.pieces.iter().any(|piece| matches!(piece, Piece::Placeholder(name) if name == placeholder))
    }

    /// The text with each placeholder replaced by what the function says.
    pub fn fill<'a>(&self, value: impl Fn(&str) -> &'a str) -> String {
        self.pieces
            .iter()
            .map(|piece| match piece {
                Piece::Text(text) => text.as_str(),
                Piece::Placeholder(name) => value(name),
            })
            .collect()
    }
}

impl Job {
    /// The setting `reference`, with `{key}`, `{tenant}` and the placeholders of [`Template::parse_for`] filled in.
    pub fn reference(&self) -> Result<Option<String>, Failure> {
        let Some(text) = self.setting("reference").filter(|text| !text.is_empty()) else { return Ok(None) };
        let template = Template::parse_for(self, "reference", text, &["key", "tenant"])?;
        Ok(Some(template.fill(|name| if name == "key" { &self.delivery_key } else { &self.tenant })))
    }
}

fn of_job(job: &Job, placeholder: &str, known: &[&str]) -> Option<Result<String, String>> {
    let (name, format) = placeholder.split_once(':').map_or((placeholder, None), |(name, format)| (name, Some(format)));
    match name {
        "serial" => Some(serial(job, format)),
        // A plugin that has a placeholder of its own with such a name keeps it.
        _ if known.contains(&placeholder) && !["date", "time"].contains(&name) => None,
        _ => Some(Placeholder::parse(placeholder)?.and_then(|one| one.fill(&job.placeholder_values()))),
    }
}

fn serial(job: &Job, digits: Option<&str>) -> Result<String, String> {
    let number = job
        .serial()
        .ok_or("the job has no serial number: add `serial = { first = 1 }` to [destination.rules]")?
        .to_string();
    let Some(digits) = digits else { return Ok(number) };
    let width = usize::from(digits.parse::<u8>().map_err(|_| "write the number of digits, as in {serial:6}")?);
    if number.len() > width {
        Err(format!("the serial number {number} has more than {width} digits"))
    } else {
        Ok(format!("{number:0>width$}"))
    }
}

fn plain(text: &str) -> String {
    text.replace("}}", "}")
}

/// The last part of a name: `a.csv` of `out/a.csv`.
pub fn base_name(name: &str) -> &str {
    name.rsplit_once('/').map_or(name, |(_, last)| last)
}

/// A name without its extension, and the extension without its dot: `out/a` and `csv` of `out/a.csv`. A name whose only dot is its
/// first character has no extension.
pub fn split_extension(name: &str) -> (&str, &str) {
    match base_name(name).rsplit_once('.') {
        Some((stem, extension)) if !stem.is_empty() => {
            (name.strip_suffix(extension).and_then(|name| name.strip_suffix('.')).unwrap_or(name), extension)
        }
        _ => (name, ""),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{job, refusal};

    const KNOWN: [&str; 2] = ["key", "date"];

    #[test]
    fn placeholders_are_filled() {
        let template = Template::parse("name", "{date}/contacts-{key}.csv", &KNOWN).unwrap();
        assert!(template.has("key") && !template.has("tenant"));
        let name = template.fill(|placeholder| if placeholder == "key" { "k-1" } else { "20260302" });
        assert_eq!(name, "20260302/contacts-k-1.csv");
    }

    #[test]
    fn the_reference_is_filled_from_the_job() {
        assert_eq!(job(&[]).reference(), Ok(None));
        assert_eq!(job(&[("reference", "{date}-{key}")]).reference(), Ok(Some("20260302-k-1".into())));
        assert!(refusal(job(&[("reference", "{serial}")]).reference()).contains("has no serial number"));
    }

    #[test]
    fn doubled_braces_stand_for_themselves() {
        let fill = |text: &str| Template::parse("text", text, &KNOWN).unwrap().fill(|_| "k-1");
        assert_eq!(fill("{{\"key\": \"{key}\", \"in\": {{{key}}}}}"), "{\"key\": \"k-1\", \"in\": {k-1}}");
        assert_eq!(fill("a}b{{"), "a}b{");
    }

    #[test]
    fn mistakes_name_the_setting_and_what_is_known() {
        let text = |text| refusal(Template::parse("name", text, &KNOWN));
        assert!(text("{kee}.csv").contains("\"name\"") && text("{kee}.csv").ends_with("known are {key}, {date}"));
        assert!(text("{key.csv").ends_with("a brace is not closed"));
    }

    #[test]
    fn extensions_are_of_the_last_part() {
        assert_eq!(split_extension("out.d/a.tar.gz"), ("out.d/a.tar", "gz"));
        assert_eq!(split_extension("out.d/a"), ("out.d/a", ""));
        assert_eq!(split_extension("out.d/.a"), ("out.d/.a", ""));
        assert_eq!(base_name("out.d/a"), "a");
    }
}
