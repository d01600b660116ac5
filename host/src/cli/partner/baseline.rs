//! Chooses the copy of a bundle with which `waybill partner sign` compares it, and says what is known about that copy.
//!
//! Whoever proposes a change may also have put a copy into the partners directory. If that has the same change, comparing
//! with it would hide the change. Only the database knows which copy the hosts have accepted.

use std::path::Path;

use waybill_bundle::MANIFEST_FILE;
use waybill_bundle::signatures::{FileList, SignedCopy};
use waybill_operations::partners::BundleCopy;
use waybill_rules::job::status::Role;
use waybill_service::config::Config;
use waybill_store::signed_bundles;

use crate::cli::arguments::UsageError;
use crate::cli::backend::Backend;

/// What the database says about the newest signed copy that a host has accepted.
pub(super) enum Newest {
    Known(SignedCopy),
    NoneAccepted,
    /// The text says why the database was not asked.
    Unknown(String),
}

impl Newest {
    /// People may sign on a machine without the database, so an error only makes the answer unknown.
    pub async fn read(backend: &Backend, partner: &str) -> Self {
        let read = async {
            anyhow::ensure!(backend.has_database() || backend.uses_private_database()?, "no database is configured");
            Ok(signed_bundles::newest(&backend.own_pool(Role::Reader).await?, Some(partner)).await?.pop())
        };
        match read.await {
            Ok(Some(newest)) => Self::Known(SignedCopy { at: newest.at.0, list: newest.list }),
            Ok(None) => Self::NoneAccepted,
            Err(error) => Self::Unknown(error.to_string()),
        }
    }

    pub const fn copy(&self) -> Option<&SignedCopy> {
        if let Self::Known(copy) = self { Some(copy) } else { None }
    }
}

pub(super) struct Baseline {
    /// Without one, the whole bundle is shown.
    pub copy: Option<BundleCopy>,
    /// What the bundle is compared with.
    pub sentence: String,
}

impl Baseline {
    /// `named` is the copy that the person has asked for.
    pub fn choose(bundle: &Path, named: Option<&Path>, newest: &Newest, config: &Config) -> anyhow::Result<Self> {
        let own = bundle.canonicalize()?;
        let deployed = config.directories.partners.join(own.file_name().unwrap_or_default());
        let place = named.unwrap_or(&deployed);
        let whole = |why: String| Self {
            copy: None,
            sentence: format!(
                "This is the whole bundle{why}. To see only what has changed, name the active copy with --in-force."
            ),
        };
        if !(place.join(MANIFEST_FILE).exists() && place.canonicalize().is_ok_and(|place| place != own)) {
            if named.is_some() {
                let text = format!(
                    "--in-force must name another copy of this one bundle, the directory with its {MANIFEST_FILE}"
                );
                return Err(UsageError(text).into());
            }
            let copy = BundleCopy::read(bundle)?;
            let is_active = newest.copy().is_some() && standing_of(bundle, &copy, newest, config).0;
            let sentence = "This is the whole bundle. It is the active copy, unchanged.".to_owned();
            return Ok(if is_active { Self { copy: None, sentence } } else { whole(String::new()) });
        }
        let copy = BundleCopy::read(place)?;
        let (is_suitable, standing) = standing_of(place, &copy, newest, config);
        Ok(if is_suitable || named.is_some() {
            Self { copy: Some(copy), sentence: format!("Compared with {}, which {standing}.", place.display()) }
        } else {
            whole(format!(", because {} {standing}", place.display()))
        })
    }
}

/// The copy that the bundle's list describes, if the bundle has exactly those files.
fn signed_as_it_is(place: &Path, copy: &BundleCopy) -> Option<SignedCopy> {
    let list = FileList::parse(&FileList::read_text(place).ok()?)?;
    (list.files == copy.digests()).then(|| SignedCopy::of(&list))
}

/// Whether nothing speaks against comparing with this copy, and the end of a sentence about it.
fn standing_of(place: &Path, copy: &BundleCopy, newest: &Newest, config: &Config) -> (bool, String) {
    let signed = signed_as_it_is(place, copy);
    let verified = config.signature_policy().map(|policy| copy.verify(&policy, waybill_telemetry::wall_clock()));
    let dated = |signed: &SignedCopy| match &verified {
        Some(Ok(found)) => format!("signed by {} and dated {}", found.signers.join(", "), signed.date()),
        _ => format!("dated {}", signed.date()),
    };
    match (signed, &verified, newest) {
        (signed, _, Newest::Known(newest)) if signed.as_ref() != Some(newest) => {
            (false, format!("is NOT the active copy (that one is dated {})", newest.date()))
        }
        (_, Some(Err(fault)), _) => (false, format!("is refused by hosts ({fault})")),
        (None, ..) => (false, "is not signed as it is now, so anyone may have changed it".to_owned()),
        (Some(signed), _, Newest::Known(_)) => (true, format!("is the active copy, {}", dated(&signed))),
        (Some(signed), _, Newest::NoneAccepted) => {
            (false, format!("is {}, but was not accepted by any host that requires signatures", dated(&signed)))
        }
        (Some(signed), _, Newest::Unknown(why)) => (
            verified.is_some(),
            format!(
                "is {}. It may be OUTDATED, because the database was not asked ({why}). Check that `waybill partner \
                 show DESTINATION` has the same date",
                dated(&signed)
            ),
        ),
    }
}
