//! Delivers the files of a case under each fault. It then makes the deliveries that follow at the same server: the next
//! file of a set, and a resend.

use futures::StreamExt as _;
use waybill_plugin::{CallError, CallMeasurement};
use waybill_rules::job::verdict::Conclusion;

use super::fault::{Fault, Oddity};
use super::kept_bytes::KeptBytes;
use super::record::Outcome;
use super::report::{Check, FaultReport};
use super::runner::{CaseRunner, Run, UsedServer};
use super::{Options, Progress, RehearsalError, checks, findings, folders, injection};

/// The number of concurrent deliveries. They mostly wait for loopback.
const AT_ONCE: usize = 4;
const PLAIN: Fault = Fault::Odd(Oddity::Plain);

#[derive(Default)]
pub(super) struct Deliveries {
    pub faults: Vec<FaultReport>,
    pub checks: Vec<Check>,
    pub calls: Vec<CallMeasurement>,
}

/// The first and the last file are delivered under every fault. Those between them are sent by the same steps, so each is
/// delivered once, without a fault.
pub(super) async fn deliver_all(
    runner: &CaseRunner,
    files: &[KeptBytes],
    sessions: usize,
    options: &Options,
) -> Result<Deliveries, RehearsalError> {
    let (faults, mut planned) = (options.faults()?, Vec::new());
    for (index, file) in files.iter().enumerate() {
        let meets_all = index == 0 || index + 1 == files.len();
        planned.extend(faults.iter().filter(|fault| meets_all || **fault == PLAIN).map(|fault| (index, file, *fault)));
    }
    let excluded = |fault| injection::excluded(fault, &runner.bundle.manifest.contract, &runner.case);
    let placed = planned.iter().filter(|(.., fault)| excluded(*fault).is_none()).count();
    options.tell(Progress::Case { name: &runner.case.name, deliveries: placed + sessions });
    let missing_folder = Box::pin(folders::check(runner, files)).await?;
    let mut deliveries = Vec::new();
    for (index, file, fault) in planned {
        deliveries.push(async move {
            match excluded(fault) {
                Some(why) => Ok((findings::excluded(fault, why), None)),
                None => deliver(runner, file, files.get(index + 1), fault, index == 0).await,
            }
            .map(|delivered| (file, delivered))
        });
    }
    let (mut deliveries, mut all) = (futures::stream::iter(deliveries).buffered(AT_ONCE), Deliveries::default());
    let mut plain_runs = Vec::new();
    while let Some(delivered) = deliveries.next().await {
        let (file, (mut report, made)) = delivered?;
        if runner.members.get().is_some() {
            report.words = format!("{}: {}", file.name, report.words);
            report.wrong = report.wrong.iter().map(|what| format!("{}: {what}", file.name)).collect();
        }
        all.faults.push(report);
        let Some((mut run, resend)) = made else { continue };
        options.tell(Progress::Delivered);
        all.checks.extend(resend);
        let is_whole = run.fault == PLAIN && !run.was_cut_short();
        let has_looped = run.calls.iter().any(|call| is_endless(runner, call));
        all.calls.append(&mut run.calls);
        plain_runs.extend(is_whole.then_some(run));
        // The test has already failed, and each further delivery could take as long only to report the same failure.
        if has_looped {
            break;
        }
    }
    all.checks.splice(..0, checks::beside(&runner.case, &plain_runs, options.bless)?);
    all.checks.extend(missing_folder);
    Ok(all)
}

/// True if the call was ended for computing longer than the case allows.
fn is_endless(runner: &CaseRunner, call: &CallMeasurement) -> bool {
    matches!(call.failed, Some(CallError::Trapped { .. }))
        && runner.case.compute_limit.is_some_and(|most| call.took >= most)
}

/// Returns the report, with the run and the check of its resend.
async fn deliver(
    runner: &CaseRunner,
    file: &KeptBytes,
    next: Option<&KeptBytes>,
    fault: Fault,
    with_resend: bool,
) -> Result<(FaultReport, Option<(Run, Option<Check>)>), RehearsalError> {
    let (run, server) = runner.run(fault, &file.facts()).await?;
    let mut report = findings::report(&run, &runner.case.expects);
    // A host sends the next file of a set once it has recorded this one as delivered.
    let is_completed = matches!(run.concluded, Outcome::By(Conclusion::Completed(_)))
        || run.later.as_ref().is_some_and(|later| matches!(later.conclusion, Conclusion::Completed(_)));
    if let Some(next) = next.filter(|next| is_completed && next.key.is_none()) {
        let concluded = runner.send_kept(&server, next).await?.0;
        let has_followed = server.server.times_written(&next.name) > 0;
        if has_followed && !run.truth.whole {
            report.wrong.push(format!("{} followed this file, although {}", next.name, run.truth.sentence()));
        } else if !has_followed && fault == PLAIN {
            report.wrong.push(format!("{} could not follow this file: {}", next.name, concluded.because()));
        }
    }
    let resend = if with_resend && fault == PLAIN && report.wrong.is_empty() {
        Some(resend(runner, &server, &run, file).await?)
    } else {
        None
    };
    Ok((report, Some((run, resend))))
}

/// Sends the kept bytes once more, after the partner has removed the first delivery.
async fn resend(
    runner: &CaseRunner,
    used: &UsedServer,
    first: &Run,
    file: &KeptBytes,
) -> Result<Check, RehearsalError> {
    const NAME: &str = "resend";
    let server = &used.server;
    for name in [&file.name].into_iter().chain(first.names.auxiliary.iter().map(|auxiliary| &auxiliary.name)) {
        server.collect(name);
    }
    for name in &used.answers {
        server.collect(name);
    }
    let (written, appeared) = (server.times_written(&file.name), server.appearances(&file.name).len());
    let (concluded, calls) = runner.send_kept(used, file).await?;
    let has_arrived = server.appearances(&file.name).iter().skip(appeared).any(|one| one.sha256 == file.file.sha256());
    let mut wrong: Vec<String> = calls.iter().filter_map(|call| findings::call_failure(call, true)).collect();
    wrong.extend(calls.iter().flat_map(findings::forbidden));
    if !has_arrived || !matches!(concluded, Outcome::By(Conclusion::Completed(_) | Conclusion::Unknown(_))) {
        wrong.push(format!("the host concluded {}: {}", concluded.name(), concluded.because()));
    }
    if server.times_written(&file.name) > written + 1 {
        wrong.push("the final name was created more than once".to_owned());
    }
    Ok(if wrong.is_empty() {
        Check::good(NAME, "the kept bytes were delivered again, after the partner had removed the file".to_owned())
    } else {
        Check::bad(NAME, format!("the kept bytes could not be delivered again: {}", wrong.join("; ")))
    })
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::time::Duration;

    use super::*;
    use crate::loaded::{LoadedBundle, Waits};

    /// A timeout of zero simulates a stalled machine, on which no reply arrives within the usual two seconds.
    #[tokio::test]
    async fn a_delivery_whose_replies_were_too_late_for_its_fault_is_made_again() {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../plugins/bundles/dunmore");
        let loaded = LoadedBundle::open(&directory, &Options::default(), Waits::Skipped, None).await.unwrap();
        let runner = loaded.runner(loaded.cases[0].clone()).unwrap();
        let checked = checks::check(&runner, &runner.destination(0, "", runner.meter()), false).await.unwrap();
        let (fault, times) = (Fault::Odd(Oddity::NeverAnswers), [Duration::ZERO, Duration::from_secs(1)]);
        let (run, _) = runner.run_within(fault, &checked.files[0].facts(), &times).await.unwrap();
        assert!(run.occurred && run.truth.whole, "{}", run.concluded.because());
        assert!(matches!(run.later.unwrap().conclusion, Conclusion::Completed(_)));
    }
}
