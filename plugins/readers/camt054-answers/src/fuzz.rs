//! The reader on a damaged sample.

use waybill_fuzz::{damaged, fuzz};

use crate::tests::{SAMPLE, read};

#[test]
fn a_damaged_answer_fails_or_has_words_in_the_file() {
    fuzz(&damaged(SAMPLE, "<|>|</|/>|&|&amp;|<![CDATA[|]]>|<!--|-->|ü| "), |file| {
        let found = read(file, &[]);
        assert!(!found.contains("outside the file"), "{found}");
        Ok(())
    })
    .unwrap();
}
