use waybill_guest::testing::read_answer;

use super::X12;

const TA1: &str = include_str!("../samples/received.ta1");
const PARTLY_ACCEPTED: &str = include_str!("../samples/partly-accepted.997");
const REFUSED: &str = include_str!("../samples/refused.999");

/// The findings between bars, `other`, or the failure's text.
fn read(file: &str, settings: &[(&str, &str)]) -> String {
    match read_answer::<X12>(file, settings) {
        Ok(found) => found.map_or("other".to_owned(), |lines| lines.join(" | ")),
        Err(failure) => format!("fails: {}", failure.reason()),
    }
}

#[test]
fn the_samples_are_read() {
    assert_eq!(read(TA1, &[]), "17 file: TA1 received");
    assert_eq!(read(&TA1.replace("A*000", "R*025"), &[]), "17 file: R refused (TA1*000000017*260402*0915*R*025)");
    assert_eq!(
        read(PARTLY_ACCEPTED, &[]),
        "HC*17 group 0001: A accepted | HC*17 group 0002: R refused (AK5*R*5; AK3*NM1*8**8; AK4*9*67*7*X1) | \
         HC*17 file: P partly accepted (AK9*P*2*2*1)"
    );
    assert_eq!(
        read(REFUSED, &[("sets", "rows")]),
        "HC*18 row 0001: R refused (IK5*R*5; IK3*CLM*22*2300*8; IK4*2*782*1) | HC*18 file: R refused (AK9*R*1*1*0)"
    );
}

#[test]
fn each_interchange_has_its_own_separators_and_line_breaks() {
    let expected = read(REFUSED, &[]);
    for file in [
        REFUSED.replace('\n', ""),
        REFUSED.replace('\n', "\r\n") + "\x1a",
        REFUSED.replace('~', ""),
        REFUSED.replace('~', "\r"),
        REFUSED.replace('~', "…"),
        REFUSED.replace("HARBOR", "HAR\r\nBOR").replace("AK1", "A\nK1"),
    ] {
        assert_eq!(read(&file, &[]), expected, "{file:?}");
    }
    assert_eq!(read(&REFUSED.replace('*', "§"), &[]).replace('§', "*"), expected);
    let several = format!("{}{REFUSED}", TA1.replace('*', "\x1d").replace('~', "\x1c"));
    assert_eq!(read(&several, &[]), format!("17 file: TA1 received | {expected}"));
    assert_eq!(read(&REFUSED.repeat(1500), &[]), vec![expected; 1500].join(" | "));
}

#[test]
fn another_transaction_set_is_other_unless_an_acknowledgment_comes_with_it() {
    let other = REFUSED.replace("ST*999", "ST*835");
    assert_eq!(read(&other, &[]), "other");
    assert_eq!(read(&(other + TA1), &[]), "17 file: TA1 received");
}

#[test]
fn what_is_cut_off_or_contradicts_itself_fails() {
    for end in 0..PARTLY_ACCEPTED.find("IEA").unwrap() + 3 {
        assert!(read(&PARTLY_ACCEPTED[..end], &[]).starts_with("fails"), "{end}");
    }
    for id in ["GS", "ST", "AK1", "AK2", "AK5", "AK9", "SE", "GE", "IEA"] {
        let without: String = PARTLY_ACCEPTED.lines().filter(|line| !line.starts_with(id)).collect();
        assert!(read(&(without + TA1), &[]).starts_with("fails"), "{id}");
    }
    let contradicted = PARTLY_ACCEPTED.replace("AK5*R", "AK5*E").replace("AK9*P", "AK9*A");
    assert!(read(&contradicted, &[]).contains("counts fewer accepted sets"));
}

#[test]
fn a_rejection_in_another_transaction_set_needs_a_person() {
    for (segment, expected) in [
        ("OTI*TR*TN*7", "rejects"),
        ("OTI*TA*TN*7", "other"),
        ("STC*A7:21*20260402*U", "rejects"),
        ("STC*A1:19*20260402*WQ", "other"),
    ] {
        assert!(
            read(&REFUSED.replace("ST*999", "ST*824").replace("IK5*R*5", segment), &[]).contains(expected),
            "{segment}"
        );
    }
}

#[test]
fn the_count_of_accepted_sets_is_read() {
    assert!(read(&REFUSED.replace("AK9*R", "AK9*P"), &[]).ends_with("18 file: R refused (AK9*P*1*1*0)"));
    assert!(read(PARTLY_ACCEPTED, &[("sets", "rows")]).ends_with("17 counts 1 P"));
}

#[test]
fn lines_may_be_wrapped_at_any_width() {
    let file = [PARTLY_ACCEPTED, TA1].concat();
    let one_line = file.replace('\n', "").replace("~GS", "~ISB*1~ISE*260402*0915~GS");
    for width in 1..=132 {
        let wrapped = one_line.as_bytes().chunks(width).collect::<Vec<_>>().join(&b"\r\n"[..]);
        assert_eq!(read(&String::from_utf8(wrapped).unwrap(), &[]), read(&file, &[]), "{width}");
    }
}

#[test]
fn an_824_judges_groups_sets_and_items() {
    let envelope = REFUSED.split("ST*999").next().unwrap();
    for (advice, loops, expected) in [
        ("rows", "OTI*TR*IV*R-7~TED*848*No order", "row R-7: TR refused (TED*848*No order)"),
        ("rows", "OTI*TE*IV*R-7*****018*0001", "18 row R-7: TE accepted with a notice"),
        ("rows", "OTI*TR*TN*NA*****18*0001", "18 group 0001: TR refused"),
        ("sets", "OTI*GR*TN*X*****18", "18 file: GR refused"),
        ("sets", "OTI*IA*IX*1*****18*0001~OTI*IR*IX*2*****18*0001", "18 group 0001: IR refused"),
        ("REF*EJ", "OTI*BP*BT*B~OTI*IR*IX*NA~REF*F8*1~REF*EJ*7", "row 7: IR refused"),
        ("REF*EJ", "OTI*TP*TN*S~OTI*IA*IX*NA~REF*EJ*7", "row 7: IA accepted | group S: TP partly accepted"),
        ("REF*XX", "OTI*IR*IX*NA~REF*EJ*7", "group NA: IR refused"),
        ("rows", "N1*41", "fails: segment 6: the 824 ends without a result, OTI"),
    ] {
        let file = format!("{envelope}ST*824*1~BGN*11*1~{loops}~SE*9*1~GE*1*1~IEA*1*1~");
        assert_eq!(read(&file, &[("advice", advice)]), expected);
    }
}
