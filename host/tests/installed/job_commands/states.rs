//! Searches, charts and badges give a delivery the same state.

use serde_json::{Value, json};
use waybill_rules::status::delivery::DeliveryStatus;
use waybill_tests::ApiHost;
use waybill_tests::Reach;
use waybill_tests::sftp_partner::{KEEPS, login};

use crate::rows::plans::payments_in_sets;

fn keys(acme: &ApiHost, search: &str) -> Vec<String> {
    let mut found = acme.admin.get(&format!("/v1/jobs?search={search}")).is(200, &[]).json["items"].clone();
    let jobs = found.as_array_mut().unwrap().iter().rev();
    jobs.map(|job| job["delivery_key"].as_str().unwrap().to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn each_job_is_found_under_the_state_of_its_badge_and_the_charts_count_the_same() -> anyhow::Result<()> {
    let acme = payments_in_sets().await?;
    acme.add("plain", &login(&Reach::in_process(&acme.server, &acme.path(""))?), &[KEEPS]);
    let acme = ApiHost::of(acme, "").await?;
    acme.delivered("set").await?;
    acme.ok("waybill answer add --job set/1 --result refused --reason phoned");
    acme.becomes(&acme.create_at("plain", "fine"), "Completed").await?;
    for key in ["dropped", "taken"] {
        acme.server.put(&format!("/{key}.csv"), "a stranger's file")?;
        acme.becomes(&acme.create_at("plain", key), "Failed/FinalNameOccupied").await?;
    }
    acme.ok("waybill job give-up dropped --reason 'not needed'");
    acme.ok("waybill job create --destination plain --key later --not-before 2130-01-02T03:04:05Z");
    acme.until("waybill job list --search is:refused,disputed", "set").await?;

    let found = DeliveryStatus::ALL.map(|state| keys(&acme, &format!("is:{}", state.code())).join(" "));
    assert_eq!(found, ["set", "", "taken", "", "", "", "", "", "later", "fine", "dropped"]);
    assert_eq!(keys(&acme, "state:failed"), ["dropped", "taken"]);
    acme.admin.get("/v1/jobs?search=state:closed").is(400, &["is:closed"]);

    let statistics = acme.admin.get("/v1/statistics").json;
    assert_eq!(statistics["open_states"], json!({ "disputed": 1, "failed": 1, "waiting": 1 }));
    let total = |state: &str| -> u64 {
        statistics["intervals"]
            .as_array()
            .unwrap()
            .iter()
            .filter_map(|one| one["states"].get(state).and_then(Value::as_u64))
            .sum()
    };
    assert_eq!(["delivered", "closed", "failed"].map(total), [1, 1, 1]);
    acme.admin.get("/charts").is(200, &["is%3Afailed", "Closed<b>1</b>"]);
    Ok(())
}
