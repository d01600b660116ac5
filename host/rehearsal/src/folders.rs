//! The folders of the simulated server. It starts with those that are the same for every delivery, and the plugin has
//! to create the others.

use std::sync::atomic::Ordering;

use waybill_remote::Names;

use super::RehearsalError;
use super::fault::{Fault, Oddity};
use super::kept_bytes::KeptBytes;
use super::report::Check;
use super::runner::{CaseRunner, written_names};

/// Warns about a folder that nothing creates, and has the server provide such folders from now on. This is not a failure,
/// because a bucket needs no folders, and some partners create them.
pub(super) async fn check(runner: &CaseRunner, files: &[KeptBytes]) -> Result<Option<Check>, RehearsalError> {
    let fixed = runner.fixed_beginnings();
    for file in files {
        if varying(&runner.names(&file.name, &runner.job_sending(&file.name))?, &fixed).is_empty() {
            continue;
        }
        let (run, used) = runner.run(Fault::Odd(Oddity::Plain), &file.facts()).await?;
        let missing = varying(&run.names, &fixed).into_iter().find(|folder| {
            let (parent, own) = folder.rsplit_once('/').unwrap_or(("/", folder));
            !used.server.names_in(parent).iter().any(|name| name == own)
        });
        if let Some(folder) = missing {
            runner.provides_folders.store(true, Ordering::Relaxed);
            let says = format!(
                "nothing creates the folder {folder:?}, so a delivery fails unless the partner creates it or has a bucket. Set make_directories = \"yes\" under [options], or call make-directory in your own plugin"
            );
            return Ok(Some(Check::warning(says)));
        }
    }
    Ok(None)
}

/// The folders of these names that depend on the delivery.
fn varying<'a>(names: &'a Names, fixed: &[String]) -> Vec<&'a str> {
    let folders = written_names(names).filter_map(|name| Some(name.rsplit_once('/')?.0));
    folders.filter(|folder| !fixed.iter().any(|name| name.starts_with(&format!("{folder}/")))).collect()
}
