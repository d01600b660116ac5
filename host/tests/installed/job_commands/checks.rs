//! `waybill partner check`: it compares what a server hides, overwrites or misreports with what the contract relies on, and
//! has the database check each query.

use waybill_tests::in_process_host::DESTINATION;
use waybill_tests::sftp_server::{Action, Behaviour, Fault, HardLink, Listing, RenameOver, When};
use waybill_tests::{InProcessHost, Plan, SftpServer, Sshd};

use super::partners::{against, before, check, enable, waybill};

#[tokio::test(flavor = "multi_thread")]
async fn del_05_a_server_that_overwrites_or_lies_about_links_is_detected_and_not_enabled() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let replaces = Behaviour {
        rename_over: RenameOver::Replaces,
        hard_link: HardLink::NotOffered,
        posix_rename: false,
        ..Behaviour::default()
    };
    let server = SftpServer::start(replaces.clone()).await?;
    let host = before(&server, directory.path(), "publishes_whole = true").await?;
    check(&host)
        .await?
        .says(4, &["Contradicts", "CONTRADICTS  publish:", "not offered", "RENAME replaces", "exclusive_create"]);
    enable(&host).await?.refuses(4, "Refused").says(4, &["CONTRADICTS  publish:", "RENAME replaces"]);

    server.set_behaviour(Behaviour { hard_link: HardLink::Lies, ..replaces });
    let lies = waybill(&host, &["partner", "check", &DESTINATION.to_string(), "--json"]).await?;
    assert_eq!((lies.code, against(&lies.only_json()?)), (Some(4), vec!["publish".to_owned()]), "{}", lies.said);
    lies.says(4, &["but not created", "never used"]);
    enable(&host).await?.refuses(4, "Refused").says(4, &["but not created"]);

    server.set_behaviour(Behaviour { hard_link: HardLink::Lies, ..Behaviour::default() });
    check(&host).await?.says(0, &["Agrees", "by RENAME", "does not create them"]);
    enable(&host).await?.says(0, &["Enabled"]);
    assert_eq!(server.names_in("/"), [""; 0], "scratch files are left");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn plg_01_the_server_check_of_an_attempt_covers_as_much_as_partner_check_does() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let server = SftpServer::start(Behaviour::default()).await?;
    let host = before(&server, directory.path(), "").await?;
    check(&host).await?.says(0, &["Agrees"]);
    // The server at the same address changes: it publishes as before, but forbids reading.
    let mut closed = Behaviour::default();
    closed.extensions.insert("new@example.com".to_owned(), "1".to_owned());
    server.set_behaviour(closed);
    server.always(When::Before, Action::Read, Fault::refuse(3, "reading is forbidden here"));
    let (worker, dispatcher) = (host.worker_named("the-worker").await?, host.dispatcher().await?);
    host.create().await?;
    let why = host.until_attention().await?;
    assert!(why.contains("reading back:"), "{why}");
    assert!(worker.stop().await? && dispatcher.stop().await?, "something was under way");
    waybill(&host, &["partner", "list"])
        .await?
        .says(0, &["needs attention", "contradicts the contract (1) (", ", by the-worker)"]);
    enable(&host).await?.refuses(4, "Refused").says(4, &["CONTRADICTS  reading back"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn del_05_what_a_server_hides_or_does_not_offer_contradicts_a_contract_that_counts_on_it() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let server = SftpServer::start(Behaviour { posix_rename: false, ..Behaviour::default() }).await?;
    let host = before(&server, directory.path(), "names_reused = true\noverwrites_last = 'mail of 3 May'").await?;
    check(&host).await?.says(4, &["CONTRADICTS  overwrites_last", "mail of 3 May", "posix-rename@openssh.com"]);
    server.set_behaviour(Behaviour { listing: Listing::Forbidden, ..Behaviour::default() });
    let hidden = waybill(&host, &["partner", "check", "acme", "--json"]).await?;
    let words = against(&hidden.only_json()?);
    assert!(hidden.code == Some(4) && words.contains(&"looking".to_owned()), "{}", hidden.said);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn del_05_a_destination_is_not_enabled_if_its_server_does_not_report_what_the_contract_relies_on()
-> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let server = SftpServer::start(Behaviour { times: false, ..Behaviour::default() }).await?;
    let answered = "[contract.acknowledgment]\nname = 'answers/{key}.txt'\naccept = 'ok'\nperiod_seconds = 60";
    let words = "name_and_size_identify = true\nnames_reused = true\ntime_proves_overwrite = true";
    let host = before(&server, directory.path(), &format!("{words}\n{answered}")).await?;
    let found = async || -> anyhow::Result<Vec<String>> {
        let checked = waybill(&host, &["partner", "check", "acme", "--json"]).await?;
        let found = against(&checked.only_json()?);
        assert_eq!(checked.code, Some(if found.is_empty() { 0 } else { 4 }), "{}", checked.said);
        Ok(found)
    };
    assert_eq!(found().await?, ["acknowledgment", "time_proves_overwrite"]);
    // An attempt sends nothing, and marks the destination as needing attention.
    let (worker, dispatcher) = (host.worker().await?, host.dispatcher().await?);
    host.create().await?;
    let why = host.until_attention().await?;
    assert!(why.contains("acknowledgment: ") && why.contains("time_proves_overwrite: "), "{why}");
    assert!(worker.stop().await? && dispatcher.stop().await?, "something was under way");

    server.make_directory("answers")?;
    assert_eq!(found().await?, ["time_proves_overwrite"]);
    server.set_behaviour(Behaviour { sizes: false, ..Behaviour::default() });
    let sizes = found().await?;
    assert!(sizes.contains(&"name_and_size_identify".to_owned()), "{sizes:?}");
    enable(&host).await?.refuses(4, "Refused").says(4, &["CONTRADICTS  name_and_size_identify"]);
    server.set_behaviour(Behaviour::default());
    assert_eq!(found().await?, [""; 0]);
    enable(&host).await?.says(0, &["Enabled"]);
    assert_eq!(server.names_in("/"), ["answers"], "scratch files are left");
    Ok(())
}

#[tokio::test]
async fn plg_01_each_query_is_prepared_by_its_database_and_none_is_run() -> anyhow::Result<()> {
    let server = Sshd::start().await?;
    let host = InProcessHost::openssh(&server, Plan::default()).await?;
    let entry = host.partners().join("acme/destinations.toml");
    let first = std::fs::read_to_string(&entry)?;
    let url = host.database.url();
    let query = |name: &str, database: &str, sql: &str| {
        format!("[destination.queries.{name}]\n{database}\nsql = '''{sql}'''\n")
    };
    let here = format!("url = '{url}'");
    let not_run = query("not_run", &here, "select 1 / 0 as never from crm.contacts where tenant_id = :tenant::uuid");
    std::fs::write(&entry, format!("{first}{not_run}"))?;
    check(&host).await?.says(
        0,
        &[
            "Agrees:",
            "agrees       query not_run",
            "never integer",
            "agrees       query rows",
            "id integer, name text, email text",
        ],
    );
    let broken = [
        query("typo", &here, "select id from crm.contacts\nwhere tenant_id = :tenant::uuid and nam = :since"),
        query("unset", "url_env = 'WAYBILL_TEST_NOT_SET'", "select :tenant::uuid"),
        query("away", "url = 'postgres://nobody@127.0.0.1:1/none'", "select :tenant::uuid"),
        query("money", &here, "select 1::money as price where :tenant::uuid is not null"),
    ];
    std::fs::write(&entry, format!("{first}{}", broken.concat()))?;
    let checked = check(&host).await?;
    checked.says(
        4,
        &[
            "QueryRefused: 2 ",
            "CONTRADICTS  query typo: ",
            "column \"nam\" does not exist, in line 2 at \"nam = $2\"",
            "`sql`",
            "unverified   query unset: ",
            "WAYBILL_TEST_NOT_SET",
            "`url_env`",
            "unverified   query away: ",
            "QueryNotAsked:",
            "query away and of query unset",
            "127.0.0.1:1/none",
            "CONTRADICTS  query money: ",
            "::numeric",
            "agrees       query rows",
            "does not contradict",
        ],
    );
    let away = query("away", "url = 'postgres://nobody@127.0.0.1:1/none'", "select :tenant::uuid");
    std::fs::write(&entry, format!("{first}{away}"))?;
    let checked = check(&host).await?;
    checked.says(5, &["QueryNotAsked:", "query away", "waybill partner check acme"]);
    assert!(!checked.said.contains("Agrees:") && !checked.said.contains("QueryRefused"), "{}", checked.said);
    std::fs::write(&entry, first.replace(":tenant::uuid", "id::text::uuid"))?;
    check(&host).await?.says(4, &["Refused", "acme", "without :tenant"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn del_05_a_missing_folder_is_named_and_acknowledgments_in_a_folder_of_the_final_name_get_a_note()
-> anyhow::Result<()> {
    let server = SftpServer::start(Behaviour::default()).await?;
    let manifest = "[names]\nfinal = 'in/{key}.csv'\ntemporary = 'in/.{attempt}.part'\n\
                    [contract.acknowledgment]\naccept_name = 'answers/{final}.ok'\nperiod_seconds = 60\n";
    let plan = Plan { manifest: manifest.to_owned(), ..Plan::default() };
    let host = InProcessHost::simulated(&server, plan).await?;
    server.make_directory("answers")?;
    let missing = check(&host).await?;
    missing.says(4, &["NotPossible", "\"in\" does not exist in \"/\""]);
    server.make_directory("in")?;
    let note = "\"answers/{final.name}.ok\"";
    // The folder that must exist is the one in which the acknowledgments will appear.
    check(&host).await?.says(4, &["CONTRADICTS  acknowledgment: ", "(answers/in: ", note]);
    server.make_directory("answers/in")?;
    check(&host).await?.says(0, &["Agrees", "note         acknowledgment: ", note]);
    waybill(&host, &["partner", "show", "acme"]).await?.says(0, &[note]);

    // A passing check does not end a pause that failed deliveries have caused.
    sqlx::query(
        "UPDATE destinations SET pause_failures = 3, unreachable_since = clock_timestamp(), unreachable_until = clock_timestamp() + interval '1 hour'",
    )
    .execute(&host.admin)
    .await?;
    let command = "waybill partner resume acme\n";
    check(&host).await?.says(0, &["Agrees", "unreachable", "automatically in 3", command]);
    let json = waybill(&host, &["partner", "check", "acme", "--json"]).await?.only_json()?;
    assert_eq!(json["next"], "waybill partner resume acme --as YOU");
    Ok(())
}
