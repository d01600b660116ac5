//! Chooses the reader plugin for an answer file when a destination has several readers.
//!
//! A host and `waybill plugin test` both use this module, so that they choose alike.

use super::AnswerPattern;

/// The indexes of the readers whose name pattern matches the file. If none matches, as may happen with a sample file,
/// all readers try it.
pub fn readers_to_try<'a>(
    names: impl Iterator<Item = &'a AnswerPattern>,
    fits: impl Fn(&AnswerPattern) -> bool,
) -> Vec<usize> {
    let fitting: Vec<bool> = names.map(fits).collect();
    let fits_none = !fitting.contains(&true);
    fitting.into_iter().enumerate().filter(|(_, fits)| *fits || fits_none).map(|(index, _)| index).collect()
}

/// The results of the readers that have tried a file so far.
#[derive(Debug)]
pub struct ReaderChoice {
    readers: usize,
    tries: usize,
    /// The first reader that recognized the file as an answer, but reported no findings.
    found_nothing: Option<usize>,
    /// Each reader that could not read it, and why.
    failures: Vec<(String, String)>,
}

impl ReaderChoice {
    pub const fn among(readers: usize) -> Self {
        Self { readers, tries: 0, found_nothing: None, failures: Vec::new() }
    }

    /// The index of the reader that tries next. After all have tried, a reader that recognized the file without
    /// findings gets it a second time.
    pub const fn next_reader(&self) -> Option<usize> {
        if self.tries < self.readers { Some(self.tries) } else { self.found_nothing }
    }

    /// Records whether a reader recognized the file as an answer, or why it failed. Returns true if the file belongs to
    /// this reader.
    ///
    /// A lenient reader must not hide another's failure. So the file belongs to a reader that has reported findings,
    /// even if that reader then fails. Once any reader has failed, an answer without findings is disregarded.
    pub fn takes(&mut self, reader: &str, is_answer: Result<bool, &str>, has_findings: bool) -> bool {
        self.tries += 1;
        if has_findings || self.tries > self.readers {
            return true;
        }
        if is_answer == Ok(true) && self.failures.is_empty() && self.found_nothing.is_none() {
            self.found_nothing = Some(self.tries - 1);
            return self.tries == self.readers;
        }
        self.failures.extend(is_answer.err().map(|why| (reader.to_owned(), why.to_owned())));
        false
    }

    /// Explains why a file that no reader has taken is unreadable. Returns `None` if no reader failed, which means that
    /// all of them took it for another kind of message.
    pub fn why_unreadable(&self) -> Option<String> {
        let (_, first) = self.failures.first()?;
        if self.failures.iter().filter(|(_, why)| why == first).count() == self.tries {
            return Some(first.clone());
        }
        let each = self.failures.iter().map(|(reader, why)| format!("With {reader}, {}.", why.trim_end_matches('.')));
        Some(each.collect::<Vec<_>>().join(" "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_that_finds_nothing_hides_neither_findings_nor_an_earlier_failure() {
        let (empty, finds, fails) = ((Ok(true), false), (Ok(true), true), (Err("cut"), false));
        for (readers, expected) in
            [([empty, finds], Some(1)), ([empty, fails], Some(0)), ([empty, empty], Some(0)), ([fails, empty], None)]
        {
            let (mut choice, mut taker) = (ReaderChoice::among(2), None);
            while let Some(next) = choice.next_reader().filter(|_| taker.is_none()) {
                taker = choice.takes("reader", readers[next].0, readers[next].1).then_some(next);
            }
            assert_eq!(taker, expected, "{readers:?}");
        }
    }
}
