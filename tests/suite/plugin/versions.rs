//! Two versions of the plugin interface side by side: a bundle that was built for an earlier one goes on delivering, and its two
//! components need not be of the same one.

use waybill_rules::job::evidence::{Evidence, Receipt};
use waybill_rules::job::status::Status;
use waybill_simulated::Behaviour;
use waybill_store::NewJob;
use waybill_tests::in_process_host::PlannedQuery;
use waybill_tests::sftp_server::{Action, When};
use waybill_tests::{Database, InProcessHost, Plan, SftpServer, wait};
use waybill_upkeep::LookResult;

use super::fixture::guest;
use crate::settling::{COMPLETED, ONE_STEP, Scenario, agreed, renames};

const MANIFEST: &str = "[names]\nfinal = 'out/*-{key}.csv'\ntemporary = 'out/.{attempt}.part'\n\
    [contract]\npublishes_whole = true\none_name_space = true\nmay_remove_temporaries = true\n\
    [[contract.auxiliary]]\nname = '{final}.done'\n";

/// What a delivery by these two components leaves at the partner.
async fn delivered(builder: &'static str, destination: &'static str) -> anyhow::Result<Vec<(String, Vec<u8>)>> {
    let server = SftpServer::start(Behaviour::default()).await?;
    server.make_directory("/out")?;
    let data = Database::fresh().await?;
    let plan = Plan {
        manifest: MANIFEST.to_owned(),
        destination:
            "settings = { name = 'out/file-{key}.csv', query = 'rows', header = 'no', line_ending = 'lf', done_file = '{final}.done' }\n"
                .to_owned(),
        builder,
        plugin: destination,
        query: Some(PlannedQuery {
            url: data.url(),
            sql: "select n, n::text as name from generate_series(1, 250) as n where :tenant::uuid is not null order by n",
        }),
        ..Plan::default()
    };
    let host = InProcessHost::simulated(&server, plan).await?;
    let (_worker, _dispatcher) = (host.worker().await?, host.dispatcher().await?);
    let id = host.create_job(NewJob { delivery_key: "K-1".to_owned(), ..InProcessHost::new_job() }).await?;
    let job = host.until_ended(id).await?;
    assert_eq!(job.status, Status::Completed, "{builder}, {destination}: {:?}", host.events(id).await?);
    let mut files = Vec::new();
    for name in server.names_in("/out") {
        let bytes = server.read(&format!("/out/{name}")).unwrap_or_default();
        files.push((name, bytes));
    }
    Ok(files)
}

#[tokio::test]
async fn plg_01_a_bundle_for_an_earlier_version_of_the_plugin_interface_still_delivers() -> anyhow::Result<()> {
    let mut rows = String::new();
    for n in 1..=250 {
        rows.push_str(&format!("{n},{n}\n"));
    }
    let expected = vec![("file-K-1.csv".to_owned(), rows.into_bytes()), ("file-K-1.csv.done".to_owned(), Vec::new())];
    for (builder, destination) in [
        ("earlier-builder", "earlier-destination"),
        ("earlier-builder", "sftp-destination"),
        ("csv-builder", "earlier-destination"),
    ] {
        assert_eq!(delivered(builder, destination).await?, expected, "{builder}, {destination}");
    }
    Ok(())
}

/// Recovery and the reconciler call the same old component, using only what its version of the interface has.
#[tokio::test]
async fn plg_01_rec_02_an_outcome_left_unknown_by_a_plugin_of_an_earlier_interface_is_checked_with_it_and_settled()
-> anyhow::Result<()> {
    let no_leave = ONE_STEP.replace("may_remove_temporaries = true\n", "");
    let contract = format!("{no_leave}\n[[contract.auxiliary]]\nname = '{{final}}.done'");
    let plan = agreed(&contract);
    let plan = Plan {
        manifest: plan.manifest.replace("read_back_mib = 0", "read_back_mib = 1"),
        builder: "earlier-builder",
        plugin: "earlier-destination",
        ..plan
    };
    let mut scenario = Scenario::at(renames(), plan, When::Before, Action::Rename).await?;
    assert_eq!(scenario.taken_over().await?.status, Status::OutcomeUnknown);
    let seen = async || -> anyhow::Result<Vec<Receipt>> {
        let evidence = scenario.evidence().await?.into_iter();
        Ok(evidence.filter_map(|one| if let Evidence::Observation(seen) = one { Some(seen) } else { None }).collect())
    };
    // The worker is blocked before the publish, so neither recovery's check nor a later one finds the file.
    assert_eq!(scenario.looked().await?, [LookResult::Open]);
    let before = seen().await?;
    scenario.gate.open();
    wait::until("the file", async || Ok(scenario.server.read(&scenario.name()))).await?;
    scenario.until_receipt().await?;
    assert_eq!(scenario.looked().await?, [LookResult::Reconciled(Status::Completed)]);
    assert_eq!(scenario.outcome().await?, COMPLETED);
    let after = seen().await?;
    let (name, last) = (scenario.name(), after.last().cloned().unwrap_or_default());
    assert!(!before.is_empty() && after.len() > before.len(), "{after:?}");
    for (seen, found) in [(before.last().cloned().unwrap_or_default(), "absent"), (last, "present")] {
        // The plugin reports its own check in the terms of the version that it was built for, and the report agrees with the
        // host's.
        let reported = seen.reported.clone().unwrap_or_default();
        let listing = reported.get("listing").cloned().unwrap_or_default();
        assert_eq!((listing["at"].as_str(), seen.call.as_ref()), (Some(name.as_str()), None), "{seen:?}");
        assert!(listing["found"].to_string().to_lowercase().contains(found), "{found}: {reported}");
        assert_eq!(seen.differences, [""; 0], "{reported}");
    }
    Ok(())
}

#[test]
fn plg_01_the_earlier_guests_are_of_the_earlier_version_and_the_others_of_the_newest() {
    let names_a_version = |guest: &[u8], version: &str| {
        let name = format!("waybill:partner/types@{version}");
        guest.windows(name.len()).any(|window| window == name.as_bytes())
    };
    for (name, version) in [
        ("earlier-builder", "0.1.0"),
        ("earlier-destination", "0.1.0"),
        ("csv-builder", "0.6.0"),
        ("sftp-destination", "0.6.0"),
    ] {
        assert!(names_a_version(&guest(name), version), "{name} is not of {version}");
    }
}
