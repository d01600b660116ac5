//! The reader on a damaged sample.

use waybill_fuzz::{damaged, fuzz};
use waybill_guest::testing::read_answer;

#[test]
fn a_damaged_answer_fails_or_has_words_in_the_file_and_no_new_acceptance() {
    const SAMPLE: &str = include_str!("../samples/partly-accepted.997");
    let acceptances = |file: &[u8]| {
        read_answer::<crate::X12>(file, &[("sets", "rows")])
            .map(|found| found.iter().flatten().filter(|line| line.contains(" accepted")).count())
    };
    let whole = acceptances(SAMPLE.as_bytes()).unwrap();
    fuzz(&damaged(SAMPLE, "*|~|\n|ISA|AK2*1~|AK9|SE|0|99999999999|ü| "), |file| {
        match acceptances(&file) {
            Ok(found) => assert!(found <= whole),
            Err(failure) => assert!(!failure.reason().contains("outside the file"), "{}", failure.reason()),
        }
        Ok(())
    })
    .unwrap();
}
