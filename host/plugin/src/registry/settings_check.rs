//! The last step of loading: asks the plugins which settings they read, and has them check those of each destination.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::BoxFuture;
use uuid::Uuid;
use waybill_rules::job::model::ClaimedJob;

use super::reader_check::{self, BOUNDS, store};
use crate::bundle::{Bundle, plugin_job};
use crate::destination::Destination;
use crate::destination::job_inputs::JobInputs;
use crate::destination::sealing::entry_name;
use crate::sandbox::bindings::settings::Declaration;
use crate::sandbox::call::run;
use crate::sandbox::call_error::CallError;
use crate::sandbox::declarations::Declarations;
use crate::sandbox::exports::Configurable;
use crate::sandbox::measure::Meter;
use waybill_bundle::{BundleFault, DocumentTexts, Member, Part};

/// The name of a setting, and what is wrong with it.
type SettingError = (String, String);

pub(crate) async fn check(mut bundle: Bundle, texts: &DocumentTexts) -> Result<Bundle, BundleFault> {
    reader_check::check(&mut bundle, texts).await?;
    let of_part = async |part| declared(&bundle, plugin(&bundle, part), file(&bundle, part)).await;
    let (builder, mut destination) = (of_part(Part::Builder).await?, of_part(Part::Destination).await?);
    if let Some(signer) = signer(&bundle) {
        let own = declared(&bundle, Some(signer), file(&bundle, Part::Destination)).await?;
        destination = destination.zip(own).map(|(of_builtin, own)| [of_builtin, own].concat());
    }
    bundle.prepared_mut().declarations = Declarations { builder, destination };
    let mut of_members = Vec::new();
    for (file, builder) in &bundle.prepared.member_builders {
        of_members.push(declared(&bundle, Some(Configurable::Builder(Arc::clone(&builder.world))), file).await?);
    }
    for (builder, declared) in bundle.prepared_mut().member_builders.values_mut().zip(of_members) {
        builder.declarations = Declarations::of_builder(declared);
    }
    for (index, member) in bundle.manifest.members().iter().enumerate() {
        for (name, value) in &member.options {
            if let Some(what) = bundle.option_fault(member, name, value) {
                return Err(texts.member_fault(index, name, about(member, &what)));
            }
        }
    }
    for (name, value) in bundle.manifest.options.iter().filter(|_| bundle.destinations.is_empty()) {
        if let Some(what) = bundle.setting_fault(name, value) {
            return Err(texts.setting_fault(None, name, what));
        }
    }
    for destination in bundle.destinations.clone() {
        if let Err(fault) = check_destination(&bundle, &destination, texts).await {
            bundle.refuse(destination.id, fault);
        }
    }
    bundle.whole_fault().map_or(Ok(bundle), Err)
}

async fn check_destination(
    bundle: &Bundle,
    destination: &Destination,
    texts: &DocumentTexts,
) -> Result<(), BundleFault> {
    let version = Some(destination.version());
    try_settings(bundle, destination).await.map_err(|(name, what)| texts.setting_fault(version, &name, what))?;
    check_name(bundle, destination).map_err(|what| texts.setting_fault(version, "name", what))?;
    for (position, member) in bundle.manifest.members().iter().enumerate() {
        try_member(bundle, destination, member).await.map_err(|(name, what)| {
            if destination.setting(&name).is_some() && !member.options.contains_key(&name) {
                texts.setting_fault(version, &name, about(member, &what))
            } else {
                texts.member_fault(position, &name, about(member, &what))
            }
        })?;
    }
    Ok(())
}

/// Compares the setting `name` with the pattern of final names, if a file gets that name. It may return a warning.
fn check_name(bundle: &Bundle, destination: &Destination) -> Result<Option<String>, String> {
    let name = destination.setting("name").filter(|_| bundle.manifest.members().is_empty() || destination.zips());
    name.map_or(Ok(None), |name| bundle.manifest.check_name_setting(name, destination.tenant))
}

fn about(member: &Member, what: &str) -> String {
    format!("for the member {:?}, {what}", member.name.as_str())
}

impl Bundle {
    /// What is wrong with a setting's name or type.
    pub fn setting_fault(&self, name: &str, value: &str) -> Option<String> {
        let (own, of_members) = (&self.prepared.declarations, self.prepared.member_builders.values());
        if self.manifest.members().is_empty() {
            return own.fault(name, value);
        }
        // The host itself packs the members into their archive, whatever their builders know of compression.
        if name == "compress" && Declarations::of_builder(Some(Vec::new())).fault(name, value).is_none() {
            return None;
        }
        // One builder that takes the setting is enough here. Each member is then checked with what it really gets.
        let fault = own.fault(name, value)?;
        of_members.map(|builder| &builder.declarations).all(|one| one.fault(name, value).is_some()).then_some(fault)
    }

    /// Has the plugins check the manifest's own options, as a destination that overrides none of them would get them. A
    /// wrong option is an error. A problem that an operator's settings could still fix, such as a missing setting, is
    /// returned as a message.
    pub fn check_options<'a>(&'a self, texts: &'a DocumentTexts) -> BoxFuture<'a, Result<Vec<String>, BundleFault>> {
        Box::pin(async move {
            let destination = self.sample_destination(Meter::default());
            let is_set = |name: &str| self.manifest.options.contains_key(name);
            let mut faults = Vec::from_iter(try_settings(self, &destination).await.err());
            // A missing setting ends that check early, so each plugin is also checked separately to find any wrong setting.
            let has_members = !self.manifest.members().is_empty();
            for plugin in Part::ALL.into_iter().filter(|_| !has_members).filter_map(|part| plugin(self, part)) {
                faults.extend(try_plugin(self, plugin, &destination).await.err());
            }
            for (position, member) in self.manifest.members().iter().enumerate() {
                let Err((name, what)) = try_member(self, &destination, member).await else { continue };
                if member.options.contains_key(&name) {
                    return Err(texts.member_fault(position, &name, about(member, &what)));
                }
                faults.push((name, about(member, &what)));
            }
            let mut curable = Vec::new();
            for (name, what) in faults {
                if is_set(&name) {
                    return Err(texts.setting_fault(None, &name, what));
                }
                if !curable.contains(&what) {
                    curable.push(what);
                }
            }
            Ok(curable)
        })
    }

    /// What is wrong with one of a member's own options.
    fn option_fault(&self, member: &Member, name: &str, value: &str) -> Option<String> {
        let of_host = Declarations::of_builder(Some(Vec::new()));
        let declarations = self.declarations_of(member).unwrap_or(&of_host);
        let of_destination = self.prepared.declarations.destination.iter().flatten().any(|one| one.name == name);
        if of_destination && !declarations.knows(name) {
            return Some(format!(
                "the setting {name:?} belongs to the destination plugin, and is the same for all files; set it under [options]"
            ));
        }
        declarations.fault(name, value).map(|what| what.replace("this bundle's settings", "this member's settings"))
    }

    /// The declarations of a member's builder. A list has none.
    fn declarations_of(&self, member: &Member) -> Option<&Declarations> {
        Some(&self.prepared.member_builders.get(&member.built()?.builder.file)?.declarations)
    }

    /// A sentence for each plugin whose settings cannot be checked, or that should be built again, and for each doubtful name.
    pub fn warnings(&self) -> Vec<String> {
        let (declared, manifest) = (&self.prepared.declarations, &self.manifest);
        let of_members = self.prepared.member_builders.iter().filter(|(file, _)| **file != manifest.builder.file);
        [(Part::Builder, &declared.builder), (Part::Destination, &declared.destination)]
            .into_iter()
            .filter(|(part, _)| manifest.has(*part))
            .map(|(part, declared)| (file(self, part), declared))
            .chain(of_members.map(|(file, builder)| (file.as_str(), &builder.declarations.builder)))
            .filter(|(_, declared)| declared.is_none())
            .map(|(file, _)| {
                format!(
                    "{file} does not declare its settings, so a misspelled one goes unnoticed; list them in `declare` \
                     (in Rust, `settings`)"
                )
            })
            .chain(self.prepared.warnings.iter().cloned())
            .chain(self.destinations.iter().filter_map(|one| check_name(self, one).ok()?).collect::<BTreeSet<_>>())
            .collect()
    }
}

async fn declared(
    bundle: &Bundle,
    plugin: Option<Configurable>,
    file: &str,
) -> Result<Option<Vec<Declaration>>, BundleFault> {
    let Some(plugin) = plugin else { return Ok(None) };
    let called = run(store(bundle, "settings"), BOUNDS, |mut store| async move {
        let answer = plugin.settings(&mut store).await;
        (store, answer.map(Ok))
    });
    let fault = |error| BundleFault::Component {
        file: file.to_owned(),
        what: format!("could not declare its settings: {error}"),
    };
    Ok(called.await.map_err(fault)?.1)
}

/// Checks a destination's settings. Where there are members, `try_member` checks those of the builders.
async fn try_settings(bundle: &Bundle, destination: &Destination) -> Result<(), SettingError> {
    for (name, value) in &destination.settings {
        bundle.setting_fault(name, value).map_or(Ok(()), |what| Err((name.clone(), what)))?;
    }
    check_zip_entry(destination)?;
    let declarations = &bundle.prepared.declarations;
    let recipients = bundle.must_encrypt(destination).then_some("recipients");
    if bundle.manifest.members().is_empty() {
        require(destination, declarations.required().chain(recipients))?;
        for plugin in Part::ALL.into_iter().filter_map(|part| plugin(bundle, part)).chain(signer(bundle)) {
            try_plugin(bundle, plugin, destination).await?;
        }
        return Ok(());
    }
    let mut destination = destination.clone();
    if destination.zips() {
        require(&destination, recipients.into_iter())?;
    } else if destination.setting("name").is_none() {
        // The members have names of their own, but a destination plugin may insist on this setting.
        destination.settings.push(("name".to_owned(), "{key}.csv".to_owned()));
    }
    let required = declarations.destination.iter().flatten().filter(|one| one.required);
    require(&destination, required.map(|one| one.name.as_str()))?;
    for plugin in plugin(bundle, Part::Destination).into_iter().chain(signer(bundle)) {
        try_plugin(bundle, plugin, &destination).await?;
    }
    Ok(())
}

/// Checks the settings that a member gets at this destination.
async fn try_member(bundle: &Bundle, destination: &Destination, member: &Member) -> Result<(), SettingError> {
    let mut own = destination.for_member(member);
    own.part = member.name.has("part").then_some(1);
    check_zip_entry(&own)?;
    require(&own, Bundle::must_encrypt_member(member, &own, destination.zips()).then_some("recipients").into_iter())?;
    let Some(builder) = member.built().and_then(|data| bundle.prepared.member_builders.get(&data.builder.file)) else {
        return Ok(());
    };
    for (name, value) in own.settings.iter().filter(|(name, _)| builder.declarations.knows(name)) {
        builder.declarations.fault(name, value).map_or(Ok(()), |what| Err((name.clone(), what)))?;
    }
    require(&own, builder.declarations.required())?;
    try_plugin(bundle, Configurable::Builder(Arc::clone(&builder.world)), &own).await
}

fn check_zip_entry(destination: &Destination) -> Result<(), SettingError> {
    if destination.zips() {
        entry_name(destination.setting("zip_entry"), "name").map_err(|what| ("zip_entry".to_owned(), what))?;
    }
    Ok(())
}

fn require<'a>(destination: &Destination, mut names: impl Iterator<Item = &'a str>) -> Result<(), SettingError> {
    let Some(name) = names.find(|name| destination.setting(name).is_none_or(str::is_empty)) else { return Ok(()) };
    let what =
        format!("the setting {name:?} is missing: set it in the manifest's [options] or in the destination's settings");
    Err((name.to_owned(), what))
}

async fn try_plugin(bundle: &Bundle, plugin: Configurable, destination: &Destination) -> Result<(), SettingError> {
    let numbered = destination.for_job(JobInputs::numbered(destination.rules.serial.map(|serial| serial.first.into())));
    let job = plugin_job(&numbered, &sample_job(destination)).map_err(|error| (String::new(), error.to_string()))?;
    let called = run(store(bundle, "check"), BOUNDS, |mut store| async move {
        let answer = plugin.check(&mut store, &job).await;
        (store, answer)
    });
    called.await.map(drop).map_err(|error| {
        let what = if let CallError::Failed { text, .. } = error { text } else { error.to_string() };
        let named = destination.settings.iter().filter_map(|(name, _)| Some((what.find(&format!("{name:?}"))?, name)));
        (named.min().map_or_default(|(_, name)| name.clone()), what)
    })
}

fn plugin(bundle: &Bundle, part: Part) -> Option<Configurable> {
    match part {
        Part::Builder => bundle.prepared.builder.clone().map(Configurable::Builder),
        Part::Destination => bundle.prepared.destination.clone().map(Configurable::Destination),
    }
}

fn signer(bundle: &Bundle) -> Option<Configurable> {
    bundle.prepared.signer.clone().map(Configurable::Destination)
}

fn file(bundle: &Bundle, part: Part) -> &str {
    match part {
        Part::Builder => &bundle.manifest.builder.file,
        Part::Destination => &bundle.manifest.destination.file,
    }
}

fn sample_job(destination: &Destination) -> ClaimedJob {
    ClaimedJob {
        id: Uuid::nil(),
        tenant: destination.tenant,
        attempt: Uuid::nil(),
        attempt_count: 1,
        destination: destination.id,
        delivery_key: "1".to_owned(),
        created_at: time::OffsetDateTime::UNIX_EPOCH,
        version: 1,
        scope: waybill_rules::name_values::sample_scope(destination.settings.iter().map(|(_, value)| value.as_str())),
        replacement: None,
    }
}
