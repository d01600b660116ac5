//! Tests the built-in readers against third-party schemas, samples and programs.

use waybill_tests::{Installation, extra_tool, repository};

#[test]
fn the_built_in_readers_parse_answers_written_by_third_parties() -> anyhow::Result<()> {
    let root = repository().display().to_string();
    let python = extra_tool("target/tools/python/bin/python");
    let script =
        format!("WAYBILL_PLUGIN_CACHE={root}/target/cache/waybill/compiled {python} -B {root}/tests/tools/answers.py");
    Installation::new()?.run(&script).says(0, &["pain002: ", "x12: ", "csv: "]);
    Ok(())
}
