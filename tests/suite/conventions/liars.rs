//! PLG-05: plugins that report falsehoods in real deliveries. What the host saw decides, and the difference is recorded.

use waybill_rules::job::evidence::Evidence;
use waybill_rules::job::status::{FailureReason, Status};
use waybill_tests::Plan;
use waybill_tests::sftp_server::{Action, Fault, When};
use waybill_upkeep::LookResult;

use super::{Outcome, Partner, completed, not_delivered, unknown};
use crate::settling::{ONE_STEP, agreed};

/// A partner with a misbehaving plugin, whose every job says in its scope what it does.
async fn lying(contract: &str, read_back_mib: u32) -> anyhow::Result<Partner> {
    let answers =
        "[contract.acknowledgment]\nname = 'answers/{key}.txt'\naccept = '^ok (?P<key>\\S+)'\nperiod_seconds = 3600";
    let plan = agreed(&format!("{contract}\n{answers}"));
    let plan = Plan {
        manifest: plan.manifest.replace("read_back_mib = 0", &format!("read_back_mib = {read_back_mib}")),
        destination: "settings = { name = 'contacts-{key}.csv', query = 'rows', parameters = '' }\n".to_owned(),
        plugin: "misbehaving-destination",
        ..plan
    };
    Partner::agreed(plan, &["answers"]).await
}

/// Delivers a job whose plugin has this behaviour. Returns the outcome, and how the plugin's report differed from what the
/// host saw.
async fn told(partner: &Partner, behaviour: &str) -> anyhow::Result<(Outcome, Vec<String>)> {
    let job = partner.deliver_with(behaviour, serde_json::json!({ "behaviour": behaviour })).await?;
    Ok((partner.outcome(&job).await?, partner.seen(&job).await?.differences))
}

#[tokio::test]
async fn plg_05_what_a_plugin_claims_changes_no_outcome_and_the_difference_is_recorded() -> anyhow::Result<()> {
    let partner = lying(&format!("{ONE_STEP}\n[[contract.auxiliary]]\nname = '{{final}}.done'"), 1).await?;
    for (behaviour, outcome, difference) in [
        ("well", completed("checksum"), ""),
        ("lie-receipt", not_delivered("never_sent"), "the host saw no file, the plugin reported a file"),
        ("never-send", not_delivered("never_sent"), ""),
        ("never-publish", not_delivered("never_sent"), ""),
        ("lie-absent", completed("checksum"), "the host saw a file, the plugin reported no file"),
        ("lie-name", completed("checksum"), "the plugin reported \"somebody-elses.csv\""),
        ("lie-auxiliary", completed("checksum"), "reported 1 auxiliary file(s)"),
        ("lie-acknowledgment", completed("checksum"), "reported an acknowledgment, but the host found none"),
        ("fail-after-publish", unknown("interrupted"), ""),
    ] {
        let (actual, differences) = told(&partner, behaviour).await?;
        assert_eq!(actual, outcome, "{behaviour}");
        match differences.as_slice() {
            [] => assert_eq!(difference, "", "{behaviour}"),
            [one] => assert!(!difference.is_empty() && one.contains(difference), "{behaviour}: {one}"),
            several => panic!("{behaviour}: {several:?}"),
        }
        let there = partner.server.read(&format!("contacts-{behaviour}.csv")).is_some();
        assert_eq!(there, outcome.0 != Status::Failed, "{behaviour}");
    }
    assert_eq!(partner.server.names_in("answers"), Vec::<String>::new());
    Ok(())
}

#[tokio::test]
async fn plg_05_an_acknowledgment_or_checksum_that_only_the_plugin_claims_is_no_proof() -> anyhow::Result<()> {
    let partner = lying("one_name_space = true", 0).await?;
    for behaviour in ["lie-acknowledgment", "lie-own-acknowledgment", "lie-digest"] {
        let (actual, differences) = told(&partner, behaviour).await?;
        assert_eq!(actual, unknown("not_promised_whole"), "{behaviour}: {differences:?}");
        assert_eq!(differences.len(), usize::from(behaviour != "lie-digest"), "{behaviour}: {differences:?}");
    }
    // The partner's own acknowledgment of this key counts. One for another key does not.
    let job = partner.deliver_with("honest", serde_json::json!({ "behaviour": "lie-acknowledgment" })).await?;
    partner.server.put("answers/another-key.txt", "ok another-key\n")?;
    assert_eq!(partner.looked(&job).await?, [LookResult::Open]);
    partner.server.put("answers/honest.txt", "ok honest\n")?;
    assert_eq!(partner.looked(&job).await?, [LookResult::Reconciled(Status::Completed)]);
    Ok(())
}

#[tokio::test]
async fn plg_05_a_plugin_that_reports_the_expected_checksum_cannot_hide_different_content() -> anyhow::Result<()> {
    let partner = lying(ONE_STEP, 1).await?;
    partner.when_published(|server, key| {
        let name = format!("contacts-{key}.csv");
        let mut other = server.read(&name).unwrap();
        other[0] ^= 1;
        server.put(&name, other).unwrap();
    });
    let (actual, differences) = told(&partner, "lie-digest").await?;
    assert_eq!(actual, unknown("checksum_differs"));
    assert!(matches!(differences.as_slice(), [one] if one.contains("the host read the checksum")), "{differences:?}");
    Ok(())
}

#[tokio::test]
async fn plg_05_a_plugin_that_reports_an_existing_file_as_absent_cannot_get_it_overwritten() -> anyhow::Result<()> {
    let partner = lying(ONE_STEP, 1).await?;
    // Before cutoff 2: nothing is sent.
    partner.server.put("contacts-early.csv", "somebody else's")?;
    let job = partner.deliver_with("early", serde_json::json!({ "behaviour": "lie-absent" })).await?;
    assert_eq!((job.status, job.failure_reason), (Status::Failed, Some(FailureReason::FinalNameOccupied)));
    assert_eq!((job.delivery_authorized_at, partner.server.times_created("contacts-early.csv")), (None, 0));
    // After it: the recorded baseline is the host's, with the plugin's beside it.
    let looks = std::sync::atomic::AtomicU32::new(0);
    partner.when(When::Before, Action::Stat, move |server, key| {
        // The first check comes before cutoff 2, and the next one is the baseline.
        if looks.fetch_add(1, std::sync::atomic::Ordering::Relaxed) == 1 {
            server.put(&format!("contacts-{key}.csv"), "somebody else's").unwrap();
        }
    });
    let job = partner.deliver_with("late", serde_json::json!({ "behaviour": "lie-absent" })).await?;
    assert_eq!((job.status, job.failure_reason), (Status::Failed, Some(FailureReason::FinalNameOccupied)));
    assert!(job.delivery_authorized_at.is_some());
    let [Evidence::Baseline { look, reported: Some(reported), .. }, ..] = &partner.evidence(&job).await?[..] else {
        panic!("no baseline is on record")
    };
    assert_ne!(look.found, reported.found);
    for key in ["early", "late"] {
        assert_eq!(partner.server.read(&format!("contacts-{key}.csv")).as_deref(), Some(&b"somebody else's"[..]));
    }
    Ok(())
}

#[tokio::test]
async fn plg_05_a_trigger_that_was_only_claimed_is_not_confirmed() -> anyhow::Result<()> {
    let contract = format!("{ONE_STEP}\n[[contract.auxiliary]]\nname = '{{final}}.done'\ntrigger = true");
    let partner = lying(&contract, 1).await?;
    let (actual, differences) = told(&partner, "lie-auxiliary").await?;
    assert_eq!(actual, unknown("trigger_not_confirmed"));
    assert_eq!(differences.len(), 1, "{differences:?}");
    Ok(())
}

#[tokio::test]
async fn plg_05_what_a_plugin_reports_at_a_later_check_settles_nothing() -> anyhow::Result<()> {
    let partner = lying("publishes_whole = true", 1).await?;
    partner.server.hook(|event| {
        let publish = event.when == When::Before && event.action == Action::Rename;
        publish.then(|| Fault::Cut)
    });
    for (behaviour, difference) in
        [("lie-digest", "the host saw no file"), ("lie-own-acknowledgment", "the host found none")]
    {
        let job = partner.deliver_with(behaviour, serde_json::json!({ "behaviour": behaviour })).await?;
        assert_eq!(partner.outcome(&job).await?, unknown("unanswered_and_absent"), "{behaviour}");
        assert_eq!(partner.looked(&job).await?, [LookResult::Open], "{behaviour}");
        assert_eq!(partner.outcome(&job).await?, unknown("unanswered_and_absent"), "{behaviour}");
        let seen = partner.seen(&job).await?;
        assert!(seen.differences.iter().any(|one| one.contains(difference)), "{behaviour}: {seen:?}");
    }
    Ok(())
}

#[tokio::test]
async fn plg_05_our_own_file_never_passes_for_the_partners_answer() -> anyhow::Result<()> {
    let partner = lying("one_name_space = true", 0).await?;
    let script = "send,put:answers/forged.txt,publish,put:answers/forged.txt,mkdir:answers/x,publish-over";
    let scope = serde_json::json!({ "behaviour": "script", "script": script });
    let job = partner.deliver_with("forged", scope).await?;
    assert_eq!(partner.outcome(&job).await?, unknown("not_promised_whole"));
    assert_eq!(partner.server.names_in("answers"), Vec::<String>::new());
    let reported = partner.seen(&job).await?.reported.unwrap_or_default();
    let answers = reported["extra"].as_array().cloned().unwrap_or_default();
    let forbidden = answers.iter().filter(|answer| answer.to_string().contains("Forbidden")).count();
    assert_eq!((answers.len(), forbidden), (6, 4), "{reported}");
    Ok(())
}

#[tokio::test]
async fn plg_05_a_baseline_report_that_is_endless_or_about_another_name_ends_the_job_before_anything_is_sent()
-> anyhow::Result<()> {
    let partner = lying(ONE_STEP, 1).await?;
    for behaviour in ["flood-report", "lie-baseline-name"] {
        let job = partner.deliver_with(behaviour, serde_json::json!({ "behaviour": behaviour })).await?;
        assert_eq!((job.status, job.failure_reason), (Status::Failed, Some(FailureReason::BuildFailed)), "{behaviour}");
        let created = partner.server.times_created(&format!("contacts-{behaviour}.csv"));
        assert_eq!((job.delivery_authorized_at, created), (None, 0), "{behaviour}");
        let recorded = format!("{:?}", partner.host.events(job.id).await?);
        assert!(recorded.len() < 10_000, "{behaviour}: {} bytes were recorded of it", recorded.len());
    }
    Ok(())
}

#[tokio::test]
async fn plg_05_rpl_08_a_replacement_with_a_different_final_name_is_not_sent() -> anyhow::Result<()> {
    let plan = agreed(ONE_STEP);
    let plan = Plan {
        manifest: plan.manifest.replace("contacts-{key}.csv", "contacts-{key}*.csv"),
        destination: "settings = { behaviour = 'name-unstable', query = 'rows' }\n".to_owned(),
        plugin: "misbehaving-destination",
        ..plan
    };
    let partner = Partner::agreed(plan, &[]).await?;
    partner.server.once(When::Before, Action::Rename, Fault::refuse(4, "not today"));
    let original = partner.deliver("spring").await?;
    assert_eq!(partner.outcome(&original).await?, not_delivered("refused_and_unchanged"));
    partner.server.forget();
    let replacement = partner.replace(original.id).await?;
    assert_eq!((replacement.status, replacement.failure_reason), (Status::Failed, Some(FailureReason::BuildFailed)));
    let created: Vec<_> = partner.server.log().into_iter().filter(|done| done.operation.creates().is_some()).collect();
    assert!(created.is_empty(), "{created:?}");
    Ok(())
}
