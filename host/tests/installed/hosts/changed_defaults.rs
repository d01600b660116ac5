//! `waybill config check` names the bundles that a changed default may affect, and the setting that it names ends the note.

use waybill_tests::Installation;

/// The options of `partner add`, the file and the table in which the named setting goes, and that setting.
const CASES: [(&str, &str, &str, &str); 4] = [
    ("--sql 'SELECT 1'", "destinations.toml", "destination.rules", "files = true"),
    (
        "--row-key id --sql 'SELECT id FROM orders WHERE at >= :delivered_until::timestamptz'",
        "destinations.toml",
        "destination.rules",
        "balance = \"off\"",
    ),
    (
        "--example sepa --option sender=B --option iban=DE89370400440532013000 --option bic=COBADEFF --option town=Ulm \
         --option country=DE --option answers=none --row-key id \
         --sql 'SELECT 1 AS id, 1 AS name, 1 AS iban, 1 AS amount, 1 AS purpose'",
        "partner.toml",
        "options",
        "column_zone = \"UTC\"",
    ),
    (
        "--format fixed-width --option columns=name=10 --sql 'SELECT 1'",
        "partner.toml",
        "options",
        "count = \"characters\"",
    ),
];

#[test]
fn config_check_names_the_setting_that_keeps_each_earlier_default() -> anyhow::Result<()> {
    let installation = Installation::new()?;
    let add = "rm -rf partners; waybill partner add acme --to . --from-env DB --all-rows --no-check --no-input";
    let notes = || {
        let report = installation.ok("waybill config check --json").json();
        let notes = report["bundles"][0]["changed_defaults"].as_array().unwrap();
        notes.iter().map(|note| note.as_str().unwrap()).collect::<String>()
    };
    installation.ok(&format!("{add} --sql 'SELECT 1'"));
    let of_any_query = notes();
    assert!(
        of_any_query.contains("row-level security") && of_any_query.matches("set `").count() == 1,
        "{of_any_query}"
    );
    for (options, file, table, setting) in CASES {
        installation.ok(&format!("{add} {options}"));
        installation.run("waybill config check").says(0, &["Changed defaults", "  acme: ", setting]);
        installation.ok(&format!("sed -i '/^\\[{table}\\]/a {setting}' partners/acme/{file}"));
        assert!(!notes().contains(setting), "{setting}");
    }
    Ok(())
}
