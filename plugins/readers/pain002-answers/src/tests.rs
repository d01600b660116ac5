use waybill_guest::testing::read_answer;

use super::Pain002;

const PARTLY_ACCEPTED: &str = include_str!("../samples/partly-accepted.xml");

/// The findings between bars, `other`, or the failure's text.
fn read(file: &str, settings: &[(&str, &str)]) -> String {
    match read_answer::<Pain002>(file, settings) {
        Ok(found) => found.map_or("other".to_owned(), |lines| {
            lines.into_iter().filter(|line| !line.contains(" counts ")).collect::<Vec<_>>().join(" | ")
        }),
        Err(failure) => format!("fails: {}", failure.reason()),
    }
}

fn element(name: &str, content: &str) -> String {
    if content.is_empty() { String::new() } else { format!("<{name}>{content}</{name}>") }
}

/// A report on the file `M`. Each block has an id, a status and two payments, of which it lists those given as `ID=STATUS`.
fn report(status: &str, blocks: &[(&str, &str, &str)]) -> String {
    let payment = |payment: &str| {
        let (id, status) = payment.split_once('=').unwrap();
        element("TxInfAndSts", &(element("OrgnlEndToEndId", id) + &element("TxSts", status)))
    };
    let block = |(id, status, payments): &(&str, &str, &str)| {
        let head = [element("OrgnlPmtInfId", id), element("OrgnlNbOfTxs", "2"), element("PmtInfSts", status)];
        element(
            "OrgnlPmtInfAndSts",
            &head.into_iter().chain(payments.split_whitespace().map(payment)).collect::<String>(),
        )
    };
    let file = element("OrgnlGrpInfAndSts", &(element("OrgnlMsgId", "M") + &element("GrpSts", status)));
    element("Document", &element("CstmrPmtStsRpt", &(file + &blocks.iter().map(block).collect::<String>())))
}

#[test]
fn the_samples_are_read_with_any_prefix_and_envelope() {
    let expected =
        "ALDER-000017 row R-1002: RJCT refused (AC04; The account is closed) | ALDER-000017 file: PART partly accepted";
    assert_eq!(read(PARTLY_ACCEPTED, &[]), expected);
    let (_, body) = PARTLY_ACCEPTED.split_once('\n').unwrap();
    let prefixed = body.replace('<', "<p:").replace("<p:/", "</p:").replace("xmlns", "xmlns:p").replace('\n', "\r\n");
    assert_eq!(read(&format!("<Box><AppHdr/>{prefixed}{body}</Box>"), &[]), format!("{expected} | {expected}"));
    let by_instruction = PARTLY_ACCEPTED.replace("EndToEndId", "InstrId");
    assert_eq!(read(&by_instruction, &[("row_id", "instruction")]), expected);
    assert!(read(&by_instruction, &[]).contains("no OrgnlEndToEndId: check the setting \"row_id\""));
    assert_eq!(read(include_str!("../samples/received.xml"), &[]), "ALDER-000017 file: ACTC received");
    assert_eq!(
        read(include_str!("../samples/refused.xml"), &[]),
        "ALDER-000017 file: RJCT refused (LIMIT; Amount > daily limit)"
    );
}

#[test]
fn a_blocks_status_is_the_files_only_if_it_is_the_one_block() {
    let one = &[("one_block", "yes")][..];
    for (status, blocks, settings, expected) in [
        ("", &[("B", "RJCT", "")][..], &[][..], "M group B: RJCT refused"),
        ("", &[("B", "RJCT", "")], one, "M file: RJCT refused"),
        ("", &[("M", "PART", "1=RJCT")], &[], "M row 1: RJCT refused | M file: PART partly accepted"),
        ("", &[("M", "ACCP", ""), ("M", "ACCP", "")], &[], "M file: ACCP accepted"),
        ("", &[("M", "RJCT", ""), ("B", "ACCP", "")], one, "M group M: RJCT refused | M group B: ACCP accepted"),
        ("", &[("M", "RJCT", ""), ("M", "ACCP", "")], one, "M group M: RJCT refused | M group M: ACCP accepted"),
        ("ACTC", &[("M", "RJCT", "")], one, "M file: RJCT refused"),
        ("ACCP", &[("B", "RJCT", "")], one, "M file: RJCT refused"),
        ("ACTC", &[("B", "ACCP", "")], one, "M file: ACCP accepted"),
        ("RJCT", &[("B", "ACCP", "")], one, "M group B: ACCP accepted | M file: RJCT refused"),
        ("PART", &[("B", "RJCT", "")], one, "M group B: RJCT refused | M file: PART partly accepted"),
        (
            "ACCP",
            &[("B", "RJCT", "1=")],
            one,
            "M row 1: RJCT refused | M group B: RJCT refused | M file: ACCP accepted",
        ),
        ("", &[("B", "PART", "1=RJCT")], &[], "M row 1: RJCT refused"),
        ("PART", &[("B", "PART", "")], &[], "M file: PART partly accepted"),
        ("", &[("B", "RJCT", "1= 2=")], &[], "M row 1: RJCT refused | M row 2: RJCT refused"),
        ("", &[("B", "RJCT", "1= NOTPROVIDED=")], &[], "M row 1: RJCT refused | M group B: RJCT refused"),
        ("ACSC", &[("B", "", "1=")], &[], "M row 1: ACSC accepted | M file: ACSC accepted"),
    ] {
        assert_eq!(read(&report(status, blocks), settings), expected, "{status} {blocks:?}");
    }
    assert!(read(&report("ACCP", &[("B", "PART", "1=")]), &[]).contains("a payment is listed without a status"));
    assert!(read(&report("ACTC", &[("B", "PART", "")]), &[]).contains("none of its payments is listed"));
    assert!(read(&report("", &[("B", "", "")]), &[]).contains("gives no status"));
}

#[test]
fn references_cdata_and_comments_are_read_as_xml_means_them() {
    for (id, reason, expected) in [
        ("A&amp;B", "x &lt;&gt; y", "row A&B: RJCT refused (AC04; x <> y)"),
        (" <![CDATA[A&amp;B]]>\n", "<![CDATA[<x>]]>", "row A&amp;B: RJCT refused (AC04; <x>)"),
        (
            "<!-- <TxSts>ACCP</TxSts> -->A&amp;B",
            "x<!-- -->y<![CDATA[z&z]]>",
            "row A&B: RJCT refused (AC04; x; y; z; z)",
        ),
        ("A<!-- -->B", "", "in the middle of an id"),
    ] {
        let found = read(&PARTLY_ACCEPTED.replace("R-1002", id).replace("The account is closed", reason), &[]);
        assert!(found.contains(expected), "{found}");
    }
}

#[test]
fn only_a_whole_message_of_another_kind_is_other() {
    let statement = "<Document xmlns='urn:iso:std:iso:20022:tech:xsd:camt.053.001.08'><BkToCstmrStmt/></Document>";
    assert_eq!(read(statement, &[]), "other");
    assert!(read(&statement.replace("BkToCstmrStmt", "RtrInf"), &[]).contains("the bank returns a payment"));
    for whole in [PARTLY_ACCEPTED.trim_end(), statement] {
        for end in 0..whole.len() {
            assert!(read(&whole[..end], &[]).starts_with("fails"), "{end}");
        }
    }
    let earlier = PARTLY_ACCEPTED.replace("CstmrPmtStsRpt", "pain.002.001.02");
    let mismatched = PARTLY_ACCEPTED.replace("</TxSts>", "</Secret>");
    for wrong in ["<html/>", "id,status", "<!DOCTYPE Document><Document/>", &earlier, &mismatched] {
        let found = read(wrong, &[]);
        assert!(found.starts_with("fails") && !found.contains("Secret"), "{found}");
    }
}

#[test]
fn words_keep_their_places_in_a_long_report() {
    let payments: Vec<String> = (0..9000).map(|row| format!("R&amp;{row}=RJCT")).collect();
    let expected: Vec<String> = (0..9000).map(|row| format!("M row R&{row}: RJCT refused")).collect();
    assert_eq!(read(&report("", &[("B", "PART", &payments.join(" "))]), &[]), expected.join(" | "));
}

#[test]
fn each_payment_is_in_one_count() {
    let per_status = element("NbOfTxsPerSts", &(element("DtldNbOfTxs", "3") + &element("DtldSts", "PDNG")));
    for (status, of_file, blocks, expected) in [
        ("ACTC", "", &[("A", "RJCT", ""), ("B", "ACCP", ""), ("A", "RJCT", "")][..], "2 RJCT, 2 ACCP"),
        ("PART", "", &[("A", "ACCP", ""), ("B", "PART", "1=RJCT")], ""),
        ("PART", "<OrgnlNbOfTxs>4</OrgnlNbOfTxs>", &[("A", "ACCP", ""), ("B", "RJCT", "")], "4, 2 ACCP, 2 RJCT"),
        ("PART", &per_status, &[("A", "PDNG", "")], "3 PDNG"),
        ("ACCP", "", &[("M", "ACCP", "1=ACCP 2=ACCP")], "2"),
        ("ACCP", "", &[("M", "ACCP", "1=ACCP"), ("B", "ACCP", "3=ACCP")], ""),
    ] {
        let file = report(status, blocks).replace("</GrpSts>", &format!("</GrpSts>{of_file}"));
        let found = read_answer::<Pain002>(file, &[]).unwrap().unwrap();
        assert_eq!(
            found.iter().filter_map(|line| line.strip_prefix("M counts ")).collect::<Vec<_>>().join(", "),
            expected
        );
    }
}

#[test]
fn a_change_or_a_doubted_payee_is_a_notice() {
    assert_eq!(
        read(&report("", &[("B", "", "1=ACWC 2=RVNM 3=RCVC")]), &[]),
        "M row 1: ACWC accepted with a notice | M row 2: RVNM received with a notice | M row 3: RCVC received"
    );
}

#[test]
fn only_a_refusal_may_lack_the_id_of_our_file() {
    let without_id = |status| read(&report(status, &[]).replace("<OrgnlMsgId>M</OrgnlMsgId>", ""), &[]);
    assert_eq!(without_id("RJCT"), "file: RJCT refused");
    assert!(without_id("ACCP").contains("does not name our file"));
}
