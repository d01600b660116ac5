//! What version 0.2.0 exported as `waybill::plugin`.

mod bundle;
mod destination;
mod manifest;
mod registry;

use std::path::Path;

pub use waybill_bundle::{
    BundleError, BundleFault, BundleIdentity as Holder, DocumentError, Limits, NamePatterns, Part,
    check_conflicts as beside, repinned, with_fix,
};
pub use waybill_plugin::{
    BuiltFile as Built, BundleDigests as Contents, CallError, CallMeasurement as Measured, FailureKind, LimitKind,
    Meter, OpenQuery, PluginError, PluginReport as Reported, PluginRequest as Asked, PluginSettings,
    RedactionSet as Handed, ReportedAcknowledgment, Scanner,
};
use waybill_plugin::{ExaminedBundle, InterfaceVersion};
use waybill_rules::job::facts::Sha256;

pub use self::bundle::{Address, Bundle};
pub use self::destination::Destination;
pub use self::manifest::Manifest;
pub use self::registry::{Plugins, Registry, Served};

/// The released shape of [`InterfaceVersion`]. A later version counts as 0.3.0, to which it only adds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ContractVersion {
    V0_1_0,
    V0_2_0,
    V0_3_0,
}

impl ContractVersion {
    pub const ALL: [Self; 3] = [Self::V0_1_0, Self::V0_2_0, Self::V0_3_0];
    pub const NEWEST: Self = Self::V0_3_0;

    pub const fn name(self) -> &'static str {
        match self {
            Self::V0_1_0 => "0.1.0",
            Self::V0_2_0 => "0.2.0",
            Self::V0_3_0 => "0.3.0",
        }
    }
}

/// The released shape of [`ExaminedBundle`].
#[derive(Debug)]
pub struct Examined {
    pub bundle: String,
    pub manifest: Option<Manifest>,
    pub components: Vec<ExaminedComponent>,
    pub destinations: Vec<Destination>,
    pub problems: Vec<BundleFault>,
}

/// The released shape of [`waybill_plugin::ExaminedComponent`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExaminedComponent {
    pub world: &'static str,
    pub file: String,
    pub bytes: usize,
    pub sha256: Sha256,
    pub version: Option<ContractVersion>,
    pub imports: Vec<String>,
}

pub fn examine(directory: &Path, with_destinations: bool) -> Result<Examined, PluginError> {
    waybill_plugin::examine(directory, with_destinations).map(released)
}

pub fn examine_all(partners_dir: &Path, most: &Limits) -> Result<Vec<Examined>, PluginError> {
    Ok(waybill_plugin::examine_all(partners_dir, most)?.into_iter().map(released).collect())
}

pub fn check_component(bytes: Vec<u8>, world: Part) -> Result<(), String> {
    waybill_plugin::check_component(bytes, world.into())
}

fn released(examined: ExaminedBundle) -> Examined {
    let ExaminedBundle { bundle, manifest, components, destinations, refused, mut problems } = examined;
    problems.extend(refused.into_iter().map(|one| one.fault));
    let components = components.into_iter().map(|component| {
        let waybill_plugin::ExaminedComponent { world, file, bytes, sha256, version, imports } = component;
        let version = version.map(|version| match version {
            InterfaceVersion::V0_1_0 => ContractVersion::V0_1_0,
            InterfaceVersion::V0_2_0 => ContractVersion::V0_2_0,
            InterfaceVersion::V0_3_0
            | InterfaceVersion::V0_4_0
            | InterfaceVersion::V0_5_0
            | InterfaceVersion::V0_6_0 => ContractVersion::V0_3_0,
        });
        ExaminedComponent { world, file, bytes, sha256, version, imports }
    });
    Examined {
        bundle,
        manifest: manifest.map(Manifest::of),
        components: components.collect(),
        destinations: destinations.into_iter().map(Destination::of).collect(),
        problems,
    }
}
