//! Reads everything that a host loads from a bundle's directory, and verifies its signatures.

use std::collections::BTreeMap;
use std::path::Path;

use waybill_bundle::signatures::{SignaturePolicy, Signed};
use waybill_bundle::{
    BundleFacts, BundleFault, ComponentBytes, DatabaseFacts, DestinationList, DestinationTexts, Limits, MANIFEST_FILE,
    Manifest, Part, files, parse_destinations, parse_with_files, read_component, read_text,
};
use waybill_rules::job::facts::Sha256;

pub(super) struct BundleFiles {
    /// The text of the manifest.
    pub text: String,
    pub manifest: Manifest,
    pub destinations_text: Option<DestinationTexts>,
    pub builder: Option<ComponentBytes>,
    pub destination: Option<ComponentBytes>,
    pub readers: Vec<ComponentBytes>,
    /// The members' builders, except the bundle's own.
    pub others: Vec<ComponentBytes>,
    pub list: DestinationList,
    /// It is set only where signatures are required.
    pub signed: Option<Signed>,
}

impl BundleFiles {
    pub fn read(
        directory: &Path,
        most: Option<&Limits>,
        database: Option<&DatabaseFacts>,
        with_destinations: bool,
    ) -> Result<Self, BundleFault> {
        let text = read_text(directory, MANIFEST_FILE)?;
        let (manifest, spellings) = parse_with_files(directory, &text).map_err(BundleFault::Document)?;
        if let Some(most) = most {
            manifest.within(most, &text).map_err(BundleFault::Document)?;
        }
        if let Some(part) = manifest.part.filter(|_| with_destinations) {
            return Err(BundleFault::OnePart { part });
        }
        // The documents are read first, so that their errors are reported without waiting for the compiler.
        let destinations_text = with_destinations.then(|| DestinationTexts::read(directory)).transpose()?;
        let read = |part, file| manifest.has(part).then(|| read_component(directory, file)).transpose();
        let builder = read(Part::Builder, &manifest.builder)?;
        let destination = read(Part::Destination, &manifest.destination)?;
        let readers = manifest.answers().iter().map(|answers| read_component(directory, &answers.reader));
        let readers: Vec<_> = readers.collect::<Result<_, _>>()?;
        let others = manifest.member_builders().into_iter().map(|file| read_component(directory, file));
        let others: BTreeMap<_, _> =
            others.map(|read| read.map(|read| (read.file.clone(), read))).collect::<Result<_, _>>()?;
        let others: Vec<_> = others.into_values().filter(|read| read.file != manifest.builder.file).collect();
        let sha256 = |read: &Option<ComponentBytes>| read.as_ref().map_or(Sha256([0; 32]), |read| read.sha256);
        let described = BundleFacts {
            manifest: &manifest,
            spellings,
            builder: sha256(&builder),
            destination: sha256(&destination),
            readers: readers.iter().map(|read| read.sha256).collect(),
            member_builders: others.iter().map(|read| (read.file.clone(), read.sha256)).collect(),
            directory,
        };
        let list = match &destinations_text {
            Some(texts) => parse_destinations(texts, &described, database).map_err(BundleFault::Document)?,
            None => DestinationList::default(),
        };
        if let Some(first) = list.refused.first().filter(|_| list.entries.is_empty()) {
            return Err(first.fault.clone());
        }

        Ok(Self { text, manifest, destinations_text, builder, destination, readers, others, list, signed: None })
    }

    /// Returns what `read` returns, if enough people have signed the very bytes that it has read.
    pub fn verified(
        directory: &Path,
        policy: &SignaturePolicy,
        read: impl FnOnce() -> Result<Self, BundleFault>,
    ) -> Result<Self, BundleFault> {
        let (bundle, reads) = files::recording(read);
        let mut bundle = bundle?;
        let versions = bundle.list.entries.iter().map(|entry| &entry.version);
        let signed = policy.verify(directory, &reads, versions, waybill_telemetry::wall_clock())?;
        for entry in &mut bundle.list.entries {
            entry.version.record_signers(&signed);
        }
        Ok(Self { signed: Some(signed), ..bundle })
    }
}
