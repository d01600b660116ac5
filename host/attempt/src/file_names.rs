//! Determines the final name of a file, under which the partner gets it, and the other names that are derived from it.

use waybill_remote::{Names, Session};
use waybill_rules::api::ApiTerms;
use waybill_rules::job::portable_name;
use waybill_rules::job::status::FailureReason;
use waybill_rules::name_values;

use super::context::AttemptContext;
use super::early_end::{call_failed, failed};
use super::record::{AttemptEnd, AttemptRecord, FinalNameLocation};

/// Asks the destination plugin for the name, unless the file has one already.
pub(super) async fn final_name(
    context: &AttemptContext,
    record: &dyn AttemptRecord,
    known: Option<String>,
) -> Result<String, AttemptEnd> {
    if let Some(name) = known {
        return Ok(name);
    }
    // Under another name, a replacement would not find an earlier file of its key, and the partner could get both.
    let may_differ = |(setting, text): &(String, String)| setting == "name" && name_values::may_change(text);
    if context.job.replacement.is_some() && context.destination.settings.iter().any(may_differ) {
        let earlier = record.earlier_arrivals(false).await?;
        if let Some(file) = earlier.into_iter().find_map(|attempt| attempt.expected) {
            return Ok(file.name);
        }
    }
    let name = context.bundle.final_name(&context.destination, &context.job, context.stop.token()).await;
    name.map_err(|error| call_failed(context, "naming", error))
}

/// Makes every name that this attempt may touch from the manifest's patterns.
pub(super) fn mint(context: &AttemptContext, final_name: &str) -> Result<Names, AttemptEnd> {
    let manifest = &context.bundle.manifest;
    let (key, attempt) = (&context.job.delivery_key, context.job.attempt.to_string());
    let temporary = manifest.api().is_none().then_some(&manifest.names.temporary);
    let names = Names::mint(&manifest.contract, temporary, final_name, key, &attempt)
        .map_err(|error| failed(FailureReason::BuildFailed, error.to_string()))?;
    for name in
        [&names.final_name].into_iter().chain(&names.temporary).chain(names.auxiliary.iter().map(|file| &file.name))
    {
        if let Some(why) = portable_name::problem(name).filter(|_| !manifest.contract.any_names) {
            return Err(failed(
                FailureReason::BuildFailed,
                format!("the name {name:?} {why}; {}", portable_name::REMEDY),
            ));
        }
    }
    Ok(names)
}

/// Splits the final name into its folder, as the server resolves it, and its last part.
pub(super) fn locate(context: &AttemptContext, session: &Session, name: &str) -> Result<FinalNameLocation, AttemptEnd> {
    // This API identifies a delivery by its key, so the key is reserved in place of the name. Two tenants can use the
    // same key, and the API would mistake one tenant's delivery for the other's.
    let name = if is_known_by_key(context) { &context.job.delivery_key } else { name };
    let location = FinalNameLocation {
        endpoint: context.destination.name_space(),
        directory: session.server().folder(name),
        last_part: name.rsplit_once('/').map_or(name, |(_, last)| last).to_owned(),
        reused: context.bundle.manifest.contract.names_reused,
    };
    // These are the limits of the constraint `ck_final_names_size`.
    for (what, text, most) in [("folder", &location.directory, 1024), ("server's address", &location.endpoint, 300)] {
        if text.len() > most {
            let cause = format!("the {what} has {} bytes, and the limit is {most}; use a shorter one", text.len());
            return Err(failed(FailureReason::BuildFailed, cause));
        }
    }
    Ok(location)
}

/// True if the delivery key is reserved at the partner in place of the final name.
pub(super) fn is_known_by_key(context: &AttemptContext) -> bool {
    context.bundle.manifest.api().is_some_and(ApiTerms::knows_only_keys)
}
