//! Lists that cover every tenant that a token may see.

use std::collections::BTreeSet;

use serde_json::Value;
use waybill_tests::api_host::ApiClient;
use waybill_tests::installation::ROWS;
use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{ApiHost, SftpPartner, wait};

use crate::answers::{BY_FILE, answer, read_answers};
use crate::kept_files::statements::zone_at_noon;

/// The tenants that the items of a list name.
fn tenants_in(client: &ApiClient, path: &str) -> BTreeSet<String> {
    let list = client.get(path).is(200, &[]).json;
    let items = list.get("items").or(list.get("files")).unwrap_or(&list).as_array().unwrap();
    let tenant = |item: &Value| item.get("data").unwrap_or(item)["tenant"].as_str().unwrap().to_owned();
    items.iter().map(tenant).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_list_without_a_tenant_has_all_that_the_token_may_see_and_no_more() -> anyhow::Result<()> {
    wait::clear_of_new_year().await;
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.rule("acme", "[[destination.schedule]]\nname = 'yearly'\ncron = '0 0 1 1 *'\n");
    read_answers(&acme, "builtin = 'csv'\nname = 'out/*.csv'", BY_FILE)?;
    let acme = ApiHost::of(acme, "").await?;
    acme.delivered("a").await?;
    answer(&acme, "1.csv", "file,row,result,reason\na,1,ok,\n").await?;
    let mut ids = vec![acme.admin.get("/v1/tenants").at("/0/tenant")];
    let all = acme.client("all --role reader --all-tenants");
    let stream = acme.start(&format!(
        "exec curl -sN --oauth2-bearer {} -H Accept:text/event-stream {}/v1/events?cursor=start",
        all.token, all.url
    ))?;
    for name in ["birch", "cedar"] {
        let add = format!(
            "waybill partner add {name}-bank --tenant {name} --to . {ROWS} --schedule '0 0 1 1 *' --no-check --json"
        );
        ids.push(acme.ok(&add).json()["tenant"].as_str().unwrap().to_owned());
        acme.until("psql $DB -Atc 'SELECT name FROM destinations'", &format!("{name}-bank")).await?;
    }
    for (key, name) in [("b", "birch"), ("c", "cedar"), ("d", "birch")] {
        acme.ok(&format!("waybill job create --tenant {name} --destination {name}-bank --key {key}"));
    }
    for id in &ids {
        stream.logs(id).await?;
    }

    let two = acme.client("two --role reader --tenant birch --tenant cedar");
    let one = acme.client("one --role reader --tenant cedar");
    let day = format!("day?time_zone={}", zone_at_noon(&acme).replace('+', "%2B"));
    for (client, seen) in [(&all, &ids[..]), (&two, &ids[1..]), (&one, &ids[2..])] {
        for list in ["events?cursor=start", "jobs", day.as_str(), "destinations", "schedules"] {
            assert_eq!(tenants_in(client, &format!("/v1/{list}")), seen.iter().cloned().collect(), "{list}");
        }
        assert_eq!(tenants_in(client, "/v1/answers").contains(&ids[0]), seen.contains(&ids[0]));
    }
    for query in ["tenant=birch", "destination=birch-bank", "search=partner:birch-bank"] {
        assert_eq!(tenants_in(&all, &format!("/v1/jobs?{query}")), [ids[1].clone()].into(), "{query}");
    }
    two.get("/v1/jobs?destination=acme").is(400, &["TenantUnclear"]);
    let mut page = all.get("/v1/jobs?limit=1");
    for key in ["d", "c", "b"] {
        assert_eq!(page.at("/items/0/delivery_key"), key);
        page = all.get(&format!("/v1/jobs?limit=1&cursor={}", page.at("/next")));
    }
    assert!(page.at("/items/0/delivery_key") == "a" && page.json["next"].is_null());

    for list in ["job", "answer"] {
        acme.run(&format!("{} waybill {list} list", all.environment())).says(0, &["acme of "]);
    }
    assert!(!two.get("/tenants").is(200, &["birch-bank", "cedar-bank"]).text.contains("acme"));
    let new_year = two.get("/?date=2999-01-01").is(200, &["tenant birch", "tenant cedar"]);
    assert!(!new_year.text.contains("acme"));
    let status = |options: &str| acme.run(&format!("{} waybill status 2999-01-01 {options}", two.environment()));
    let text = status("").stdout;
    assert!(text.contains("All tenants, ") && text.contains("2 files") && !text.contains("acme"), "{text}");
    let days = status("--json --limit 1").json()["days"].as_array().unwrap().clone();
    assert_eq!(days.len(), 2);
    for day in days {
        let alone = status(&format!("--json --limit 1 --tenant {}", day["tenant"])).json();
        assert_eq!(day, alone["days"][0]);
    }
    let recorded = all.get(&format!("/v1/{}&limit=1", day.replace("day", "day/tenants"))).json;
    assert_eq!(recorded.as_array().unwrap().len(), 3);
    for one in recorded.as_array().unwrap() {
        let alone = all.get(&format!("/v1/{day}&limit=1&tenant={}", one["tenant"].as_str().unwrap())).json;
        assert_eq!(
            [&one["day"]["counts"], &one["day"]["files"][0]["job"]],
            [&alone["counts"], &alone["files"][0]["job"]]
        );
    }
    Ok(())
}
