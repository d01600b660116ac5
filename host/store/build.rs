//! Makes the script for the definitions in `sql/`, and tells Cargo and sqlx what they cannot see by themselves.

use std::error::Error;
use std::path::Path;

#[expect(clippy::disallowed_methods, reason = "a build script is configured by its environment")]
fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=../../migrations");
    println!("cargo::rerun-if-changed=../../sql");
    match waybill_definitions::script(Path::new("../../sql")) {
        Ok(script) => std::fs::write(Path::new(&std::env::var("OUT_DIR")?).join("definitions.sql"), script)?,
        Err(error) => error.lines().for_each(|line| println!("cargo::error={line}")),
    }

    // Statements are checked against `.sqlx`, whatever `DATABASE_URL` says, unless `make prepare` is writing that cache.
    println!("cargo::rerun-if-env-changed=SQLX_OFFLINE_DIR");
    if std::env::var_os("SQLX_OFFLINE_DIR").is_none() {
        println!("cargo::rustc-env=SQLX_OFFLINE=true");
    }
    Ok(())
}
