//! `[destination.rules]` as an operator writes it.

use std::collections::BTreeSet;
use std::num::NonZeroU32;

use serde::Deserialize;
use waybill_rules::counting::{Counting, Reset};
use waybill_rules::keeping::KeepingRules;
use waybill_rules::policy::{DestinationRules, Rate, Serial, Window};
use waybill_rules::schedule::Schedule;
use waybill_rules::zone::Zone;

/// The keys of [`DestinationRules`], [`KeepingRules`] and [`Counting`], and those for the ledger. They are not flattened
/// structs, because serde would then accept unknown keys.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[expect(clippy::struct_excessive_bools, reason = "each is one setting")]
pub(crate) struct WrittenRules {
    window: Vec<Window>,
    rate: Option<Rate>,
    endpoint_rate: Option<Rate>,
    sessions: Option<NonZeroU32>,
    endpoint_sessions: Option<NonZeroU32>,
    scope: Option<BTreeSet<String>>,
    files: Option<bool>,
    in_order: bool,
    serial: Option<WrittenSerial>,
    keep_files: Option<String>,
    keep_clear_text: bool,
    approval: bool,
    independent_approver: bool,
    same_content: SameContent,
    pub keep_rows: Option<String>,
    pub balance: Option<String>,
    // These two belong elsewhere, and are read only so that the message can say where.
    time_zone: Option<Zone>,
    schedules: Vec<Schedule>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WrittenSerial {
    first: u32,
    last: Option<u32>,
    reset: Option<Reset>,
}

#[derive(Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum SameContent {
    #[default]
    Deliver,
    Wait,
}

impl WrittenRules {
    pub fn limits(&self) -> DestinationRules {
        DestinationRules {
            windows: self.window.clone(),
            rate: self.rate,
            endpoint_rate: self.endpoint_rate,
            sessions: self.sessions,
            endpoint_sessions: self.endpoint_sessions,
            scope: self.scope.clone(),
            files: self.files,
            refuses_new_files: false,
            in_order: self.in_order,
            serial: self.serial.as_ref().map(|serial| Serial { first: serial.first }),
            time_zone: self.time_zone.clone(),
            schedules: self.schedules.clone(),
        }
    }

    pub fn counting(&self) -> Counting {
        self.serial.as_ref().map_or_default(|serial| Counting { last: serial.last, reset: serial.reset })
    }

    /// An error has the invalid key, and the reason.
    pub fn keeping(&self) -> Result<KeepingRules, (&'static str, String)> {
        let rules = KeepingRules {
            keep_seconds: self
                .keep_files
                .as_deref()
                .map(KeepingRules::seconds_of)
                .transpose()
                .map_err(|why| ("keep_files", why))?,
            keep_clear_text: self.keep_clear_text,
            approval: self.approval,
            independent_approver: self.independent_approver,
            same_content_waits: self.same_content == SameContent::Wait,
        };
        if rules.independent_approver && !rules.approval {
            return Err(("independent_approver", "`independent_approver` needs `approval = true`".to_owned()));
        }
        if rules.keep_clear_text && !rules.stores_every_file() {
            return Err((
                "keep_clear_text",
                "`keep_clear_text` needs `keep_files` or `approval`, because no file is kept without them".to_owned(),
            ));
        }
        Ok(rules)
    }
}
