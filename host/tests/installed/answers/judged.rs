//! The built-in readers against other people's schemas, samples and programs.

use waybill_tests::{Installation, extra_tool, repository};

#[test]
fn the_built_in_readers_find_what_others_have_written() -> anyhow::Result<()> {
    let root = repository().display().to_string();
    let python = extra_tool("target/tools/python/bin/python");
    let script =
        format!("WAYBILL_PLUGIN_CACHE={root}/target/cache/waybill/compiled {python} -B {root}/tests/tools/answers.py");
    Installation::new()?.run(&script).says(0, &["pain002: ", "x12: ", "csv: "]);
    Ok(())
}
