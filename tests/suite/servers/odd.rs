//! Whole deliveries to servers that behave oddly. Each outcome must agree with the server's own log.

use waybill_rules::job::status::{EventKind, Status};
use waybill_tests::sftp_server::{Action, Behaviour, Fault, HardLink, Listing, RenameOver, When};
use waybill_tests::{InProcessHost, Plan, SftpServer, wait};
use waybill_upkeep::LookResult;

use crate::settling::{COMPLETED, NOT_DELIVERED, ONE_STEP, Scenario, UNKNOWN, agreed, renames};

fn takes(behaviour: Behaviour) -> Behaviour {
    behaviour.collecting(|name| name.starts_with("/contacts-"))
}

/// Asserts that the final name appeared exactly once, with the bytes that were authorized.
async fn appeared_once(scenario: &Scenario) -> anyhow::Result<()> {
    let expected =
        scenario.host.job(scenario.job).await?.expected.ok_or_else(|| anyhow::anyhow!("no expected file"))?;
    let appeared = scenario.server.appearances(&scenario.name());
    let digests: Vec<_> = appeared.iter().map(|appearance| appearance.sha256).collect();
    assert_eq!(digests, [expected.sha256]);
    assert_eq!(scenario.server.times_created(&scenario.name()), 1);
    Ok(())
}

#[tokio::test]
async fn del_07_a_renamed_file_that_vanishes_at_once_is_completed_if_the_contract_says_that_the_partner_collects()
-> anyhow::Result<()> {
    let scenario =
        Scenario::ended(takes(renames()), agreed(&format!("{ONE_STEP}\ncollects = true")), |_, _| None).await?;
    assert_eq!(scenario.outcome().await?, COMPLETED);
    assert_eq!(scenario.detail(EventKind::Finished).await?["proof"]["code"], "collected");
    assert_eq!(scenario.server.read(&scenario.name()), None);
    appeared_once(&scenario).await
}

#[tokio::test]
async fn del_07_a_file_that_vanishes_at_once_is_unknown_if_the_contract_does_not_cover_that() -> anyhow::Result<()> {
    // The file was there and is gone. A link whose result nobody saw proves nothing under either contract.
    let collects = format!("{ONE_STEP}\ncollects = true");
    for (behaviour, contract) in [
        (renames(), ONE_STEP),
        (Behaviour::default(), ONE_STEP),
        (Behaviour { rename_offered: false, ..Behaviour::default() }, collects.as_str()),
    ] {
        let scenario = Scenario::ended(takes(behaviour), agreed(contract), |_, _| None).await?;
        assert_eq!(scenario.outcome().await?, UNKNOWN, "{contract}");
        for _ in 0..3 {
            scenario.looked().await?;
            assert_eq!(scenario.outcome().await?, UNKNOWN, "{contract}: the partner has the file");
        }
        appeared_once(&scenario).await?;
    }
    Ok(())
}

#[tokio::test]
async fn del_07_a_server_whose_folders_cannot_be_listed_is_delivered_to() -> anyhow::Result<()> {
    let server = SftpServer::start(Behaviour::default()).await?;
    server.always(When::Before, Action::List, Fault::refuse(3, "listing is forbidden here"));
    let host = InProcessHost::simulated(&server, Plan::default()).await?;
    let (_worker, _dispatcher) = (host.worker().await?, host.dispatcher().await?);
    let id = host.create().await?;
    assert_eq!(host.until_ended(id).await?.status, Status::Completed);
    assert_eq!(server.times_written(&InProcessHost::final_name(id)), 1);
    Ok(())
}

/// Tries a job at a server that has never shown any file. Returns the server, the host and the job afterwards.
async fn shows_nothing(contract: &str) -> anyhow::Result<(SftpServer, InProcessHost, waybill_rules::job::model::Job)> {
    let server = SftpServer::start(Behaviour { listing: Listing::Forbidden, ..Behaviour::default() }).await?;
    let host = InProcessHost::simulated(&server, agreed(contract)).await?;
    let (_worker, _dispatcher) = (host.worker().await?, host.dispatcher().await?);
    let id = host.create().await?;
    host.until_attention().await?;
    let job = host.until(id, Status::Queued).await?;
    assert_eq!(server.times_created(&InProcessHost::final_name(job.id)), 0, "something was sent under the final name");
    assert_eq!(server.names_in("/"), Vec::<String>::new(), "something was left behind");
    Ok((server, host, job))
}

#[tokio::test]
async fn del_07_a_server_that_shows_nothing_is_sent_nothing_unless_that_was_agreed() -> anyhow::Result<()> {
    let (_server, host, job) = shows_nothing(ONE_STEP).await?;
    assert_eq!(job.delivery_authorized_at, None, "it was authorized");
    let why = host.until_attention().await?;
    assert!(why.contains("file is not visible"), "{why:?}");
    Ok(())
}

#[tokio::test]
async fn del_07_a_server_that_shows_nothing_fails_the_server_check_and_needs_attention() -> anyhow::Result<()> {
    let (_server, host, job) = shows_nothing(&format!("{ONE_STEP}\nlisting_hidden = true")).await?;
    assert_eq!(job.delivery_authorized_at, None, "it was authorized");
    let why = host.until_attention().await?;
    assert!(why.contains("does not appear complete"), "{why:?}");
    assert!(!why.contains("file is not visible"), "that was agreed: {why:?}");
    Ok(())
}

#[tokio::test]
async fn del_07_a_checked_server_that_stops_showing_files_leaves_an_unknown_outcome() -> anyhow::Result<()> {
    let plan = agreed(&format!("{ONE_STEP}\nlisting_hidden = true"));
    let plan = Plan { manifest: plan.manifest.replace("read_back_mib = 0", "read_back_mib = 1"), ..plan };
    let server = SftpServer::start(renames()).await?;
    let host = InProcessHost::simulated(&server, plan).await?;
    let (_worker, _dispatcher) = (host.worker().await?, host.dispatcher().await?);
    host.until(host.create().await?, Status::Completed).await?;
    server.set_behaviour(Behaviour { listing: Listing::Forbidden, ..renames() });
    let id = host.create().await?;
    let job = host.until_ended(id).await?;
    assert_eq!((job.status, job.failure_reason), UNKNOWN);
    assert_eq!(server.times_written(&InProcessHost::final_name(id)), 1, "the partner has it");
    host.make_later_check_due(id).await?;
    assert_eq!(host.reconciler().await?.run_once().await?, [LookResult::Open]);
    // The server shows files again.
    server.set_behaviour(renames());
    host.make_later_check_due(id).await?;
    assert_eq!(host.reconciler().await?.run_once().await?, [LookResult::Reconciled(Status::Completed)]);
    Ok(())
}

#[tokio::test]
async fn del_07_a_server_that_shows_size_0_until_the_close_is_delivered_to() -> anyhow::Result<()> {
    for behaviour in [Behaviour::default(), renames()] {
        let behaviour = Behaviour { listing: Listing::SizeAfterClose, ..behaviour };
        let scenario = Scenario::ended(behaviour, agreed(ONE_STEP), |_, _| None).await?;
        assert_eq!(scenario.outcome().await?, COMPLETED);
        appeared_once(&scenario).await?;
    }
    Ok(())
}

#[tokio::test]
async fn del_07_a_takeover_concludes_nothing_from_a_size_of_0_during_the_upload() -> anyhow::Result<()> {
    // Created exclusively, the final name is there from the first byte on, with a size that means nothing yet.
    let behaviour = Behaviour {
        listing: Listing::SizeAfterClose,
        hard_link: HardLink::NotOffered,
        rename_over: RenameOver::Replaces,
        ..Behaviour::default()
    };
    let promised = ONE_STEP.replace("publishes_whole = true\n", "");
    let contract =
        format!("{promised}\nexclusive_create = true\n[[contract.auxiliary]]\nname = '{{final}}.done'\ntrigger = true");
    let plan = agreed(&contract);
    let plan = Plan {
        manifest: plan.manifest.replace("read_back_mib = 0", "read_back_mib = 1"),
        destination: "settings = { name = 'contacts-{key}.csv', query = 'rows', done_file = '{final}.done' }\n"
            .to_owned(),
        ..plan
    };
    let mut scenario = Scenario::at(behaviour, plan, When::Before, Action::Close).await?;
    assert_eq!(scenario.taken_over().await?.status, Status::OutcomeUnknown);
    assert_eq!(scenario.looked().await?, [LookResult::Open]);
    assert_eq!(scenario.outcome().await?, UNKNOWN, "a file that grows is neither delivered nor not");
    scenario.gate.open();
    scenario.until_receipt().await?;
    scenario.looked().await?;
    assert_eq!(scenario.outcome().await?, COMPLETED);
    assert_eq!(scenario.server.times_created(&scenario.name()), 1);
    assert_eq!(scenario.server.times_created(&format!("{}.done", scenario.name())), 1, "the worker's own call sent it");
    Ok(())
}

#[tokio::test]
async fn del_07_a_server_that_is_full_has_no_file_and_keeps_no_temporary() -> anyhow::Result<()> {
    for behaviour in [Behaviour::default(), renames()] {
        // The scratch files of the server check fit into this capacity, but a delivery does not.
        let behaviour = Behaviour { capacity_bytes: Some(1000), ..behaviour };
        let server = SftpServer::start(behaviour).await?;
        let host = InProcessHost::simulated(&server, agreed(ONE_STEP)).await?;
        let (_worker, _dispatcher) = (host.worker().await?, host.dispatcher().await?);
        let job = host.until_ended(host.create().await?).await?;
        assert_eq!((job.status, job.failure_reason), NOT_DELIVERED);
        assert_eq!(job.publish_intended_at, None);
        wait::until("nothing to be left", async || Ok(server.names_in("/").is_empty().then_some(()))).await?;
    }
    Ok(())
}
