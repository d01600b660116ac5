//! Creates destinations for rehearsals (`waybill plugin test`). They use nothing from an operator's `destinations.toml`
//! except, at most, its addresses.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use uuid::Uuid;
use waybill_bundle::{
    BundleError, BundleFacts, BundleFault, DestinationEntry, DestinationTexts, DestinationVersion, parse_destinations,
};
use waybill_remote::{Account, Endpoint, SecretRef, SftpEndpoint};
use waybill_rules::calendar::DestinationCalendar;
use waybill_rules::job::facts::Sha256;
use waybill_rules::job::model::Digests;
use waybill_rules::placeholders::Calendar;
use waybill_rules::policy::{DestinationRules, Serial};
use waybill_source::Queries;

use crate::bundle::Bundle;
use crate::destination::Destination;
use crate::destination::open_query::OpenQuery;
use crate::sandbox::measure::Meter;

impl Bundle {
    /// A destination of this bundle at the rehearsal's own endpoint. `settings` override the manifest's options, as an
    /// operator's do. A rehearsal records nothing, so the digests are placeholders.
    #[expect(clippy::needless_pass_by_value, reason = "its signature is released")]
    pub fn rehearsed_at(
        &self,
        endpoint: Endpoint,
        settings: &BTreeMap<String, String>,
        source: Arc<dyn OpenQuery>,
        meter: Meter,
    ) -> Destination {
        let mut merged = self.manifest.options.clone();
        merged.extend(settings.clone());
        let placeholder = || "rehearsed".to_owned();
        let entry = DestinationEntry {
            id: Uuid::from_u128(0x0e8e_a25e),
            name: self.partner.clone(),
            tenant: Uuid::from_u128(0x7e4a_4700),
            tenant_name: None,
            account: Account::plain(&endpoint),
            shared_names: false,
            settings: merged.into_iter().collect(),
            rules: DestinationRules::default(),
            queries: BTreeMap::new(),
            unfiltered_queries: BTreeSet::new(),
            time_zone: None,
            signing_key: None,
            zip_password: None,
            digests: Digests {
                builder: placeholder(),
                destination: placeholder(),
                manifest: self.manifest.sha256.to_string(),
                settings: placeholder(),
                contract: placeholder(),
                checked: placeholder(),
            },
            manifest_spellings: Vec::new(),
            version: DestinationVersion::default(),
        };
        let mut destination = Destination::new(entry, &self.manifest).with_source(source);
        destination.meter = Some(meter);
        destination
    }

    /// A destination that has the manifest's options, serial numbers and a calendar, but neither a server nor rows.
    pub fn sample_destination(&self, meter: Meter) -> Destination {
        let endpoint = Endpoint::Sftp(SftpEndpoint {
            host: "partner.invalid".to_owned(),
            port: 0,
            user: String::new(),
            directory: ".".to_owned(),
            host_keys: Vec::new(),
            secret: SecretRef::PasswordFile(PathBuf::new()),
        });
        let no_rows = Arc::new(Queries::new(Uuid::nil(), BTreeMap::new()));
        let mut destination = self.rehearsed_at(endpoint, &BTreeMap::new(), no_rows, meter);
        destination.rules.serial = Some(Serial { first: 1 });
        destination.with_calendar(Some(DestinationCalendar { days_off: Calendar::default(), last_year: None }))
    }

    /// Reads a `destinations.toml` that lies outside the bundle. Paths in it start at its own directory.
    pub fn entries_in(&self, file: &Path) -> Result<Vec<DestinationEntry>, BundleError> {
        let refused = |fault| BundleError { bundle: self.directory.clone(), fault };
        let text = std::fs::File::open(file)
            .and_then(waybill_rules::text::bounded)
            .and_then(waybill_rules::text::from_file)
            .map_err(|error| {
                refused(BundleFault::Unreadable { file: file.display().to_string(), why: error.to_string() })
            })?;
        let none = Sha256([0; 32]);
        let directory = file.parent().unwrap_or(Path::new("."));
        let facts = BundleFacts {
            spellings: Vec::new(),
            manifest: &self.manifest,
            builder: none,
            member_builders: BTreeMap::new(),
            destination: none,
            readers: Vec::new(),
            directory,
        };
        let texts = DestinationTexts::with_main(directory, &text).map_err(refused)?;
        let list = parse_destinations(&texts, &facts, None).map_err(|fault| refused(BundleFault::Document(fault)))?;
        list.refused.into_iter().next().map_or(Ok(list.entries), |first| Err(refused(first.fault)))
    }
}
