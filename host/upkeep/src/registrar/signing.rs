//! Decides which signed copies this host may serve. The signatures are verified when a bundle is loaded, but they never
//! expire, so a copy is judged again whenever the allowed signers change or a newer copy becomes known.
//!
//! A copy that fails stays in memory, out of service. It returns if its signer is allowed again.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use waybill_bundle::signatures::{AllowedSigners, SignaturePolicy, SignedCopy, Trust};
use waybill_bundle::{MANIFEST_FILE, Manifest, read_text};
use waybill_plugin::Bundle;
use waybill_rules::job::status::Role;
use waybill_store::hosts::Signer;
use waybill_store::signed_bundles::{self, NewestCopy};
use waybill_store::{Pool, StoreError};

/// A partner's name, and a signed copy of its bundle.
pub(super) type Origin = (String, SignedCopy);

/// What a host that requires signatures knows about signers and newer copies.
#[derive(Default)]
pub(super) struct Signing {
    /// How many people must sign. It is zero until the allowed signers were read.
    required: usize,
    allowed: AllowedSigners,
    /// What the last scan has read, and what the last two that agreed have read.
    last_read: Option<Result<AllowedSigners, String>>,
    settled: Option<Result<AllowedSigners, String>>,
    /// What is wrong with the file of allowed signers.
    pub fault: Option<String>,
    /// By partner. It outlasts a restore of the database, and is then recorded again.
    newest: BTreeMap<String, SignedCopy>,
}

impl Signing {
    /// Takes over the allowed signers once two scans agree, so that a file which is being written revokes nobody. Returns
    /// true if they have changed.
    pub fn follow_signers(&mut self, policy: &SignaturePolicy, read: Result<AllowedSigners, String>) -> bool {
        let is_stable = self.last_read.replace(read.clone()).is_none_or(|before| before == read);
        if !is_stable || self.settled.as_ref() == Some(&read) {
            return false;
        }
        self.required = policy.required.into();
        let damage = read.as_ref().map_or_else(|why| Some(why.clone()), |allowed| policy.damage_of(allowed));
        self.fault = match (&read, damage) {
            (Ok(allowed), None) => {
                self.allowed = allowed.clone();
                policy.shortage_of(allowed)
            }
            (_, damage) => {
                // The missing line may be anyone's, so such a file can add signers, but removes none.
                self.allowed.add(read.clone().unwrap_or_default());
                damage.map(|why| format!("{why}; correct that before a host restarts. Until then, running bundles stay in service, even if you remove a signer"))
            }
        };
        if let Some(fault) = &self.fault {
            tracing::warn!("{fault}");
        }
        self.settled = Some(read);
        true
    }

    pub fn trust(&self) -> Trust {
        Trust { allowed: self.allowed.clone(), required: self.required }
    }

    /// False while the allowed signers cannot be read at all, so that no bundle could be loaded.
    pub fn can_verify(&self) -> bool {
        !matches!(self.last_read, Some(Err(_)))
    }

    /// Notes that this host has accepted the whole bundle. Returns true if it is newer than any that was known.
    pub fn accept(&mut self, bundle: &Bundle) -> bool {
        let Some(signed) = bundle.signed() else { return false };
        let is_newer = self.newest.get(&bundle.partner).is_none_or(|known| known.at < signed.copy.at);
        if is_newer {
            self.newest.insert(bundle.partner.clone(), signed.copy.clone());
        }
        is_newer
    }

    /// Reads the newest copies that the database knows, and records those that it lacks. Returns true if this host has
    /// learned of one.
    pub async fn exchange(&mut self, pool: &Pool) -> Result<bool, StoreError> {
        let (mut lacking, mut has_learned) = (self.newest.clone(), false);
        for NewestCopy { partner, at, list } in signed_bundles::newest(pool, None).await? {
            let copy = SignedCopy { at: at.0, list };
            // Of two copies with one date, the one that was recorded first counts.
            if self.newest.get(&partner).is_none_or(|known| known.at <= copy.at) {
                has_learned |= lacking.remove(&partner).as_ref() != Some(&copy);
                self.newest.insert(partner, copy);
            }
        }
        if !lacking.is_empty() && pool.role() == Role::Worker {
            let row = |(partner, SignedCopy { at, list })| NewestCopy { partner, at: at.into(), list };
            signed_bundles::record(pool, &lacking.into_iter().map(row).collect::<Vec<_>>()).await?;
        }
        Ok(has_learned)
    }

    /// The partner and the signed copy that the files in this directory come from, valid or not. It blocks to read them.
    pub fn origin_of(&self, directory: &Path) -> Option<Origin> {
        let copy = (self.required > 0).then(|| SignedCopy::claimed_by(directory))??;
        Some((Manifest::parse(&read_text(directory, MANIFEST_FILE).ok()?).ok()?.partner, copy))
    }

    pub fn is_outdated(&self, origin: Option<&Origin>) -> bool {
        origin.and_then(|(partner, copy)| copy.outdated_by(self.newest.get(partner)?)).is_some()
    }

    /// Says why this copy may not be served, if that is so.
    pub fn objection(&self, bundle: &Bundle) -> Option<String> {
        self.outdated(bundle).or_else(|| bundle.signed()?.shortfall(&self.allowed, self.required))
    }

    pub fn outdated(&self, bundle: &Bundle) -> Option<String> {
        bundle.signed()?.copy.outdated_by(self.newest.get(&bundle.partner)?)
    }

    /// Says why this copy may not replace the accepted one, if a part of it is refused. Its date would not be recorded,
    /// so the earlier copy could be brought back to undo the part that had taken effect.
    pub fn incompleteness(&self, bundle: &Bundle) -> Option<String> {
        let (refused, newest) = (bundle.refused.first()?, self.newest.get(&bundle.partner)?);
        (bundle.signed()?.copy != *newest).then(|| format!("{refused}; a signed change takes effect only as a whole"))
    }

    /// Lists the keys that have signed these bundles. A person with several also gets an entry for all of them.
    pub fn signers(&self, bundles: &[Arc<Bundle>]) -> Vec<Signer> {
        type Bundles<'a> = (BTreeSet<&'a String>, BTreeSet<&'a String>);
        let mut found: BTreeMap<(&str, Option<String>), Bundles<'_>> = BTreeMap::new();
        // A key that counts only because the file is damaged would not count after a restart.
        let allowed = self.settled.as_ref().and_then(|read| read.as_ref().ok()).unwrap_or(&self.allowed);
        for bundle in bundles {
            let signatures = bundle.signed().map_or_default(|signed| signed.counted(allowed));
            for (name, key) in &signatures {
                for key in [None, Some(key)] {
                    let stays = |(other, its_key): &&(&str, String)| key.map_or(other != name, |key| its_key != key);
                    let others: BTreeSet<_> = signatures.iter().filter(stays).map(|(other, _)| other).collect();
                    let (signed, needed_for) = found.entry((name, key.cloned())).or_default();
                    signed.insert(&bundle.directory);
                    needed_for.extend((others.len() < self.required).then_some(&bundle.directory));
                }
            }
        }
        let keys_of = |name: &str| found.keys().filter(|(other, key)| *other == name && key.is_some()).count();
        let listed = found.iter().filter(|((name, key), _)| key.is_some() || keys_of(name) > 1);
        let names = |bundles: &BTreeSet<&String>| bundles.iter().copied().cloned().collect();
        let signer = |((name, key), (signed, needed_for)): (&(&str, Option<String>), &Bundles<'_>)| Signer {
            name: (*name).to_owned(),
            key: key.clone(),
            bundles: names(signed),
            needed_for: names(needed_for),
        };
        listed.map(signer).collect()
    }
}
