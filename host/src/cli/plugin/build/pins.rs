//! Updates the digests by which `partner.toml` pins its components, after a build.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use waybill_bundle::{World, repinned};
use waybill_rules::job::facts::Sha256;

/// The pin that `waybill plugin new` writes, and that no host can have served.
const NOT_BUILT_YET: Sha256 = Sha256([0; 32]);

pub(super) struct Pins {
    manifest: PathBuf,
    renewed: String,
    /// The components whose pin is not the digest of this build.
    pub changed: Vec<&'static str>,
    /// One of those was pinned to an earlier build.
    pub replaces_a_build: bool,
    /// The components without a pin.
    pub unpinned: Vec<&'static str>,
}

impl Pins {
    /// Compares the built components with the bundle's pins, and writes nothing.
    pub fn compare(bundle: &Path, built: impl Iterator<Item = (World, Sha256)>) -> anyhow::Result<Self> {
        let manifest = bundle.join("partner.toml");
        let renewed = match std::fs::read(&manifest).and_then(waybill_rules::text::from_file) {
            // A missing manifest is reported when the bundle is tested or served.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
            read => Some(read.with_context(|| format!("{} cannot be read", manifest.display()))?),
        };
        let mut pins = Self {
            manifest,
            renewed: String::new(),
            changed: Vec::new(),
            replaces_a_build: false,
            unpinned: Vec::new(),
        };
        let Some(mut text) = renewed else { return Ok(pins) };
        for (part, sha256) in built {
            let with = |digest| {
                repinned(&text, &[(part.name(), digest)]).context("the pins cannot be read, so the build was not kept")
            };
            let (new, unbuilt) = (with(sha256)?, with(NOT_BUILT_YET)?);
            if new == unbuilt {
                pins.unpinned.push(part.component());
            } else if differ(&text, &new) {
                pins.changed.push(part.component());
                pins.replaces_a_build |= differ(&text, &unbuilt);
                text = new;
            }
        }
        Ok(Self { renewed: text, ..pins })
    }

    pub fn write(&self) -> anyhow::Result<()> {
        if self.changed.is_empty() {
            return Ok(());
        }
        std::fs::write(&self.manifest, &self.renewed)
            .with_context(|| format!("{} cannot be written", self.manifest.display()))
    }

    /// Why a locked build is refused, if it is.
    pub fn refusal(&self) -> Option<String> {
        (!self.changed.is_empty()).then(|| {
            format!(
                "this build would change the pin of {} in partner.toml, so the components and their pins stay \
                 as they were. If the change is intended, build without --locked. Otherwise use the component \
                 that was pinned: another version of Waybill or of the compiler produces a different checksum, as \
                 does every JavaScript or Python build.",
                self.changed.join(" and ")
            )
        })
    }

    /// What a person must know after a build that was kept.
    pub fn warning(&self, is_locked: bool) -> Option<String> {
        let is_numbered =
            waybill_bundle::Manifest::parse(&self.renewed).map_or(true, |manifest| manifest.is_numbered());
        if self.replaces_a_build && is_numbered {
            return Some(format!(
                "the pin of {} has changed, and this build has not changed `revision`. If a host has served this revision, raise it in partner.toml, or hosts will refuse the bundle.",
                self.changed.join(" and ")
            ));
        }
        (is_locked && !self.unpinned.is_empty()).then(|| {
            format!(
                "partner.toml has no `sha256` for {}, so --locked has nothing to compare",
                self.unpinned.join(" and ")
            )
        })
    }
}

/// The same digest may be written with other quotes, or in capitals.
fn differ(one: &str, other: &str) -> bool {
    !one.replace(['"', '\''], "").eq_ignore_ascii_case(&other.replace(['"', '\''], ""))
}
