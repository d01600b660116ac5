//! Which acknowledgment counts when a delivery has several acknowledgment files.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use waybill_rules::job::status::{EventKind, Status};
use waybill_tests::sftp_server::{Action, Fault, When};
use waybill_upkeep::LookResult;

use super::replacements::replace;
use super::{COMPLETED, Scenario, UNKNOWN, agreed, renames};

/// An acknowledgment always quotes the delivery key, and may also quote the attempt.
const CONTRACT: &str = "[contract.acknowledgment]\nname = '{final}.*.ack'\n\
    accept = '^ok (?P<key>\\S+)(?: (?P<attempt>\\S+))?'\nperiod_seconds = 3600";

#[tokio::test]
async fn vrd_03_del_10_an_acceptance_that_quotes_only_the_key_does_not_hide_one_that_quotes_the_attempt()
-> anyhow::Result<()> {
    // Files are read in the order of the listing, so the test tries both orders.
    for (vague, tied) in [("1", "2"), ("2", "1")] {
        let scenario = Scenario::ended(renames(), agreed(CONTRACT), |name, event| {
            let publish = event.action == Action::Rename && event.path.ends_with(name);
            (publish && event.when == When::Before).then_some(Fault::Cut)
        })
        .await?;
        let replacement = scenario.host.until_ended(replace(&scenario, None).await?).await?;
        let original = scenario.host.job(scenario.job).await?;
        for job in [&original, &replacement] {
            assert_eq!((job.status, job.publish_intended_at.is_some()), (Status::OutcomeUnknown, true));
        }
        let (key, attempt) = (&original.delivery_key, original.attempt.unwrap_or_default());
        scenario.server.put(&format!("{}.{vague}.ack", scenario.name()), format!("ok {key}\n"))?;
        assert_eq!(scenario.looked().await?, [LookResult::Open]);
        assert_eq!(scenario.outcome().await?, UNKNOWN, "two attempts passed the fence, and the key names both");
        scenario.server.put(&format!("{}.{tied}.ack", scenario.name()), format!("ok {key} {attempt}\n"))?;
        assert_eq!(scenario.looked().await?, [LookResult::Reconciled(Status::Completed)], "the tied one is {tied}");
        assert_eq!(scenario.outcome().await?, COMPLETED);
        assert_eq!(scenario.detail(EventKind::Reconciled).await?["proof"]["conclusion"], "acknowledged_attempt");
        assert_eq!(scenario.looked_at(replacement.id).await?, [LookResult::Open], "it is the original's alone");
    }
    Ok(())
}

/// An acknowledgment that cannot be read may be a refusal, so no acceptance counts while it exists. A readable refusal still
/// counts.
#[tokio::test]
async fn del_10_while_one_acknowledgment_is_unreadable_only_a_refusal_counts() -> anyhow::Result<()> {
    for refusal in [false, true] {
        let contract = format!("{CONTRACT}\nrefuse = '^no (?P<key>\\S+)'");
        let scenario = Scenario::ended(renames(), agreed(&contract), |name, event| {
            let publish = event.action == Action::Rename && event.path.ends_with(name);
            (publish && event.when == When::After).then_some(Fault::Cut)
        })
        .await?;
        let (key, name) = (scenario.host.job(scenario.job).await?.delivery_key, scenario.name());
        for number in [1, 2] {
            scenario.server.put(&format!("{name}.{number}.ack"), format!("ok {key}\n"))?;
        }
        if refusal {
            scenario.server.put(&format!("{name}.3.ack"), format!("no {key}\n"))?;
        }
        scenario.server.clear_hooks();
        scenario.server.hook(|event| {
            let unreadable = event.action == Action::Open && event.path.ends_with(".1.ack");
            (unreadable && event.when == When::Before).then(|| Fault::refuse(3, "permission denied"))
        });
        assert_eq!((scenario.looked().await?, scenario.outcome().await?), (vec![LookResult::Open], UNKNOWN));
        let seen = scenario.evidence().await?.into_iter().rev().find_map(|one| one.look().cloned()).unwrap_or_default();
        let said: Vec<&str> = seen.acknowledgments.iter().map(|said| said.says.as_str()).collect();
        assert_eq!(said, if refusal { vec!["refused"] } else { vec![] });
        assert!(seen.unread.as_ref().is_some_and(|why| why.contains(".1.ack\" cannot be read")), "{seen:?}");
        scenario.server.clear_hooks();
        let (looked, outcome) = (scenario.looked().await?, scenario.outcome().await?);
        assert_eq!((looked == [LookResult::Open], outcome), (refusal, if refusal { UNKNOWN } else { COMPLETED }));
    }
    Ok(())
}

#[tokio::test]
async fn rec_04_a_check_for_a_late_acknowledgment_does_not_read_the_delivered_file_back() -> anyhow::Result<()> {
    let mut plan = agreed(&format!("publishes_whole = true\n{CONTRACT}"));
    plan.manifest = plan.manifest.replace("read_back_mib = 0", "read_back_mib = 1");
    let scenario = Scenario::ended(renames(), plan, |_, _| None).await?;
    assert_eq!(scenario.outcome().await?, COMPLETED);
    let read = Arc::new(AtomicUsize::new(0));
    let (met, name) = (Arc::clone(&read), scenario.name());
    scenario.server.hook(move |event| {
        met.fetch_add(usize::from(event.action == Action::Read && event.path.ends_with(&name)), Ordering::SeqCst);
        None
    });
    assert_eq!((scenario.looked().await?, read.load(Ordering::SeqCst)), (vec![LookResult::Quiet], 0));
    let bytes = scenario.server.read(&scenario.name()).unwrap_or_default();
    scenario.server.put(&scenario.name(), [bytes.as_slice(), b"more"].concat())?;
    assert_eq!(scenario.looked().await?, [LookResult::Contradicted], "another size tells, unread");
    assert_eq!(read.load(Ordering::SeqCst), 0);
    Ok(())
}
