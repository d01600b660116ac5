//! What the host's other crates ask of a destination. These are no methods, because the library exports [`Destination`].

use time::OffsetDateTime;
use waybill_remote::Account;

use crate::destination_version::Version;
use crate::destinations::Destination;

/// What is needed to open a session for a destination.
pub fn account(destination: &Destination) -> Account {
    Account {
        endpoint: destination.endpoint.clone(),
        access: destination.access.clone(),
        password_methods: destination.password_methods,
    }
}

pub fn version_of(destination: &Destination) -> &Version {
    &destination.version
}

/// What is probably not meant in a destination's schedules, each in a sentence.
pub fn schedule_warnings(destination: &Destination, now: OffsetDateTime) -> Vec<String> {
    waybill_rules::schedule_warnings::warnings(&destination.rules.schedules, &destination.version.parameters, now)
        .into_iter()
        .map(|warning| format!("{}: {}", destination.name, warning.text))
        .collect()
}
