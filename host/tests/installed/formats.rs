//! Files to the byte, by the built-in builders' settings alone.

use super::acme::{Acme, KEEPS};

/// Settings, the rows of the columns `a` and `b`, and the file at the partner or a part of why the build failed.
type Case = (&'static str, &'static str, Result<&'static [u8], &'static str>);

async fn check(builder: &str, cases: &[Case]) -> anyhow::Result<()> {
    let acme = Acme::new(&[KEEPS]).await?;
    acme.edit("partners/acme/partner.toml", "builtin = \"csv\"", &format!("builtin = '{builder}'"));
    let path = "partners/acme/destinations.toml";
    let first = acme.read(path)?;
    let mut all = first.clone();
    for (index, (settings, rows, _)) in cases.iter().enumerate() {
        let mut file: toml::Table = first.parse()?;
        let destination = &mut file["destination"][0];
        destination["id"] = uuid::Uuid::new_v4().to_string().into();
        destination["name"] = format!("case{index}").into();
        destination["queries"]["rows"]["sql"] = format!("SELECT * FROM (VALUES {rows}) t (a, b)").into();
        destination.as_table_mut().unwrap().insert("settings".to_owned(), format!("{{ {settings} }}").parse()?);
        all += &format!("\n{file}");
    }
    std::fs::write(acme.path(path), all)?;
    let _host = acme.serve(&["acme"]).await?;
    for (index, (settings, _, expected)) in cases.iter().enumerate() {
        let job = acme.create_at(&format!("case{index}"), &format!("k{index}"));
        acme.becomes(&job, if expected.is_ok() { "Completed" } else { "Failed/BuildFailed" }).await?;
        assert_eq!(acme.server.read(&format!("/k{index}.csv")).as_deref(), expected.ok(), "{settings}");
        if let Err(why) = expected {
            acme.explain(&job).says(0, &[why]);
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn csv_is_written_as_the_partner_reads_it_or_not_at_all() -> anyhow::Result<()> {
    let cases: &[Case] = &[
        ("quote = 'always', null = 'N'", "(NULL, 'N')", Ok(b"\"a\",\"b\"\r\nN,\"N\"\r\n")),
        ("null = 'N'", "(NULL, 'N')", Ok(b"a,b\r\nN,\"N\"\r\n")),
        ("quote = 'never', line_breaks = 'space'", r#"('12"', E'x\r\ny')"#, Ok(b"a,b\r\n12\",x y\r\n")),
        ("quote = 'never'", "(1, 'x,y')", Err("quotes are off")),
        ("line_breaks = 'refuse'", r"(1, E'x\r')", Err("it has a line break")),
        ("decimal_comma = 'a'", "(-12.50, '1.5'), (NULL, '')", Ok(b"a,b\r\n\"-12,50\",1.5\r\n,\r\n")),
        ("decimal_comma = 'b'", "(1, 'St. Gallen')", Err("it is not a number")),
        ("decimal_comma = 'c'", "(1, 2)", Err("no column of the file")),
        ("encoding = 'latin1'", "(1, 'Zoe\u{308}')", Ok(b"a,b\r\n1,Zo\xeb\r\n")),
        ("", "(1, 'Zoe\u{308}')", Ok(b"a,b\r\n1,Zoe\xcc\x88\r\n")),
        ("replace = 'ü=ue, U+002C=U+0020, !='", "(1, 'ü,u\u{308}!')", Ok(b"a,b\r\n1,ue ue\r\n")),
        ("replace = 'ab=c'", "(1, 2)", Err("character=text")),
        ("encoding = 'iso88591'", "(1, '€')", Err("U+20AC")),
        ("encoding = 'latin5'", "(1, '€')", Err("windows-1254")),
    ];
    check("csv", cases).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn fixed_width_has_exact_sums_and_never_cuts_a_number() -> anyhow::Result<()> {
    let cases: &[Case] = &[
        (
            "columns = 'b=3, a=5 right zero implied:2', trailer = '{rows}=2, {sum:a}=6 right zero implied:2', block = '5', end_byte = '1A', encoding = 'latin1'",
            "(999.9, 'Zoe\u{308}'), (0.250, 'x'), (NULL, 'y')",
            Ok(b"Zo\xeb99990\r\nx  00025\r\ny       \r\n3 100015\r\n99999999\r\n\x1a"),
        ),
        ("columns = 'a=4', trailer = '{sum:a}=4', block = '3'", "(0.1, 0), (-0.3, 0)", Ok(b"0.1 \r\n-0.3\r\n-0.2\r\n")),
        ("columns = 'a=2', trailer = '{sum:a}=2'", "(99, 0), (1, 0)", Err("the value has 3 characters")),
        ("columns = 'a=2', trailer = '{sum:a}=2 truncate'", "(99, 0), (1, 0)", Err("is another number")),
        ("columns = 'a=2', trailer = '{sum:a}=2'", "('x', 0)", Err("it is not a number")),
        ("columns = 'a=9 implied:2'", "(0.125, 0)", Err("more decimals")),
        ("columns = 'a=9 unsigned'", "(-5, 0)", Err("it is negative")),
    ];
    check("fixed-width", cases).await
}
