//! The reader on a damaged sample.

use waybill_fuzz::{damaged, fuzz};

use crate::tests::{SAMPLE, SETTINGS, read};

#[test]
fn a_damaged_answer_fails_or_has_words_in_the_file_and_no_new_acceptance() {
    let whole = read(SAMPLE, SETTINGS).matches(" accepted").count();
    fuzz(&damaged(SAMPLE, "\n|\r|\x1a|T|9999999999|ü| "), |file| {
        let found = read(file, SETTINGS);
        assert!(found.matches(" accepted").count() <= whole && !found.contains("outside the file"), "{found}");
        Ok(())
    })
    .unwrap();
}
