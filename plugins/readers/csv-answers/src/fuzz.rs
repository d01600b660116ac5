//! The reader on a damaged sample.

use waybill_fuzz::{damaged, fuzz};
use waybill_guest::testing::read_answer;

#[test]
fn a_damaged_answer_fails_or_has_words_in_the_file_and_no_new_acceptance() {
    const SAMPLE: &str = include_str!("../samples/results.csv");
    let acceptances = |file: &[u8]| {
        read_answer::<crate::CsvAnswers>(file, &[("row_columns", "2"), ("result_column", "3"), ("reason_columns", "4")])
            .map(|found| found.iter().flatten().filter(|line| line.contains(" accepted")).count())
    };
    let whole = acceptances(SAMPLE.as_bytes()).unwrap();
    fuzz(&damaged(SAMPLE, "\"|\"\"|;|,|\r|\n|\x1a|ü| "), |file| {
        match acceptances(&file) {
            Ok(found) => assert!(found <= whole),
            Err(failure) => assert!(!failure.reason().contains("outside the file"), "{}", failure.reason()),
        }
        Ok(())
    })
    .unwrap();
}
