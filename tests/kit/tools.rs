//! Keeps the core tests to the tools that `make test` installs, even on a machine that has more.
//!
//! `tests/run.sh` gives those tests a PATH with only the programs of `tests/core-programs.txt`, and names that directory in
//! `TEST_CORE_PROGRAMS`. A test that names any other tool by its path must call [`extra_tool`], as `tests/suite/tidy/tools.rs` checks.

use std::path::PathBuf;

use crate::repository;

#[expect(clippy::disallowed_methods, reason = "a switch of the tests; the host never reads it")]
fn core_programs() -> Option<String> {
    std::env::var("TEST_CORE_PROGRAMS").ok()
}

/// The directory of the system's programs that this test may use. An installation's scripts have it as `$PROGRAMS`.
pub fn programs() -> String {
    core_programs().unwrap_or_else(|| "/usr/bin".to_owned())
}

/// The full path of a tool that `make test` does not install. A relative `path` starts at the root of the repository.
///
/// # Panics
///
/// In a core test.
#[track_caller]
pub fn extra_tool(path: &str) -> String {
    assert!(
        core_programs().is_none(),
        "`make test` does not install {path}; add it to the core set-up in tests/setup.sh, or this test to `costly` in tests/run.sh"
    );
    repository().join(path).display().to_string()
}

/// The file of a plugin that the set-up has built. The core set-up builds only those that are written in Rust.
#[track_caller]
pub fn built_plugin(name: &str) -> PathBuf {
    let path = format!("target/plugins/{name}.wasm");
    if name.contains("python") || name.contains("javascript") {
        extra_tool(&path).into()
    } else {
        repository().join(path)
    }
}
