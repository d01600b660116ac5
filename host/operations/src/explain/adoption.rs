//! Explains a job that failed because an unknown file has its reused name.

use waybill_rules::job::model::Job;
use waybill_store::adopted_files::BlockingFile;

use super::family::Family;
use super::step::Step;
use crate::action::Action;
use crate::words::at;

pub(crate) const OVERTAKEN: &str = "A later job has been delivered under that name since, so a replacement of this one would put older data in its place.";

/// Why the file cannot be adopted, and what to do instead.
pub(crate) fn obstacle(file: &BlockingFile) -> Option<&'static str> {
    if file.overtaken {
        Some("A later job has been delivered under that name, so that file is no longer there.")
    } else if !file.may_overwrite {
        Some(
            "The contract lets no delivery replace a file. Have the partner take that file away, or record their agreement as `overwrites_last` in partner.toml.",
        )
    } else if !file.recognizable {
        Some(
            "The host could not read that file, so it could not tell it from another. Have the partner take it away; or, if it is larger than `read_back_mib`, raise that limit and create a new job.",
        )
    } else {
        None
    }
}

pub(super) fn remark(job: &Job, family: &Family) -> Option<String> {
    Some(format!("That file was adopted by {}.", family.blocking_file(job)?.adopted_by.as_ref()?))
}

/// The step that adopts the file, where that is possible and was not done yet.
pub(super) fn step(job: &Job, family: &Family) -> Option<Step> {
    let file = family.blocking_file(job).filter(|file| file.adopted_by.is_none() && obstacle(file).is_none())?;
    let instruction = format!(
        "If {} ({} bytes, seen {}) may be overwritten, adopt it. Such a file can be a delivery that a restored database has \
         forgotten, or the last one of another tool. The next delivery then replaces it, and this job can be replaced.",
        file.name,
        file.bytes,
        at(file.seen_at)
    );
    Some(Step::new(Action::Adopt(job.into()), &instruction))
}
