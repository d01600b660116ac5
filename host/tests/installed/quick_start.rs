//! The README's quick start, run exactly as written.

use anyhow::Context as _;
use waybill_tests::{Installation, repository};

#[tokio::test]
async fn the_quick_start_delivers_the_file_that_it_shows() -> anyhow::Result<()> {
    let installation = Installation::new()?;
    let place = installation.path("try").display().to_string();
    let readme = std::fs::read_to_string(repository().join("README.md"))?.replace("/tmp/waybill-try", &place);
    let section = readme.split("\n## ").find(|section| section.starts_with("Quick start")).context("no quick start")?;
    let blocks: Vec<_> = section.split("\n```").skip(1).step_by(2).filter_map(|block| block.split_once('\n')).collect();
    let [("sh", install), ("sh", first), ("sh", second), ("", delivered), ("sh", by_curl), ..] = blocks.as_slice()
    else {
        anyhow::bail!("the test knows another quick start: {blocks:#?}");
    };
    assert!(install.contains("cargo install --locked --path host"), "tests/installed.sh runs another: {install}");
    assert!(first.lines().chain(second.lines()).filter(|line| !line.ends_with('\\')).count() <= 5);

    let host = installation.start(&first.replace("waybill serve", "exec waybill serve"))?;
    // As the README says, the link is the sign that the partner is served.
    host.logs("/login/link").await?;
    let said = installation.ok(&format!("cd {place}\n{second}")).stdout.replace('\r', "");
    assert!(said.trim_end().ends_with(delivered), "{said}");

    let link = host.log().split_whitespace().find(|word| word.contains("/login/link")).context("no link")?.to_owned();
    let url = link.split("/login").next().context("no address")?;
    let by_curl = by_curl.replace("http://127.0.0.1:8470", url).replace("curl -N", "exec curl -N");
    installation.start(&format!("cd {place}\n{by_curl}"))?.logs("\"delivery_key\":\"by-curl\"").await?;
    let completed = format!("curl -s -b try/cookies '{url}/v1/jobs?status=Completed'");
    waybill_tests::wait::until("its delivery", async || Ok(installation.ok(&completed).stdout.find("by-curl"))).await?;
    assert_eq!(installation.ok("cat try/inbox/*by-curl*").stdout.replace('\r', "").trim_end(), *delivered);
    // The link that the host printed is still good, once.
    installation.ok(&format!("waybill login {link}"));
    installation.run(&format!("waybill login {link}")).says(1, &["waybill console"]);
    assert!(!host.log().contains("--embedded ignores"), "{}", host.log());
    host.stop();

    // With a lasting database in the configuration, the same command is probably a mistake.
    let serve = format!("cd {place}; WAYBILL_DATABASE_URL=postgres:///lasting exec waybill serve --embedded");
    let host = installation.start(&serve)?;
    host.logs("--embedded ignores the configured database").await?;
    host.logs("the bundle is served").await?;
    host.stop();
    Ok(())
}
