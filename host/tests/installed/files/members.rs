//! How the files of a set are built: from one snapshot, in parts, with lists, or not at all.

use anyhow::Context as _;
use sha2::Digest as _;
use waybill_rules::job::facts::Sha256;
use waybill_tests::installation::ROWS;
use waybill_tests::sftp_partner::{KEEPS, TRIGGER};
use waybill_tests::{Database, Installation, SftpPartner};

const MANIFEST: &str = "partners/acme/partner.toml";
const DESTINATIONS: &str = "partners/acme/destinations.toml";

/// Gives `acme` these members, and these queries beside its query `rows`.
fn make_set(acme: &Installation, members: &str, queries: &[(&str, &str)]) -> anyhow::Result<()> {
    let manifest = acme.read(MANIFEST)?;
    std::fs::write(acme.path(MANIFEST), format!("{manifest}\n{members}\n"))?;
    let mut destinations = acme.read(DESTINATIONS)?;
    for (name, sql) in queries {
        destinations += &format!("\n[destination.queries.{name}]\nsql = \"{sql}\"\nurl_env = 'DB'\nall_rows = true\n");
    }
    Ok(std::fs::write(acme.path(DESTINATIONS), destinations)?)
}

fn text(acme: &SftpPartner, name: &str) -> anyhow::Result<String> {
    Ok(String::from_utf8(
        acme.server.read(name).with_context(|| format!("{name} of {:?}", acme.server.names_in("/")))?,
    )?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn set_01_a_set_is_built_from_one_snapshot_and_one_bad_row_sends_nothing() -> anyhow::Result<()> {
    const MEMBERS: &str = r#"
[[member]]
name = "start-{key}"
list = {}
[[member]]
name = "count-{key}.csv"
query = "count"
[[member]]
name = "items-{key}-{part:2}.txt"
query = "items"
builder = { builtin = "template" }
options = { format = "text", encoding = "us-ascii" }
files = { template = "items.j2" }
split = { rows = 2 }
[[member]]
name = "list-{key}.txt"
list = { header = "{key}", line = "{name};{part};{rows:3};{bytes};{sha256}", footer = "{files};{rows}", line_ending = "crlf" }
"#;
    let acme = SftpPartner::new(&[KEEPS, TRIGGER]).await?;
    acme.edit(MANIFEST, "[options]", "[options]\ndone_content = 'text'\ndone_text = '{final.name};{rows}'");
    acme.ok("psql $DB -c \"CREATE TABLE public.items AS SELECT id, 'n' || id AS name FROM generate_series(1, 3) id\"");
    let count = "SELECT count(*) FROM public.items WHERE (SELECT pg_advisory_xact_lock_shared(7)::text) = ''";
    make_set(&acme, MEMBERS, &[("count", count), ("items", "SELECT * FROM public.items ORDER BY id")])?;
    let template = "{{ part }}:{{ rows | length }}{% for row in rows %} {{ row.name }}{% endfor %}";
    std::fs::write(acme.path("partners/acme/items.j2"), template)?;
    let _host = acme.host().await?;
    acme.run("waybill partner show acme --full")
        .says(0, &["items-{key}-{part:2}.txt: the query items", "an empty trigger"]);
    acme.run("waybill job create --destination acme --key up --file waybill.toml").says(4, &["FilesRefused", "sets"]);

    // The first query waits for the lock. A row is added meanwhile, and the end of the session lets the build go on.
    let change = "SET statement_timeout = '100s'; SELECT pg_advisory_lock(7);
\\! waybill job create --destination acme --key a
DO $$ BEGIN WHILE NOT EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory' AND NOT granted AND objid = 7
    AND database = (SELECT oid FROM pg_database WHERE datname = current_database())) LOOP PERFORM pg_sleep(0.05); END LOOP; END $$;
INSERT INTO public.items VALUES (4, 'Jürg');";
    std::fs::write(acme.path("change.sql"), change)?;
    acme.ok("psql $DB -v ON_ERROR_STOP=1 -f change.sql");
    acme.becomes("a", "Completed").await?;
    let mut list = "a\r\n".to_owned();
    for (name, part, rows, content) in [
        ("count-a.csv", 1, 1, "count\r\n3\r\n"),
        ("items-a-01.txt", 1, 2, "1:2 n1 n2"),
        ("items-a-02.txt", 2, 1, "2:1 n3"),
    ] {
        let sent = text(&acme, name)?;
        assert_eq!(sent.trim_end(), content.trim_end());
        assert_eq!(text(&acme, &format!("{name}.done"))?, format!("{name};{rows}"));
        list += &format!("{name};{part};00{rows};{};{}\r\n", sent.len(), Sha256(sha2::Sha256::digest(&sent).into()));
    }
    assert_eq!((text(&acme, "list-a.txt")?, text(&acme, "start-a")?), (list + "3;4\r\n", String::new()));

    let before = acme.server.names_in("/");
    let job = acme.create("b");
    acme.becomes(&job, "Failed/BuildFailed").await?;
    acme.explain(&job).says(0, &["items-{key}-{part:2}.txt: part 2", "at row 3"]);
    assert_eq!(acme.server.names_in("/"), before);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_files_of_a_set_are_in_folders_of_different_depth() -> anyhow::Result<()> {
    const MEMBERS: &str = r#"
[[member]]
name = "data/input/people/{key}-{part}.csv"
query = "rows"
split = { rows = 1 }
[[member]]
name = "data/manifest/{key}.txt"
list = { line = "{rows}" }
"#;
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.edit(MANIFEST, "[options]", "[options]\nmake_directories = 'yes'");
    make_set(&acme, MEMBERS, &[])?;
    let _host = acme.host().await?;
    acme.becomes(&acme.create("a"), "Completed").await?;
    assert_eq!(text(&acme, "data/input/people/a-2.csv")?, "id,name\r\n2,Jürg\r\n");
    assert_eq!(text(&acme, "data/manifest/a.txt")?, "1\n1\n");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn parts_stay_within_their_bytes_and_a_set_within_its_limits() -> anyhow::Result<()> {
    const MEMBERS: &str = r#"
[[member]]
name = "{key}-{part}.csv.gz"
query = "many"
options = { compress = "gzip", header = "no" }
split = { bytes = 100000 }
[[member]]
name = "row-{key}-{part}.csv"
query = "few"
split = { rows = 1 }
[[member]]
name = "LIST-{scope.few}-{date+1wd:%Y}.md5"
list = { line = "{md5}  {name}" }
"#;
    let acme = SftpPartner::new(&[KEEPS]).await?;
    let many = "SELECT n, (SELECT string_agg(md5(n || '-' || k), '') FROM generate_series(1, :width::int) k) FROM generate_series(1, :many::int) n";
    make_set(&acme, MEMBERS, &[("many", many), ("few", "SELECT n FROM generate_series(1, :few::int) n")])?;
    acme.edit(DESTINATIONS, "scope = []", "");
    acme.edit(MANIFEST, "[options]", "[limits]\noutput_mib = 1\n[options]");
    let _host = acme.host().await?;
    acme.run("waybill job create --destination acme --key a --scope many=1 --scope width=1")
        .says(4, &["ParameterMissing", "few"]);
    let scope =
        |many: u32, width: u32, few: u32| format!("--scope many={many} --scope width={width} --scope few={few}");
    acme.ok(&format!("waybill job create --destination acme --key a {}", scope(12_000, 1, 0)));
    acme.becomes("a", "Completed").await?;
    let parts: Vec<Vec<u8>> = (1..9).map_while(|part| acme.server.read(&format!("a-{part}.csv.gz"))).collect();
    let sizes: Vec<usize> = parts.iter().map(Vec::len).collect();
    assert!(matches!(sizes[..], [90_000..=100_000, 90_000..=100_000, 1..=100_000]), "{sizes:?}");
    std::fs::write(acme.path("all.gz"), parts.concat())?;
    let all = acme.ok("/usr/bin/gzip -dc all.gz").stdout;
    assert!(all.lines().map(|line| line.split(',').next()?.parse().ok()).eq((1..=12_000).map(Some)));
    assert_eq!(text(&acme, "row-a-1.csv")?, "n\r\n", "an empty result gives one part");

    let preview = |scope: &str| acme.run(&format!("waybill partner preview acme --key p {scope}"));
    preview(&(scope(2, 1, 2) + " --output set")).says(0, &["p-1.csv.gz: 2 rows", "row-p-2.csv: 1 row", "4 files"]);
    assert_eq!(acme.read("set/row-p-2.csv")?, "n\r\n2\r\n");
    let md5 = acme.ok(r#"psql $DB -Atc "SELECT md5(E'n\r\n2\r\n')""#).stdout;
    acme.run("cat set/LIST-2-20??.md5").says(0, &[&format!("{}  row-p-2.csv\n", md5.trim())]);
    preview(&scope(1, 1, 199)).says(4, &["row-{key}-{part}.csv", "200 files"]);
    preview(&scope(2, 7000, 1)).says(4, &["only that row", "`split` allows 100000"]);
    preview(&scope(40_000, 1, 1)).says(4, &["together exceed 1048576 bytes", "output_mib"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn members_are_sent_in_one_archive_and_the_same_rows_in_another_order_count_as_the_same_content()
-> anyhow::Result<()> {
    const MEMBERS: &str = r#"
[[member]]
name = "data/{key}.csv"
query = "shuffled"
[[member]]
name = "data/list.csv"
list = { line = "{name},{rows}" }
"#;
    let acme = SftpPartner::new(&[KEEPS, TRIGGER]).await?;
    make_set(&acme, MEMBERS, &[("shuffled", "SELECT n FROM generate_series(1, 50) n ORDER BY random()")])?;
    acme.edit(
        MANIFEST,
        "name = \"{key}.csv\"",
        "name = '{key}.zip'\ncompress = 'zip'\ndone_content = 'text'\ndone_text = '{rows}'",
    );
    acme.rule("acme", "same_content = 'wait'");
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    assert_eq!(acme.server.names_in("/"), ["a.zip", "a.zip.done"]);
    assert_eq!(text(&acme, "a.zip.done")?, "50");
    std::fs::write(acme.path("a.zip"), acme.server.read("a.zip").context("the archive")?)?;
    let read = "import sys, zipfile; z = zipfile.ZipFile(sys.argv[1]); print(z.namelist(), z.read('data/list.csv'))";
    acme.run(&format!("/usr/bin/python3 -c \"{read}\" a.zip"))
        .says(0, &[r"['data/a.csv', 'data/list.csv'] b'data/a.csv,50\n'"]);
    acme.run("waybill partner preview acme --key p").says(0, &["data/p.csv: 50 rows", "archive p.zip"]);
    acme.run("waybill partner preview acme --key LIST").says(4, &["BuildFailed", "data/list.csv", "data/{key}.csv"]);
    acme.tells(&acme.create("b"), "same content as the delivery a").await?;
    Ok(())
}

#[tokio::test]
async fn members_that_cannot_work_are_refused_when_the_bundle_is_read() -> anyhow::Result<()> {
    const DATA: &str = "[[member]]\nname = 'a-{key}.csv'\nquery = 'rows'\n";
    let database = Database::fresh().await?;
    let acme = Installation::on(&database)?;
    acme.ok(&format!("mkdir out; waybill partner add acme --to out {ROWS} --file-name '{{key}}.csv' --no-check"));
    make_set(&acme, DATA, &[])?;
    let sound = acme.read(MANIFEST)?.replace("name = \"{key}.csv\"", "");
    let inspect = |more: &str| -> anyhow::Result<_> {
        std::fs::write(acme.path(MANIFEST), format!("{sound}{more}\n"))?;
        Ok(acme.run("waybill plugin inspect partners/acme"))
    };
    let second = |keys: &str| format!("[[member]]\n{}", keys.replace("; ", "\n"));
    inspect("")?.says(0, &["a-{key}.csv: the query rows, built by builtin:csv"]);
    let answer = "[contract.acknowledgment]\nperiod_seconds = 60\naccept_name";
    for (more, said) in [
        (second("name = 'A-{key}.csv'; query = 'rows'"), "\"a-{key}.csv\" and \"A-{key}.csv\""),
        (second("name = 'b-{key}.csv'; query = 'other'"), "add [destination.queries.other]"),
        (second("name = 'b-{key}.csv'"), "add `query`"),
        (second("name = 'b.csv'; query = 'rows'"), "contract.names_reused"),
        (second("name = 'b-{serial:4}.csv'; query = 'rows'"), "`serial = { first = 1 }`"),
        (second("name = 'b-{key}.pgp'; query = 'rows'"), "\"recipients\" is missing"),
        (second("name = 'b-{key}'; list = { line = '{size}' }"), "placeholder {size}"),
        (second("name = 'b-{key}'; list = {}; [[member]]; name = 'c-{key}'; query = 'rows'"), "move this [[member]]"),
        (second("name = 'b-{key}'; list = {}; options = { delimiter = 'x' }"), "uses the setting \"delimiter\""),
        ("split = { rows = 5 }".to_owned(), "add {part} to it"),
        ("split = { rows = 0 }".to_owned(), "`rows`, `bytes` or both"),
        ("options = { delimiter = ';;' }".to_owned(), "for the member \"a-{key}.csv\""),
        ("options = { done_file = 'x' }".to_owned(), "belongs to the destination plugin"),
        ("builder = { builtin = 'template' }".to_owned(), "is missing"),
        ("builder = { file = 'own.wasm' }".to_owned(), "own.wasm cannot be read"),
        ("[[contract.auxiliary]]\nname = '{key}.done'".to_owned(), "`list = {}`"),
        (format!("{answer} = '{{key}}.ok'"), "does not depend on the file's name"),
        (
            second("name = 'a-{key}.txt'; list = {}") + &format!("\n{answer} = '{{final.stem}}.ok'"),
            "a-KEY.csv and a-KEY.txt",
        ),
    ] {
        inspect(&more)?.says(4, &[said]);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn files_and_rows_are_counted_across_sets_and_a_template_lists_them() -> anyhow::Result<()> {
    const MEMBERS: &str = r#"
[[member]]
name = "{key}.{day_serial:A}"
query = "three"
builder = { builtin = "template" }
options = { format = "text", template = "{{ day_serial }}:{% for row in rows %} {{ rows_before + loop.index }}{% endfor %}" }
split = { rows = 2 }
[[member]]
name = "{key}-{day_serial:2}.json"
list = {}
builder = { builtin = "template" }
options = { format = "json", template = "[{% for one in rows %}[{{ one.name }},{{ one.rows }}]{% if not loop.last %},{% endif %}{% endfor %}]" }
"#;
    let acme = SftpPartner::new(&[KEEPS]).await?;
    make_set(&acme, MEMBERS, &[("three", "SELECT generate_series(1, 3) AS n")])?;
    acme.edit(DESTINATIONS, "scope = []", "serial = { first = 70 }");
    // The day must not end during the test.
    let hour = acme.ok("psql $DB -Atc \"SELECT extract(hour FROM now() AT TIME ZONE 'UTC')\"").stdout;
    let zone = if (6..18).contains(&hour.trim().parse::<u8>()?) { "UTC" } else { "Pacific/Fiji" };
    acme.edit(DESTINATIONS, "[[destination]]", &format!("[[destination]]\ntime_zone = '{zone}'"));
    let _host = acme.host().await?;
    for key in ["a", "b"] {
        acme.becomes(&acme.create(key), "Completed").await?;
    }
    for (name, content) in [
        ("a.A", "1: 1 2"),
        ("a.B", "2: 3"),
        ("b.C", "3: 4 5"),
        ("b.D", "4: 6"),
        ("b-03.json", r#"[["b.C",2],["b.D",1]]"#),
    ] {
        assert_eq!(text(&acme, name)?.trim_end(), content);
    }
    Ok(())
}
