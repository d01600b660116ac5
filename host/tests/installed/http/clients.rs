//! Clients that other projects' generators make from the OpenAPI document.

use waybill_tests::api_host::ApiClient;
use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{ApiHost, extra_tool, repository};

use crate::answers::{BY_FILE, answer, read_answers};
use crate::rows::payments;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "make test-all"]
async fn generated_clients_in_python_and_typescript_create_and_follow_a_job() -> anyhow::Result<()> {
    const FOLLOWED: &str = "job.queued\njob.running\njob.delivering\njob.ended\nCompleted\n";
    let acme = payments(&[KEEPS], "all", "").await?;
    read_answers(&acme, "builtin = 'csv'\nname = 'out/*'", BY_FILE)?;
    let api_host = ApiHost::of(acme, "").await?;
    let ApiClient { url, token } = api_host.client("shop --role creator");
    std::fs::write(api_host.path("openapi.json"), api_host.admin.get("/v1/openapi.json").text)?;
    let root = repository().display().to_string();
    let (python, node) = (extra_tool("target/tools/python/bin"), extra_tool("target/tools/node"));
    std::os::unix::fs::symlink(format!("{node}/node_modules"), api_host.path("node_modules"))?;

    // A warning would mean that an operation or a type is left out. The hooks only format the code.
    api_host.ok(&format!(
        "cp {root}/tests/tools/clients/*.{{py,ts}} .; echo 'post_hooks: []' >generator.yml
         {python}/openapi-python-client generate --path openapi.json --meta none --output-path waybill_client \
           --config generator.yml --fail-on-warning"
    ));
    assert_eq!(api_host.ok(&format!("{python}/python -B follow.py {url} {token} acme python")).stdout, FOLLOWED);

    api_host.ok(&format!(
        r#"echo '{{"type": "module"}}' >package.json
           {node}/node node_modules/.bin/openapi-typescript openapi.json --default-non-nullable=false -o waybill.ts
           {node}/node node_modules/.bin/tsc --strict --skipLibCheck --target es2022 --module nodenext follow.ts"#
    ));
    let script = format!("import('./follow.js').then((it) => it.follow('{url}', '{token}', 'acme', 'typescript'))");
    assert_eq!(api_host.ok(&format!("{node}/node --eval \"{script}\"")).stdout, FOLLOWED);

    assert_eq!([api_host.publishes("python"), api_host.publishes("typescript")], [1, 1]);

    answer(&api_host, "partly", "file,row,result,reason\npython,1,ok,\npython,2,rejected,closed\nstranger,3,ok,\n")
        .await?;
    answer(&api_host, "unreadable", "file,row").await?;
    api_host.unsent("failed").await?;
    api_host.ok(&format!("waybill job cancel {}", api_host.admin.queued()));
    api_host.admin.queued();
    api_host.collects(".part");
    api_host.becomes(&api_host.create("unknown"), "OutcomeUnknown").await?;
    api_host
        .until(
            "psql $DB -Atc \"SELECT type FROM events WHERE detail #>> '{incident,state}' = 'failed'\"",
            "incident.opened",
        )
        .await?;
    api_host
        .run(&format!("{python}/python -B read_all.py {url} {}", api_host.admin.token))
        .says(
            0,
            &[
                "day.show 200",
                "day.last_days 200",
                "event.follow 200",
                "installation.attention 200",
                "job.explain 200",
                "answer.show 200",
            ],
        )
        .omits(&[" 401", " 403", " 50"]);
    Ok(())
}

/// The generator for Python accepts only the first member of such a choice, whichever state a response is in.
#[test]
fn no_enumeration_is_written_as_a_choice_of_constants() -> anyhow::Result<()> {
    let document = std::fs::read_to_string(repository().join("docs/openapi.json"))?.parse::<serde_json::Value>()?;
    let mut open = vec![&document];
    while let Some(value) = open.pop() {
        let mut choices = ["oneOf", "anyOf"].into_iter().filter_map(|kind| value[kind].as_array()).flatten();
        assert!(choices.all(|choice| choice.get("const").is_none()), "{value}");
        open.extend(
            value.as_array().into_iter().flatten().chain(value.as_object().into_iter().flat_map(|all| all.values())),
        );
    }
    Ok(())
}
