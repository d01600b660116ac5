//! One `[[destination]]` of `destinations.toml`, as it is written.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use uuid::Uuid;
use waybill_remote::{SecretRef, SettingError, WrittenSecret};
use waybill_rules::calendar::DestinationCalendar;
use waybill_rules::environment::Environment;
use waybill_rules::expected::ExpectedFiles;
use waybill_rules::job::delivery_key::KeyPattern;
use waybill_rules::policy::DestinationRules;
use waybill_rules::rows::SendRule;
use waybill_rules::schedule::Schedule;
use waybill_rules::zone::Zone;
use waybill_source::Dialect;

use crate::destinations::calendar::WrittenCalendar;
use crate::destinations::written_rules::WrittenRules;
use crate::document::{Document, DocumentError};

const ONE_CALENDAR: &str = "a destination has one calendar; write it as [destination.calendar]";

/// The keys that all destinations have. Each transport reads its own.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct WrittenDestination {
    pub id: Uuid,
    pub name: String,
    pub tenant: Uuid,
    pub tenant_name: Option<String>,
    pub environment: Option<Environment>,
    pub time_zone: Option<Zone>,
    pub calendar: Option<WrittenCalendar>,
    #[serde(default)]
    pub schedule: Vec<Schedule>,
    pub expected: Option<ExpectedFiles>,
    pub signing_key_file: Option<PathBuf>,
    pub signing_key_env: Option<String>,
    pub signing_passphrase_file: Option<PathBuf>,
    pub signing_passphrase_env: Option<String>,
    pub decryption_key_file: Option<PathBuf>,
    pub decryption_key_env: Option<String>,
    pub decryption_passphrase_file: Option<PathBuf>,
    pub decryption_passphrase_env: Option<String>,
    pub zip_password_file: Option<PathBuf>,
    pub zip_password_env: Option<String>,
    #[serde(default)]
    pub shared_names: bool,
    #[serde(default)]
    pub settings: BTreeMap<String, String>,
    #[serde(default)]
    pub queries: BTreeMap<String, WrittenQuery>,
    #[serde(default)]
    pub rules: WrittenRules,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct WrittenQuery {
    pub sql: String,
    /// All rows that the query reads are the tenant's, so it need not use `:tenant`.
    #[serde(default)]
    pub all_rows: bool,
    pub row_key: Option<Vec<String>>,
    pub send: Option<SendRule>,
    pub max_rows: Option<u32>,
    pub bad_rows: Option<BadRows>,
    pub amount: Option<String>,
    pub currency: Option<String>,
    pub created: Option<String>,
    #[serde(default)]
    pub find_by: Vec<String>,
    /// `false` states that the query does not count or sum rows that another query filters out as already sent.
    pub counts_withheld_rows: Option<bool>,
    pub url: Option<String>,
    pub url_file: Option<PathBuf>,
    pub url_env: Option<String>,
    /// The kind of database behind `url_file` or `url_env`.
    pub dialect: Option<Dialect>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum BadRows {
    Fail,
    Hold,
}

impl WrittenQuery {
    pub fn dialect(&self) -> Dialect {
        Dialect::of_written(self.dialect, self.url.as_deref())
    }
}

/// A document with one destination, used to find the line numbers of errors.
pub(crate) struct Position<'a> {
    pub document: &'a Document<'a>,
}

impl Position<'_> {
    /// The secret that `NAME_file` or `NAME_env` refers to.
    pub fn secret(
        &self,
        name: &str,
        file: Option<SecretRef>,
        variable: Option<SecretRef>,
    ) -> Result<Option<SecretRef>, DocumentError> {
        if file.is_some() && variable.is_some() {
            return Err(self.fault(&[&format!("{name}_env")], format!("keep either {name}_file or {name}_env")));
        }
        Ok(file.or(variable))
    }

    pub fn password(
        &self,
        name: &str,
        file: Option<&Path>,
        variable: Option<&str>,
        bundle: &Path,
    ) -> Result<Option<SecretRef>, DocumentError> {
        WrittenSecret::new(file, variable).password(name, bundle).map_err(|fault| self.locate(fault))
    }

    /// Adds the line of its key to an error.
    pub(crate) fn locate(&self, SettingError { key, what }: SettingError) -> DocumentError {
        self.fault(&key.split('.').filter(|part| !part.is_empty()).collect::<Vec<_>>(), what)
    }

    pub(crate) fn fault(&self, path: &[&str], what: impl Into<String>) -> DocumentError {
        let whole: Vec<&str> = ["destination", "0"].into_iter().chain(path.iter().copied()).collect();
        self.document.fault(&whole, what)
    }
}

/// Where an OpenPGP key of the operator is stored, for signing or for decrypting.
#[derive(Debug, Clone)]
pub struct PrivateKey {
    pub key: SecretRef,
    pub passphrase: Option<SecretRef>,
}

impl WrittenDestination {
    pub fn signing(&self, at: &Position<'_>, bundle: &Path) -> Result<Option<PrivateKey>, DocumentError> {
        let key = at.secret(
            "signing_key",
            self.signing_key_file.as_ref().map(|file| SecretRef::KeyFile(bundle.join(file))),
            self.signing_key_env.clone().map(SecretRef::KeyEnv),
        )?;
        let passphrase = at.password(
            "signing_passphrase",
            self.signing_passphrase_file.as_deref(),
            self.signing_passphrase_env.as_deref(),
            bundle,
        )?;
        if key.is_none() && passphrase.is_some() {
            return Err(at.fault(&[], "there is a passphrase for signing, but no signing_key_file or signing_key_env"));
        }
        Ok(key.map(|key| PrivateKey { key, passphrase }))
    }

    /// The files that the destination expects, in its own time zone unless they name another.
    pub fn expected_files(
        &self,
        at: &Position<'_>,
        calendar: Option<&DestinationCalendar>,
    ) -> Result<Option<ExpectedFiles>, DocumentError> {
        let Some(written) = self.expected.clone() else { return Ok(None) };
        if written.calendar.is_some() {
            return Err(at.fault(&["expected", "calendar"], ONE_CALENDAR));
        }
        let time_zone = written.time_zone.or(self.time_zone.clone());
        let expected = ExpectedFiles { time_zone, calendar: calendar.cloned(), ..written };
        expected.check().map_err(|(key, what)| at.fault(&["expected", key], what))?;
        Ok(Some(expected))
    }

    /// The rules including the time zone and the schedules, as the database stores them for all hosts.
    pub fn all_rules(
        &self,
        at: &Position<'_>,
        keys: Option<&KeyPattern>,
        calendar: Option<&DestinationCalendar>,
    ) -> Result<DestinationRules, DocumentError> {
        let mut rules = self.rules.limits();
        if rules.time_zone.is_some() || !rules.schedules.is_empty() {
            return Err(at.fault(
                &["rules"],
                "write `time_zone` directly below [[destination]], and each schedule as [[destination.schedule]]",
            ));
        }
        rules.time_zone.clone_from(&self.time_zone);
        for (index, schedule) in self.schedule.iter().enumerate() {
            let fault = |(key, what): (&str, String)| at.fault(&["schedule", &index.to_string(), key], what);
            if schedule.calendar.is_some() {
                return Err(fault(("calendar", ONE_CALENDAR.to_owned())));
            }
            let time_zone = schedule.time_zone.clone().or(self.time_zone.clone());
            let schedule = Schedule { time_zone, calendar: calendar.cloned(), ..schedule.clone() };
            if rules.schedules.iter().any(|other| other.name == schedule.name) {
                return Err(fault(("name", "another schedule of this destination has this name".to_owned())));
            }
            schedule.check(self.id, keys).map_err(fault)?;
            if let Some(allowed) = &mut rules.scope {
                allowed.extend(schedule.parameters().map(str::to_owned));
            }
            rules.schedules.push(schedule);
        }
        Ok(rules)
    }
}
