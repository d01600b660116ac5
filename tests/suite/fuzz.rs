//! Fuzz tests of our own parsers, on input that is assembled at random from tokens that mean something to them. Each result
//! is compared with an independent oracle, and a failure is shrunk. `make fuzz` runs the same tests for longer, with a new
//! seed.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use russh_sftp::protocol::Packet;
use waybill_fuzz::{fuzz, text};
use waybill_operations::jobs::search;
use waybill_remote::sftp::normalise;
use waybill_rules::job::contract::Contract;
use waybill_rules::job::names::{NamePattern, Parts, check_name};
use waybill_rules::job::verdict::acknowledgment::{AcknowledgmentBaseline, File, Reader};
use waybill_source::{Queries, Query, Value};
use waybill_tests::Database;

const PARTS: Parts<'static> = Parts { key: "ab", attempt: "b", final_name: "a/b.a" };

fn string(bytes: &[u8]) -> Vec<u8> {
    [&u32::try_from(bytes.len()).unwrap().to_be_bytes(), bytes].concat()
}

#[test]
fn del_12_the_sftp_library_can_parse_every_packet_that_the_normaliser_repairs() -> anyhow::Result<()> {
    let field = prop_oneof![
        4 => select(vec![0_u32, 0, 1, 2, 4, 9, 15, 0x8000_0000, 0x8000_0004, u32::MAX]).prop_map(|number| number.to_be_bytes().to_vec()),
        2 => vec(any::<u8>(), 0..6).prop_map(|bytes| string(&bytes)),
        1 => text("ff|%|a", 3).prop_map(|text| string(text.as_bytes())),
        1 => vec(any::<u8>(), 0..4),
    ];
    fuzz(&(select(vec![3_u8, 17, 101, 102, 103, 104, 104, 105, 200]), vec(field, 0..12)), |(kind, fields)| {
        let (body, packet) = (fields.concat(), |kind, body: &[u8]| [&[kind, 0, 0, 0, 7], body].concat());
        prop_assert!(normalise::request(&packet(kind, &body)).is_none_or(|mended| mended.len() < 5 + body.len()));
        if let Ok(Some(mended)) = normalise::reply(&packet(kind, &body)) {
            prop_assert!(mended.len() <= 3 * body.len() + 32 && mended.starts_with(&packet(kind, &[])));
            prop_assert!(Packet::try_from(&mut bytes::Bytes::from(mended)).is_ok());
        }
        Ok(())
    })
}

#[test]
fn a_name_pattern_matches_what_its_regular_expression_does() -> anyhow::Result<()> {
    fuzz(
        &(text("a|b|ü|/|.|*|*|*|{key}|{final}|{final.stem}|{|}", 7), vec(text("a|b|ab|ü|/|.", 3), 8)),
        |(text, fillers)| {
            let filled = text.replace("{key}", "ab").replace("{final}", "a/b.a").replace("{final.stem}", "a/b");
            let parsed = NamePattern::parse(&text);
            prop_assert_eq!(parsed.is_err(), filled.contains('{'));
            let Ok(pattern) = parsed else { return Ok(()) };
            let judge = regex::Regex::new(&format!("^{}$", regex::escape(&filled).replace(r"\*", "[^/]*")))?;
            let name: String = filled.split('*').zip(&fillers).flat_map(|(part, filler)| [part, filler]).collect();
            let expected = judge.is_match(&name) && (name.is_empty() || check_name(&name).is_ok());
            prop_assert_eq!(pattern.matches(&name, PARTS), expected, "{}", name);
            if let Ok(minted) = pattern.mint(PARTS) {
                prop_assert!(minted == filled && minted.split('/').all(|part| !["", ".", ".."].contains(&part)));
            }
            Ok(())
        },
    )
}

/// PostgreSQL is the oracle: a query that it runs with a literal must give the same result with a parameter in that place.
#[test]
fn a_query_has_parameters_where_postgresql_sees_no_string_name_or_comment() -> anyhow::Result<()> {
    let runtime = tokio::runtime::Runtime::new()?;
    let database = runtime.block_on(Database::empty("UTF8"))?;
    let judge = runtime.block_on(database.admin())?;
    let around = vec![
        ("'", "'"),
        ("E'", "'"),
        ("E'a'\n'", "'"),
        ("e'' --\n '\\'", "'"),
        ("$$", "$$"),
        ("$t$", "$t$"),
        ("$€$", "$€$"),
        ("name'", "'"),
        ("1 AS \"x", "\""),
        ("1 AS a", ""),
        ("1 AS a$$", ""),
        ("1 /*", "*/"),
        ("1 --", "\n"),
        ("1 --", "\r"),
    ];
    let item = (select(around), text(":x |;|'|''|\\|\\'|\"|$|$$|$t$|/*|*/|--|\n|e|€", 3));
    let place = select(vec!["@", "@::text", "(SELECT@)", "CASE WHEN true THEN@ END"]);
    fuzz(&(vec(item, 1..3), place, select(vec!["", ";", "; -- :x"])), |(items, place, end)| {
        let items: String =
            items.iter().flat_map(|((open, close), inside)| [open, inside.as_str(), close, ", "]).collect();
        let sql = format!("SELECT {items}{place} AS last{end}");
        let judged = runtime
            .block_on(sqlx::query(sqlx::AssertSqlSafe(sql.replace('@', "('it')"))).persistent(false).fetch_one(&judge));
        let sql = sql.replace('@', ":tenant");
        let (checked, others) = (waybill_source::check_query(&sql), waybill_source::parameters(&sql).count());
        if judged.is_ok_and(|row| sqlx::Row::try_get::<&str, _>(&row, "last").is_ok_and(|last| last == "it")) {
            prop_assert!(checked.is_ok() && others == 0, "{sql:?}: {checked:?}");
            // A connection for each would be slow.
            if sql.len().is_multiple_of(16) {
                let query = Query {
                    sql: format!("SELECT last FROM ({}) AS q", sql.trim_end_matches(end)),
                    database: waybill_source::Database::Url(database.url()),
                };
                let queries = Queries::new(uuid::Uuid::nil(), [(String::new(), query)].into());
                // Its runtime takes the connection with it.
                let rows =
                    tokio::runtime::Runtime::new()?.block_on(async { queries.open("", &[]).await?.next(1).await })?;
                prop_assert_eq!(rows, [[Value::Text(uuid::Uuid::nil().to_string())]]);
            }
        }
        Ok(())
    })
}

#[test]
fn an_acknowledgment_is_read_the_same_in_every_encoding() -> anyhow::Result<()> {
    let contract: Contract = toml::from_str(
        r"acknowledgment = { name = '{key}.ack', accept = '(?m)^OK (?P<key>[^ \r\n]+)', refuse = '(?m)^NO (?P<key>[^ \r\n]+)(?P<reason>.*)', period_seconds = 1 }",
    )?;
    let reader = Reader::new(&contract, &contract)?;
    let read = |bytes: &[u8]| {
        reader
            .read(File { name: "ab.ack", bytes, before: AcknowledgmentBaseline::Absent, written_by_us: false }, PARTS)
            .ok()
    };
    fuzz(&(text("\nOK |\r\nNO |OK |ab|ab|ab |c| |\n|\r|ü|\0|\u{1a}", 9), vec(any::<u8>(), 0..8)), |(text, noise)| {
        let has = |word| {
            text.split(['\r', '\n']).any(|line| {
                line.split(' ').take(2).map(|part| part.trim_matches(char::is_control)).eq([word, "ab"])
                    && line.starts_with(&format!("{word} "))
            })
        };
        let said = read(text.as_bytes());
        let says = said.as_ref().map(|said| said.says.as_str());
        // What cannot be read may count against a delivery, but never for it.
        prop_assert!(says != Some("accepted") || has("OK"));
        prop_assert!(!has("NO") || says == Some("refused"));
        if !text.contains(['\0', '\u{1a}']) {
            prop_assert_eq!(says, has("NO").then_some("refused").or(has("OK").then_some("accepted")));
        }
        let marked = format!("\u{feff}{text}");
        let [little, big] =
            [u16::to_le_bytes, u16::to_be_bytes].map(|order| marked.encode_utf16().flat_map(order).collect());
        for bytes in [marked.into_bytes(), little, big] {
            prop_assert_eq!(&read(&bytes), &said);
            let reason = read(&[bytes, noise.clone()].concat()).and_then(|said| said.reason);
            prop_assert!(!reason.unwrap_or_default().contains(char::is_control));
        }
        Ok(())
    })
}

#[test]
fn a_search_is_either_refused_or_valid_and_quotes_keep_text_as_it_is() -> anyhow::Result<()> {
    let zone = "Pacific/Kiritimati".to_owned().try_into().map_err(anyhow::Error::msg)?;
    let parse = |text: &str| search::parse(text, &[], &zone, time::macros::datetime!(2026-03-29 01:30 UTC));
    let qualifier = select(vec!["", "", "since:", "before:", "state:", "key:", "BY:", "partner:"]);
    let value = text(
        "9999-12-31|9999-12-31T23:59:59|0001-01-01T00:00:00|-23:59|+23:59|Z|18446744073709551615|9000|y|s|mon|failed|,|:|\"|„|İ|0190a6c4|-",
        3,
    );
    fuzz(&vec((qualifier, value), 0..3), |terms| {
        let text: String = terms.iter().flat_map(|(qualifier, value)| [qualifier, value.as_str(), " "]).collect();
        if let Ok(search) = parse(&text) {
            // The driver turns each time into UTC.
            prop_assert!(
                [search.since, search.before].iter().flatten().all(|time| time.checked_to_utc().is_some()),
                "{text}"
            );
        }
        let plain = text.replace(['"', '„'], "");
        prop_assert_eq!(parse(&format!("\"{plain}\"")).map(|search| search.text.unwrap_or_default()), Ok(plain));
        Ok(())
    })
}
