//! The reader on a damaged sample.

use waybill_fuzz::{damaged, fuzz};

use crate::tests::{SAMPLE, SETTINGS, read};

#[test]
fn a_damaged_answer_fails_or_has_words_in_the_file_and_no_new_acceptance() {
    let whole = read(SAMPLE, SETTINGS).matches(" accepted").count();
    fuzz(&damaged(SAMPLE, "<|>|</|/>|&|&amp;|<![CDATA[|]]>|<!--|-->| a='b'|=|:|ü| "), |file| {
        let found = read(file, SETTINGS);
        assert!(found.matches(" accepted").count() <= whole && !found.contains("outside the file"), "{found}");
        Ok(())
    })
    .unwrap();
}
