//! A time zone of the IANA database.

use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Zone(TimeZone);

impl Zone {
    pub fn at(&self, time: OffsetDateTime) -> jiff::ZonedDateTime {
        jiff::Timestamp::from_second(time.unix_timestamp())
            .unwrap_or(jiff::Timestamp::MAX)
            .to_zoned_datetime(self.0.clone())
    }

    /// To the second, with the zone's offset.
    pub fn rfc_3339(&self, time: OffsetDateTime) -> String {
        self.at(time).strftime("%Y-%m-%dT%H:%M:%S%:z").to_string()
    }

    pub(crate) const fn rules(&self) -> &TimeZone {
        &self.0
    }

    pub fn name(&self) -> &str {
        self.0.iana_name().unwrap_or("UTC")
    }
}

pub fn instant(time: &jiff::ZonedDateTime) -> OffsetDateTime {
    OffsetDateTime::UNIX_EPOCH.saturating_add(time::Duration::seconds(time.timestamp().as_second()))
}

impl Default for Zone {
    fn default() -> Self {
        Self(TimeZone::UTC)
    }
}

impl TryFrom<String> for Zone {
    type Error = &'static str;

    fn try_from(name: String) -> Result<Self, &'static str> {
        // The name is restricted because PostgreSQL would read `CET` as winter time all year.
        let zone = TimeZone::get(&name)
            .ok()
            .filter(|zone| name == "UTC" || (name.contains('/') && zone.iana_name().is_some()));
        zone.map(Self).ok_or("`time_zone` must be UTC or a name such as Europe/Berlin")
    }
}

impl From<Zone> for String {
    fn from(zone: Zone) -> Self {
        zone.name().to_owned()
    }
}
