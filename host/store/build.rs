//! Tells Cargo and sqlx what they cannot see by themselves.

fn main() {
    println!("cargo::rerun-if-changed=../../migrations");
    // Statements are checked against `.sqlx`, whatever `DATABASE_URL` says, unless `make prepare` is writing that cache.
    println!("cargo::rerun-if-env-changed=SQLX_OFFLINE_DIR");
    #[expect(clippy::disallowed_methods, reason = "a build script is configured by its environment")]
    if std::env::var_os("SQLX_OFFLINE_DIR").is_none() {
        println!("cargo::rustc-env=SQLX_OFFLINE=true");
    }
}
