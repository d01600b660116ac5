//! Arguments that several commands have, and how they are read.

use waybill_rules::job::delivery_key::check_delivery_key;
use waybill_rules::zone::Zone;
use waybill_store::Timestamp;

/// Arguments that turn out to be wrong only after they were parsed. The exit code is that of any wrong argument.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct UsageError(pub String);

#[derive(Debug, Clone, clap::Args)]
pub(super) struct Tenant {
    /// The tenant's name or id. Not needed while there is only one, or with a job's full id.
    #[arg(id = "tenant", long, env = "WAYBILL_TENANT", value_name = "TENANT")]
    pub typed: Option<String>,
}

impl Tenant {
    /// For a request that is not about one tenant.
    pub const NONE: Self = Self { typed: None };
}

#[derive(Debug, Clone, clap::Args)]
pub(super) struct TimeZone {
    /// The time zone for dates and times in arguments and output, such as Europe/Berlin.
    #[arg(id = "time_zone", long = "time-zone", env = "WAYBILL_TIME_ZONE", value_name = "ZONE", default_value = "UTC", value_parser = zone)]
    pub zone: Zone,
}

impl TimeZone {
    /// The field `time_zone` of a request.
    pub fn field(&self) -> Option<String> {
        (self.zone != Zone::default()).then(|| self.zone.name().to_owned())
    }
}

fn zone(name: &str) -> Result<Zone, &'static str> {
    Zone::try_from(name.trim().to_owned()).map_err(|_| "write UTC, or a name such as Europe/Berlin")
}

/// The job that a command is about.
#[derive(Debug, clap::Args)]
pub(super) struct OneJob {
    /// The job's delivery key, id, or a unique prefix of the id. If several jobs share the key, commands that read use
    /// the latest, and commands that make changes need the id.
    #[arg(value_parser = job_name)]
    pub job: String,
    #[command(flatten)]
    pub tenant: Tenant,
}

#[derive(Debug, Clone, clap::Args)]
pub(super) struct By {
    /// Your name, for the audit log. Over the API, your token's name is recorded instead.
    #[arg(id = "as", long, env = "WAYBILL_AS", value_name = "WHO", value_parser = words)]
    pub name: Option<String>,
}

/// What was typed, without blanks around it.
pub(super) fn words(text: &str) -> Result<String, String> {
    match text.trim() {
        "" => Err("must not be empty; it is recorded".to_owned()),
        words => own(words),
    }
}

/// The placeholders that suggested commands leave for the person to fill in.
const TO_FILL_IN: [&str; 5] = ["YOU", "WHY", "WHERE", "WORDS", "REF"];

/// Refuses a placeholder that was copied unchanged from a suggested command.
pub(super) fn own(text: &str) -> Result<String, String> {
    if TO_FILL_IN.contains(&text.trim()) {
        return Err("this is a placeholder; replace it with the real name or text, which is recorded".to_owned());
    }
    Ok(text.to_owned())
}

pub(super) fn job_name(text: &str) -> Result<String, String> {
    // The key of a member or a resend has a slash.
    match check_delivery_key(text).or_else(|why| text.split('/').try_for_each(check_delivery_key).map_err(|_| why)) {
        Ok(()) => Ok(text.to_owned()),
        Err(_) if waybill_operations::text::ids::range(text).is_ok() => Ok(text.trim().to_owned()),
        Err(why) => Err(format!("this is not a job id, and it is not a valid delivery key because it {why}")),
    }
}

pub(super) fn pair(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("write it as NAME=VALUE")?;
    if name.is_empty() { Err("the name is missing".to_owned()) } else { Ok((name.to_owned(), value.to_owned())) }
}

/// A time as people type and paste it. Its zone is never guessed.
pub(super) fn timestamp(text: &str) -> Result<Timestamp, String> {
    const FORM: &str =
        r"^(\d{4}-\d\d-\d\d)(?:(?:T|\s+)(\d\d?):(\d\d)(?::(\d\d(?:\.\d+)?))?)?\s*(Z|UTC|GMT)?(?:([+-]\d\d):?(\d\d)?)?$";
    const EXAMPLE: &str = "write it like 2026-12-01T06:00Z or '2026-12-01 07:00 +01:00'";
    let text = text.trim().to_uppercase().replace(',', ".").replace(['−', '–'], "-");
    let found = regex::Regex::new(FORM).map_err(|error| error.to_string())?.captures(&text);
    let found = found.ok_or_else(|| format!("unsupported date or time format; {EXAMPLE}"))?;
    if found.get(5).or(found.get(6)).is_none() {
        return Err(format!("it has no time zone, so it is ambiguous; {EXAMPLE}"));
    }
    let part = |index| found.get(index).map_or(if index == 6 { "+00" } else { "00" }, |part| part.as_str());
    format!("{}T{:0>2}:{}:{}{}:{}", part(1), part(2), part(3), part(4), part(6), part(7)).try_into()
}

/// A length of time, such as `90d` or `12 hours`.
pub(super) fn duration(text: &str) -> Result<std::time::Duration, String> {
    if text.trim_end().strip_suffix(['m', 'M']).is_some() {
        return Err("`m` is ambiguous; write `min` or `months`".to_owned());
    }
    match humantime::parse_duration(text.trim()) {
        Ok(length) if (1..=100 * 366 * 86_400).contains(&length.as_secs()) => Ok(length),
        Ok(_) => Err("it must be from one second to 100 years".to_owned()),
        Err(_) => Err("it needs a number and a unit; write it like 90d or '12 hours'".to_owned()),
    }
}

/// One of a few words, in any case.
pub(super) fn word<T: serde::de::DeserializeOwned>(text: &str) -> Result<T, serde_json::Error> {
    serde_json::from_value(text.trim().to_lowercase().into())
}
