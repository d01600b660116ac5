//! The released shape of a manifest.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Deref, DerefMut};

use waybill_bundle::{ComponentFile, DocumentError, Limits, NamePatterns, Part};
use waybill_rules::job::contract::Contract;
use waybill_rules::job::facts::Sha256;

#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
#[serde(into = "waybill_bundle::Manifest")]
pub struct Manifest {
    pub partner: String,
    pub revision: u32,
    pub part: Option<Part>,
    pub builder: Builder,
    pub reads_all: bool,
    pub destination: ComponentFile,
    pub contract: Contract,
    pub names: NamePatterns,
    pub limits: Limits,
    pub options: BTreeMap<String, String>,
    pub sha256: Sha256,
}

/// The builder's file. No caller can name this type, so it also carries what the released manifest has no field for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Builder(waybill_bundle::Manifest);

impl Manifest {
    pub fn parse(text: &str) -> Result<Self, DocumentError> {
        waybill_bundle::Manifest::parse(text).map(Self::of)
    }

    pub fn has(&self, part: Part) -> bool {
        self.current().has(part)
    }

    pub fn notes(&self) -> Vec<String> {
        self.current().notes()
    }

    pub fn answers_folders(&self) -> BTreeSet<String> {
        self.current().answers_folders()
    }

    pub(crate) fn of(current: waybill_bundle::Manifest) -> Self {
        let waybill_bundle::Manifest {
            partner,
            revision,
            part,
            reads_all,
            destination,
            contract,
            names,
            limits,
            options,
            sha256,
            ..
        } = current.clone();
        Self {
            partner,
            revision,
            part,
            reads_all,
            destination,
            contract,
            names,
            limits,
            options,
            sha256,
            builder: Builder(current),
        }
    }

    pub(crate) fn current(&self) -> waybill_bundle::Manifest {
        self.clone().into()
    }
}

impl From<Manifest> for waybill_bundle::Manifest {
    fn from(released: Manifest) -> Self {
        let mut current = released.builder.0;
        current.partner = released.partner;
        current.revision = released.revision;
        current.part = released.part;
        current.reads_all = released.reads_all;
        current.destination = released.destination;
        current.contract = released.contract;
        current.names = released.names;
        current.limits = released.limits;
        current.options = released.options;
        current.sha256 = released.sha256;
        current
    }
}

impl Deref for Manifest {
    type Target = waybill_bundle::Manifest;
    fn deref(&self) -> &Self::Target {
        &self.builder.0
    }
}

impl Deref for Builder {
    type Target = ComponentFile;
    fn deref(&self) -> &Self::Target {
        &self.0.builder
    }
}

impl DerefMut for Builder {
    fn deref_mut(&mut self) -> &mut ComponentFile {
        &mut self.0.builder
    }
}
