//! Dates and field widths are as the partner reads them, or the build fails. The builders' own tests have the cases.

use waybill_tests::SftpPartner;
use waybill_tests::sftp_partner::KEEPS;

use super::formats::{Case, check};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_template_formats_an_instant_in_the_destinations_time_zone() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    let template = r#"{% for r in rows %}{{ r.due | date("%Y-%m-%d %H:%M") }} {{ r.due }}{% endfor %}"#;
    let manifest = "partners/acme/partner.toml";
    acme.edit(manifest, "\"csv\"", "'template'");
    acme.edit(manifest, "[options]", &format!("[options]\nformat = 'text'\ntemplate = '{template}'"));
    acme.edit("partners/acme/destinations.toml", "[[destination]]", "[[destination]]\ntime_zone = 'Europe/Berlin'");
    acme.set_query("SELECT timestamptz '2027-02-01 00:00+01' AS due");
    let _host = acme.serve(&["acme"]).await?;
    acme.delivered("a").await?;
    assert_eq!(String::from_utf8(acme.server.read("/a.csv").unwrap())?, "2027-02-01 00:00 2027-01-31T23:00:00.000000Z");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_fixed_width_record_keeps_its_length_in_bytes_unless_the_bundle_says_how_to_count() -> anyhow::Result<()> {
    const ROW: &str = "(1250, 'Müller')";
    let cases: &[Case] = &[
        ("columns = 'b=8, a=5 right zero'", ROW, Err("\"count\"")),
        ("columns = 'b=8, a=5 right zero', count = 'bytes'", ROW, Ok("Müller 01250\r\n".as_bytes())),
        ("columns = 'b=8, a=5 right zero', count = 'characters'", ROW, Ok("Müller  01250\r\n".as_bytes())),
    ];
    check("fixed-width", cases).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_padded_field_of_a_template_keeps_its_length_in_bytes() -> anyhow::Result<()> {
    let cases: &[Case] = &[
        ("format = 'text', template = '{{ (rows | list)[0].b | left(8) }}.'", "(1, 'Müller')", Err("\"count\"")),
        (
            "format = 'text', template = '{{ (rows | list)[0].b | left(8) }}.', count = 'bytes', record_length = '9'",
            "(1, 'Müller')",
            Ok("Müller .".as_bytes()),
        ),
    ];
    check("template", cases).await
}
