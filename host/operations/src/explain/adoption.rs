//! Explains a job that failed because an unknown file has its reused name.

use waybill_rules::job::model::Job;
use waybill_store::adopted_files::BlockingFile;

use super::family::Family;
use super::step::Step;
use crate::actions::action::Action;
use crate::text::words::at;

pub(crate) const OVERTAKEN: &str =
    "A later job has since delivered a file with that name, so a retry would overwrite it with older data.";

/// Why the file cannot be adopted, and what to do instead.
pub(crate) fn obstacle(file: &BlockingFile) -> Option<&'static str> {
    if file.overtaken {
        Some("A later job has been delivered under that name, so that file is no longer there.")
    } else if !file.may_overwrite {
        Some(
            "The contract does not allow overwriting files. Ask the partner to remove that file, or, if they agree \
             to overwrites, set `overwrites_last` in partner.toml.",
        )
    } else if !file.recognizable {
        Some(
            "Waybill could not read that file, so it cannot identify it later. Ask the partner to remove it. If it \
             is larger than `read_back_mib`, you can instead raise that limit and create a new job.",
        )
    } else {
        None
    }
}

pub(super) fn remark(job: &Job, family: &Family) -> Option<String> {
    Some(format!(
        "{} adopted the existing file, which allows Waybill to overwrite it.",
        family.blocking_file(job)?.adopted_by.as_ref()?
    ))
}

/// The step that adopts the file, where that is possible and was not done yet.
pub(super) fn step(job: &Job, family: &Family) -> Option<Step> {
    let file = family.blocking_file(job).filter(|file| file.adopted_by.is_none() && obstacle(file).is_none())?;
    let instruction = format!(
        "If {} ({} bytes, seen {}) is safe to overwrite, adopt it, then retry this job. The next delivery \
         overwrites it. The file may come from another tool, or from a delivery that was lost in a database restore.",
        file.name,
        file.bytes,
        at(file.seen_at)
    );
    Some(Step::new(Action::Adopt(job.into()), &instruction))
}
