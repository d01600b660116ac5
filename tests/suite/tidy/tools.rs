//! A test cannot get past the rule of `tests/kit/tools.rs` by naming a tool's path itself.

use regex::Regex;

use super::sources;

const CORE_PROGRAMS: &str = include_str!("../../core-programs.txt");
/// What the core set-up and the tests themselves put into `target/`.
const CORE_FOLDERS: [&str; 7] = ["bundles", "cache", "chaos", "plugins", "servers/ftp", "servers/python", "services"];

/// The paths in this source that lead to tools outside the core set-up, unless they are given to `extra_tool`.
fn unguarded_paths(source: &str) -> Vec<String> {
    let ignored = Regex::new(r#"(?m)^\s*//.*|extra_tool\(\s*(&format!\()?"[^"]*""#).unwrap();
    let path = Regex::new(r"\B/(?:usr/)?(?:local/)?s?bin\b/?(?<program>[\w.-]*)|\btarget/(?<folder>[\w./-]+)").unwrap();
    let programs = || CORE_PROGRAMS.lines().filter(|line| !line.starts_with('#')).flat_map(str::split_whitespace);
    let is_core = |found: &regex::Captures| match found.name("program") {
        Some(program) => programs().any(|core| core == program.as_str()),
        None => CORE_FOLDERS.iter().any(|core| found["folder"].starts_with(core)),
    };
    let code = ignored.replace_all(source, "");
    path.captures_iter(&code).filter(|found| !is_core(found)).map(|found| found[0].to_owned()).collect()
}

#[test]
fn tests_reach_tools_outside_the_core_set_up_only_through_the_kit() -> anyhow::Result<()> {
    let mut all = sources::host("rs")?;
    all.retain(|source| source.path.ends_with("tests.rs"));
    for below in ["tests/kit", "tests/suite", "host/tests"] {
        all.extend(sources::files(below, "rs")?);
    }
    all.retain(|source| !source.path.ends_with("kit/tools.rs") && !source.path.ends_with("tidy/tools.rs"));
    let mut wrong = Vec::new();
    for source in &all {
        wrong.extend(unguarded_paths(&source.text).iter().map(|path| format!("{}: {path}", source.path.display())));
    }
    assert!(all.len() > 100 && wrong.is_empty(), "use `extra_tool`, or `$PROGRAMS` in a script:\n{}", wrong.join("\n"));
    Ok(())
}

#[test]
fn a_path_to_a_further_tool_is_found() {
    for (source, expected) in [
        (r#"start("exec {root}/target/tools/python/bin/python x.py")"#, &["target/tools/python/bin/python"][..]),
        (r#"repository().join("target/servers/node")"#, &["target/servers/node"]),
        (r#"ok("/usr/bin/head x | /usr/bin/jq | /bin/yq")"#, &["/usr/bin/jq", "/bin/yq"]),
        (r#"ok("PATH=/usr/bin; 7z x")"#, &["/usr/bin"]),
        (r#"extra_tool("target/tools/node"); ok("/usr/sbin/sshd; target/servers/python/bin/python")"#, &[]),
    ] {
        assert_eq!(unguarded_paths(source), expected, "{source}");
    }
}
