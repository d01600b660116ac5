//! No acknowledgment of a partner is ignored without a report.

use waybill_tests::sftp_partner::{ANSWERS, DECIDED, KEEPS, REUSED};
use waybill_tests::{SftpPartner, repository};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn acknowledgment_settings_that_cannot_identify_a_delivery_under_a_reused_name_are_refused_at_load()
-> anyhow::Result<()> {
    let acme = SftpPartner::new(&[REUSED, ANSWERS]).await?;
    let mut agreed = ANSWERS.to_owned();
    for (answers, is_sound) in [
        ("refuse_name = '{final}.err'", false),
        ("name = '{final}.ack', accept = '^OK'", false),
        ("name = '{final}.ack', accept = '^OK (?P<sha256>.+)'", true),
        ("refuse_name = '{key}.err'", true),
    ] {
        let next = format!("acknowledgment = {{ {answers}, period_seconds = 600 }}");
        acme.edit("partners/acme/partner.toml", &agreed, &next);
        agreed = next;
        let said = acme.run("waybill plugin inspect partners/acme");
        assert_eq!(said.code == Some(0), is_sound, "{answers}: {}", said.said);
        assert_eq!(said.said.contains("`names_reused`"), !is_sound, "{answers}: {}", said.said);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_acknowledgment_that_matches_no_delivery_is_reported_and_one_about_another_delivery_is_not()
-> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS, &ANSWERS.replace("{final}.ack", "status-*.txt")]).await?;
    let host = acme.host().await?;
    let (job, other) = (acme.delivered("a").await?, acme.delivered("b").await?);
    acme.server.put("/status-1.txt", "OK b")?;
    acme.tells(&other, "partner accepted").await?;
    let look = format!("waybill job look {job}");
    assert!(!acme.until(&look, "is Completed").await?.said.contains("ALERT"));

    acme.server.put("/status-2.txt", "NO ALDER-000001")?;
    let told = "refused for \"ALDER-000001\"";
    acme.until(&look, told).await?;
    acme.explain(&job).says(0, &["ALERT", "status-2.txt", told]);
    let doctor = acme.run("waybill doctor").says(4, &["unclear_answer", told]);
    assert_eq!(doctor.said.matches("status-2.txt").count(), 1, "{}", doctor.said);
    host.logs("cannot be matched").await?;

    assert!(acme.server.collect("/status-2.txt"));
    let is_clear = "if [[ $(waybill doctor) != *status-2* ]]; then echo clear; fi";
    acme.until(is_clear, "clear").await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_refusal_that_the_plugin_reports_is_shown_and_prevents_completion() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS, ANSWERS]).await?;
    let plugin = repository().join("target/plugins/misbehaving-destination.wasm");
    std::fs::copy(plugin, acme.path("partners/acme/destination.wasm"))?;
    acme.edit("partners/acme/partner.toml", "builtin = \"sftp\"", "file = \"destination.wasm\"");
    // This plugin puts its message into every text of its report, so the delivery key must be the same word.
    acme.edit("partners/acme/partner.toml", "name = \"{key}.csv\"", "behaviour = 'quote'\nmessage = 'refused'");
    acme.edit("partners/acme/partner.toml", "[names]", "[names]\nfinal = 'contacts-{key}.csv'");
    let _host = acme.host().await?;
    let job = acme.create("refused");
    acme.becomes(&job, "OutcomeUnknown").await?;
    acme.explain(&job).says(0, &["plugin reports", "says refused (refused: refused)"]);
    assert_eq!(acme.details(&job)["answer"]["reason"], "refused: refused");

    // Neither the checksum nor an acceptance that the host reads settles it.
    acme.server.put("/contacts-refused.csv.ack", "OK refused")?;
    acme.tells(&job, "says accepted").await?;
    let look = format!("waybill job look {job}");
    acme.until(&look, "OutcomeUnknown. The partner refused").await?;
    acme.ok(&format!("waybill job settle {job} --outcome delivered {DECIDED}"));
    acme.until(&look, "is Completed").await?;
    assert!(!acme.run("waybill doctor").said.contains("contradiction"));
    Ok(())
}
