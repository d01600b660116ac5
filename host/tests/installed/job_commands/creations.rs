//! `waybill job create` under an idempotency key, and `waybill database`.

use waybill_tests::SeededDatabase;

#[tokio::test]
async fn cre_03_the_same_command_sent_twice_prints_the_same_job_and_another_one_is_refused() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let destination = db.destination.to_string();
    let create = |scope: &str| {
        db.waybill(&[
            "create",
            "--destination",
            &destination,
            "--scope",
            scope,
            "--idempotency-key",
            "order-4711",
            "--json",
        ])
    };
    let first = create("region=emea")?;
    first.says(0, &["delivery_key"]);
    let again = create("region=emea")?;
    assert_eq!((again.code, again.only_json()?), (Some(0), first.only_json()?));
    create("region=apac")?.says(4, &["OtherContent", "rosa", "order-4711"]);
    db.waybill(&["list", "--wide"])?.says(0, &[first.only_json()?["job"].as_str().unwrap_or("no id")]);
    let jobs: i64 =
        sqlx::query_scalar("SELECT count(*) FROM export_jobs").fetch_one(&db.database.admin().await?).await?;
    assert_eq!(jobs, 1);
    Ok(())
}

#[tokio::test]
async fn a_delivery_key_that_cannot_be_part_of_a_file_name_is_refused_before_anything_is_created() -> anyhow::Result<()>
{
    let db = SeededDatabase::new().await?;
    let destination = db.destination.to_string();
    let create = |key: &str| db.waybill(&["create", "--destination", &destination, "--key", key]);
    create("LF 8/../x")?.says(2, &["--key", "slash"]);
    create("..")?.says(2, &["folder"]);
    create(&"k".repeat(201))?.says(2, &["201 bytes"]);
    let jobs = "SELECT count(*) FROM export_jobs";
    let jobs: i64 = sqlx::query_scalar(jobs).fetch_one(&db.database.admin().await?).await?;
    assert_eq!(jobs, 0);
    create("LF 8")?.says(0, &["LF 8"]);
    Ok(())
}

#[tokio::test]
async fn cre_03_a_key_that_the_partner_does_not_accept_creates_nothing_and_an_earlier_request_keeps_its_response()
-> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let destination = db.destination.to_string();
    let create = |more: &[&str]| db.waybill(&[&["create", "--destination", &destination], more].concat());
    let before = ["--idempotency-key", "order-4711", "--json"];
    let first = create(&before)?;
    first.says(0, &["delivery_key"]);
    db.accept_keys(db.destination, "[0-9]{6}").await?;

    let told = ["KeyForbidden", &destination, "`[0-9]{6}`", "--key"];
    create(&["--key", "0047110"])?.says(4, &[&told[..], &["\"0047110\""]].concat());
    for more in [&[][..], &["--idempotency-key", "order-4712"]] {
        create(more)?.says(4, &[&told[..], &["generated"]].concat());
    }
    assert_eq!(create(&["--json"])?.only_json()?["outcome"], "KeyForbidden");
    let again = create(&before)?;
    assert_eq!((again.code, again.only_json()?), (Some(0), first.only_json()?));
    create(&["--idempotency-key", "order-4711", "--priority", "1"])?.says(4, &["OtherContent"]);
    let written = "SELECT (SELECT count(*) FROM export_jobs) + (SELECT count(*) FROM idempotency_keys)";
    let written: i64 = sqlx::query_scalar(written).fetch_one(&db.database.admin().await?).await?;
    assert_eq!(written, 2, "the first job and its request");
    create(&["--key", "004711", "--idempotency-key", "order-4712"])?.says(0, &["004711"]);
    Ok(())
}

#[tokio::test]
async fn ops_04_database_show_lists_waiting_jobs_and_accepting_the_loss_lets_them_continue() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let job = db.queued().await?.to_string();
    db.program("database", &["show"])?.says(0, &["no jobs"]);
    let lost = ["--lost", "nothing: the partner was asked", "--fences-intact"];
    let accept = |of: &[&str]| db.program("database", &[&["accept"], of, &lost[..]].concat());
    accept(&["--job", &job])?.says(4, &["NothingLost", "waybill database show"]);
    let mut admin = db.database.admin().await?.acquire().await?.detach();
    sqlx::query("SET session_replication_role = replica").execute(&mut admin).await?;
    sqlx::query("UPDATE export_jobs SET known_timeline = known_timeline + 1").execute(&mut admin).await?;
    db.program("database", &["show"])?.says(0, &["1 job ", "1 queued", "waybill database accept"]);
    let shown = db.program("database", &["show", "--json"])?;
    assert_eq!(shown.only_json()?["waiting"]["queued"], 1);
    accept(&["--job", "0190a6c4-0000-7000-8000-000000000001"])?.says(3, &["NotFound"]);
    accept(&[])?.says(2, &["--all"]);
    accept(&["--job", &job, "--all"])?.says(2, &["--all"]);
    accept(&["--job", &job, "--standing"])?.says(2, &["--standing"]);
    accept(&["--job", &job])?.says(0, &["Recorded", &job, "count as not delivered"]);
    db.program("database", &["show"])?.says(0, &["no jobs"]);
    Ok(())
}
