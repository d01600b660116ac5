use waybill_guest::testing::read_answer;

pub const SAMPLE: &str = include_str!("../../../bundles/sepa/tests/answers/return.xml");

/// The findings between bars, or the failure's text.
pub fn read(file: impl AsRef<[u8]>, settings: &[(&str, &str)]) -> String {
    match read_answer::<crate::Camt054Answers>(file, settings) {
        Ok(found) => found.unwrap().join(" | "),
        Err(failure) => format!("fails: {}", failure.reason()),
    }
}

const ID: &str = "<Refs><EndToEndId>7</EndToEndId></Refs>";

fn code(family: &str, sub_family: &str) -> String {
    format!("<BkTxCd><Domn><Fmly><Cd>{family}</Cd><SubFmlyCd>{sub_family}</SubFmlyCd></Fmly></Domn></BkTxCd>")
}

/// A notification with one entry of 20. `codes` has its direction, family and sub-family.
fn entry(codes: &str, details: &str) -> String {
    let codes: Vec<_> = codes.split('/').collect();
    format!(
        "<Document><BkToCstmrDbtCdtNtfctn><Ntfctn><Ntry><Amt Ccy='EUR'>20</Amt><CdtDbtInd>{}</CdtDbtInd>{}\
         <NtryDtls>{details}</NtryDtls></Ntry></Ntfctn></BkToCstmrDbtCdtNtfctn></Document>",
        codes[0],
        code(codes[1], codes[2])
    )
}

#[test]
fn direction_and_family_decide_whose_return_it_can_be() {
    for (codes, more, of_credits, of_debits) in [
        ("CRDT/ICDT/RRTN", "", "returned", "other"),
        ("CRDT//", "<RtrInf/>", "returned", "other"),
        ("CRDT//", code("ICDT", "RRTN").as_str(), "returned", "other"),
        ("DBIT/IDDT/UPDD", "<RtrInf/>", "other", "returned"),
        ("CRDT/RDDT/UPDD", "<RtrInf/>", "other", "other"),
        ("DBIT/ICDT/RRTN", "", "doubtful", "other"),
        ("//", "<RtrInf/>", "doubtful", "doubtful"),
        ("CRDT/ICDT/ESCT", "<RvslInd>true</RvslInd>", "doubtful", "other"),
        ("CRDT/ICDT/ESCT", "<RvslInd>true</RvslInd><RtrInf/>", "returned", "other"),
        ("DBIT/ICDT/ESCT", "", "", ""),
        ("CRDT/IDDT/ESDD", "", "", ""),
        ("CRDT/RCDT/ESCT", "", "other", ""),
        ("CRDT//", "", "possible", ""),
    ] {
        let file = entry(codes, &format!("<TxDtls>{ID}{more}</TxDtls>"));
        for (payments, expected) in [("credits", of_credits), ("debits", of_debits)] {
            assert_eq!(read(&file, &[("payments", payments)]).split(' ').next(), Some(expected), "{codes} {payments}");
        }
    }
    assert!(read(SAMPLE.replace("BOOK", "PDNG"), &[]).starts_with("doubtful"));
    assert!(read(SAMPLE, &[("account", "de89 3704 0044 0532 0130 00")]).starts_with("returned"));
    assert!(read(SAMPLE, &[("account", "DE02120300000000202051")]).starts_with("possible"));
}

#[test]
fn each_returned_transaction_is_reported_with_its_own_amounts_or_as_unclear() {
    let original = "<AmtDtls><InstdAmt><Amt>25</Amt></InstdAmt></AmtDtls>";
    for (details, expected) in [
        (format!("<TxDtls>{ID}{original}</TxDtls>"), "returned [20 of 25] row 7: RRTN refused"),
        (String::new(), "unclear (20; EUR; RRTN)"),
        (
            format!("<TxDtls><Amt>5</Amt></TxDtls><TxDtls>{ID}</TxDtls>"),
            "unclear (5; RRTN) | returned [] row 7: RRTN refused",
        ),
        (
            format!("<Btch><NbOfTxs>2</NbOfTxs></Btch><TxDtls>{ID}<Amt>5</Amt></TxDtls>"),
            "returned [5] row 7: RRTN refused | unclear (20; EUR; RRTN)",
        ),
    ] {
        assert_eq!(read(entry("CRDT/ICDT/RRTN", &details), &[]), expected);
    }
}

#[test]
fn only_a_whole_notification_is_read() {
    assert_eq!(read(SAMPLE, &[]), "returned [1200.10] row R-1001: AC06 refused (The account is blocked)");
    for end in 0..SAMPLE.trim_end().len() {
        assert!(read(&SAMPLE[..end], &[]).contains("cut off"), "{end}");
    }
    assert!(read("<Document><PmtRtr/></Document>", &[]).contains("not a camt.054"));
}
