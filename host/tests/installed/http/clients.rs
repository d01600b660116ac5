//! Clients that other projects' generators make from the OpenAPI document.

use waybill_tests::api_host::ApiClient;
use waybill_tests::{ApiHost, repository};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn generated_clients_in_python_and_typescript_create_and_follow_a_job() -> anyhow::Result<()> {
    const FOLLOWED: &str = "job.queued\njob.running\njob.delivering\njob.ended\nCompleted\n";
    let api_host = ApiHost::start().await?;
    let ApiClient { url, token } = api_host.client("shop --role creator");
    std::fs::write(api_host.path("openapi.json"), api_host.admin.get("/v1/openapi.json").text)?;
    let root = repository().display().to_string();
    let (python, node) = (format!("{root}/target/tools/python/bin"), format!("{root}/target/tools/node"));
    std::os::unix::fs::symlink(format!("{node}/node_modules"), api_host.path("node_modules"))?;

    // A warning would mean that an operation or a type is left out. The hooks only format the code.
    api_host.ok(&format!(
        "cp {root}/tests/tools/clients/follow.* .; echo 'post_hooks: []' >generator.yml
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
    Ok(())
}
