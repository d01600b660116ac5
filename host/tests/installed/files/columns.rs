//! A source's columns and rows are checked when they are read.

use waybill_tests::{Database, Installation};

const ADD: &str = "mkdir -p out; waybill partner add acme --to out --all-rows";

#[tokio::test]
async fn a_build_fails_if_it_picks_a_name_that_two_columns_with_different_values_have() -> anyhow::Result<()> {
    let database = Database::fresh().await?;
    let shop = Installation::on(&database)?;
    shop.ok(&format!("{ADD} --from-env DB --sql \"SELECT 1 AS id, 'Ann' AS name, 'Chairs' AS title, 1 AS joined\""));
    shop.serve(&["acme"]).await?.stop();
    shop.ok("sed -i 's/AS title/AS name/; s/AS joined/AS id/' partners/acme/destinations.toml");
    let manifest = shop.read("partners/acme/partner.toml")?;
    for (builder, options, code, said) in [
        ("csv", "", 0, "1,Ann,Chairs"),
        ("csv", "columns = 'id=Number'", 0, "Number"),
        ("json-lines", "columns = 'id'", 0, r#"{"id":1}"#),
        ("csv", "columns = 'id, name'", 4, "several columns"),
        ("template", "format = 'text'\ntemplate = '{% for row in rows %}<{{ row.id }}>{% endfor %}'", 0, "<1>"),
        (
            "template",
            "format = 'text'\ntemplate = '{% for row in rows %}{{ row.name|default(0) }}{% endfor %}'",
            4,
            "several columns",
        ),
    ] {
        let edited =
            manifest.replace("\"csv\"", &format!("'{builder}'")).replace("[options]", &format!("[options]\n{options}"));
        std::fs::write(shop.path("partners/acme/partner.toml"), edited)?;
        shop.run("waybill partner preview acme").says(code, &[said]);
    }
    shop.run("waybill partner check acme").says(0, &["several columns"]);
    Ok(())
}

#[tokio::test]
async fn the_query_for_a_table_keeps_the_meaning_of_money_arrays_and_addresses() -> anyhow::Result<()> {
    let database = Database::fresh().await?;
    let shop = Installation::on(&database)?;
    shop.ok(
        "psql $DB -c \"CREATE TABLE t (id int PRIMARY KEY, price money, tags text[], ip inet, created_at timestamptz); \
        INSERT INTO t VALUES (1, 1234.5, ARRAY['red', 'a,b'], '192.0.2.1')\"",
    );
    shop.ok(&format!("{ADD} --from-env DB --table t --format json-lines")).omits(&["192.0.2.1"]);
    let _host = shop.serve(&["acme"]).await?;
    shop.run("waybill partner preview acme").says(0, &["1234.50", r#"["red","a,b"]"#, r#""192.0.2.1""#]);
    shop.run("cat partners/acme/destinations.toml").says(0, &["created = \"created_at\""]);
    Ok(())
}

#[tokio::test]
async fn adding_a_partner_without_a_terminal_builds_its_first_file() -> anyhow::Result<()> {
    let database = Database::fresh().await?;
    let failing = format!("{ADD} --from-env DB --sql 'SELECT 1 / n AS share FROM generate_series(0, 1) AS n'");
    Installation::on(&database)?.run(&failing).says(0, &["cannot be built", "division by zero"]);
    Ok(())
}
