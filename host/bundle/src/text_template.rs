//! A text with placeholders that the host fills in: the name of a member, or a line of a list.
//!
//! The placeholders about the job are those of the built-in destination's setting `name`. A doubled brace stands for
//! itself.

use serde::Serialize;
use waybill_rules::name_values;
use waybill_rules::placeholders::{Placeholder, PlaceholderValues};
use waybill_rules::zone::Zone;

/// The placeholders that every template knows, besides those for times and parameters.
const OF_THE_JOB: [&str; 3] = ["key", "tenant", "serial"];
/// The placeholders that can be written with a number of digits.
const NUMBERS: [&str; 5] = ["serial", "part", "rows", "bytes", "files"];

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(into = "String")]
pub struct TextTemplate {
    text: String,
    pieces: Vec<Piece>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Piece {
    Text(String),
    /// A time or a parameter of the job.
    OfJob(Placeholder),
    Value {
        name: String,
        digits: Option<u8>,
    },
}

/// What the placeholders about the job stand for.
#[derive(Debug, Clone)]
pub struct JobValues {
    pub key: String,
    pub tenant: uuid::Uuid,
    pub serial: Option<i64>,
    pub times_and_parameters: PlaceholderValues,
}

impl JobValues {
    /// A sample job for the checks of a manifest. It has the parameters that the template needs.
    fn sample(key: &str, template: &TextTemplate) -> Self {
        let (at, scope) =
            (time::macros::datetime!(2026-03-02 08:15:00 UTC), name_values::sample_scope([template.as_str()]));
        Self {
            key: key.to_owned(),
            tenant: uuid::Uuid::nil(),
            serial: Some(1),
            times_and_parameters: PlaceholderValues {
                day_serial: Some(1),
                ..name_values::of_job(at, &Zone::default(), &scope, None)
            },
        }
    }
}

impl TextTemplate {
    /// `own` has the placeholders that are allowed besides those about the job.
    pub(crate) fn parse(text: &str, own: &[&str]) -> Result<Self, String> {
        let plain = |text: &str| Piece::Text(text.replace("}}", "}"));
        let (mut pieces, mut rest) = (Vec::new(), text);
        while let Some((before, tail)) = rest.split_once('{') {
            pieces.push(plain(before));
            if let Some(after) = tail.strip_prefix('{') {
                pieces.push(plain("{"));
                rest = after;
                continue;
            }
            let (placeholder, after) = tail.split_once('}').ok_or("a brace is not closed")?;
            pieces.push(Piece::placeholder(placeholder, own)?);
            rest = after;
        }
        pieces.push(plain(rest));
        Ok(Self { text: text.to_owned(), pieces })
    }

    pub fn as_str(&self) -> &str {
        &self.text
    }

    pub fn has(&self, placeholder: &str) -> bool {
        self.pieces.iter().any(|piece| matches!(piece, Piece::Value { name, .. } if name == placeholder))
    }

    /// True if two deliveries can get different texts.
    pub(crate) fn depends_on_the_delivery(&self) -> bool {
        self.has("key")
            || self.has("value")
            || self.has("serial")
            || self.pieces.iter().any(|piece| matches!(piece, Piece::OfJob(_)))
    }

    /// The text as a name pattern, with `*` for each placeholder other than `{key}`.
    pub(crate) fn with_stars(&self) -> String {
        let job = JobValues::sample("", self);
        let starred = |piece: &Piece| match piece {
            Piece::Text(text) => text.clone(),
            Piece::OfJob(placeholder) => {
                // Only a format can have folders, and it has the same number for every job.
                let sample = placeholder.fill(&job.times_and_parameters).unwrap_or_default();
                sample.split('/').map(|_| "*").collect::<Vec<_>>().join("/")
            }
            Piece::Value { name, .. } => if name == "key" { "{key}" } else { "*" }.to_owned(),
        };
        self.pieces.iter().map(starred).collect()
    }

    /// The text for a sample job with this key, as used in the checks of a manifest.
    pub(crate) fn sample(&self, key: &str, own: &[(&str, String)]) -> Result<String, String> {
        // Each piece has another value, as each part has another number.
        let value = own.iter().find(|(name, _)| *name == "part").map(|(_, part)| ("value", part.clone()));
        self.fill(&JobValues::sample(key, self), &[own, value.as_slice()].concat())
    }

    /// Fails if a number is longer than its placeholder allows, or the job lacks a value or has one that cannot be used.
    pub fn fill(&self, job: &JobValues, own: &[(&str, String)]) -> Result<String, String> {
        let mut text = String::new();
        for piece in &self.pieces {
            match piece {
                Piece::Text(plain) => text += plain,
                Piece::OfJob(placeholder) => text += &placeholder.fill(&job.times_and_parameters)?,
                Piece::Value { name, digits } => {
                    let value = match name.as_str() {
                        "key" => Some(job.key.clone()),
                        "tenant" => Some(job.tenant.to_string()),
                        "serial" => job.serial.map(|serial| serial.to_string()),
                        _ => own.iter().find(|(known, _)| known == name).map(|(_, value)| value.clone()),
                    };
                    let value = value.ok_or_else(|| format!("the job has no value for {{{name}}}"))?;
                    let width = digits.map_or(value.len(), usize::from);
                    if value.len() > width {
                        return Err(format!("the number {value} has more digits than {{{name}:{width}}} allows"));
                    }
                    text += &"0".repeat(width - value.len());
                    text += &value;
                }
            }
        }
        Ok(text)
    }
}

impl From<TextTemplate> for String {
    fn from(template: TextTemplate) -> Self {
        template.text
    }
}

impl Piece {
    fn placeholder(written: &str, own: &[&str]) -> Result<Self, String> {
        if let Some(placeholder) = Placeholder::parse(written) {
            return placeholder.map(Self::OfJob);
        }
        let (name, format) = written.split_once(':').map_or((written, None), |(name, format)| (name, Some(format)));
        let known = [own, &OF_THE_JOB].concat();
        let digits = match (name, format) {
            (_, None) if known.contains(&name) => None,
            (_, Some(digits)) if known.contains(&name) && NUMBERS.contains(&name) => Some(
                (digits.parse().ok().filter(|digits| *digits > 0))
                    .ok_or_else(|| format!("write the number of digits, as in {{{name}:6}}"))?,
            ),
            _ => {
                let known = [known.as_slice(), &Placeholder::NAMES].concat().join("}, {");
                return Err(format!("there is no placeholder {{{written}}}; the placeholders are {{{known}}}"));
            }
        };
        Ok(Self::Value { name: name.to_owned(), digits })
    }
}
