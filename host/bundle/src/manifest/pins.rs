//! Updates the digests by which a manifest pins its components, after they were rebuilt.

use std::cmp::Reverse;

use waybill_rules::job::facts::Sha256;

use crate::document::{Document, DocumentError};
use crate::manifest;
use crate::part::Part;
use crate::world::World;

/// Replaces the pinned digests in a manifest's text and changes nothing else. Each component is given by its table's
/// name. One that is not pinned stays unpinned. The builder's digest also goes to each member that pins `builder.wasm`,
/// and the reader's to each `[[answers]]` that pins `answers.wasm`.
pub fn repinned(text: &str, components: &[(&str, Sha256)]) -> Result<String, DocumentError> {
    let document = Document::parse(manifest::FILE, text, true)?;
    let mut pins: Vec<_> =
        components.iter().filter_map(|(table, sha256)| Some((document.span(&[table, "sha256"])?, *sha256))).collect();
    for (_, sha256) in components.iter().filter(|(table, _)| *table == Part::Builder.name()) {
        let members = (0..usize::MAX).map(|index| index.to_string()).take_while(|at| document.has(&["member", at]));
        let with_that_file = members.filter(|at| {
            document.text_at(&["member", at, "builder", "file"]).is_none_or(|file| file == Part::Builder.component())
        });
        pins.extend(
            with_that_file.filter_map(|at| Some((document.span(&["member", &at, "builder", "sha256"])?, *sha256))),
        );
    }
    for (_, sha256) in components.iter().filter(|(table, _)| *table == World::Answers.name()) {
        let readers = (0..usize::MAX).map(|index| index.to_string()).take_while(|at| document.has(&["answers", at]));
        let with_that_file = readers.filter(|at| {
            document.text_at(&["answers", at, "file"]).is_none_or(|file| file == World::Answers.component())
        });
        pins.extend(with_that_file.filter_map(|at| Some((document.span(&["answers", &at, "sha256"])?, *sha256))));
    }
    // Replacing from the end keeps the earlier spans valid.
    pins.sort_by_key(|(span, _)| Reverse(span.start));
    pins.dedup();
    let mut text = text.to_owned();
    for (span, sha256) in pins {
        text.replace_range(span, &format!("'{sha256}'"));
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plg_02_a_pin_is_renewed_where_it_is_and_nothing_else_is_touched() {
        let text = "# Ours.\npartner = 'acme' # é\n[destination]\nsha256 = \"\"\"old\"\"\" # pinned\nfile = 'd.wasm'\n[names]\nfinal = '{key}'\n[builder]\nfile = 'b.wasm'\nsha256 = 'old'";
        let (builder, destination) = (Sha256([1; 32]), Sha256([2; 32]));
        let both = [("builder", builder), ("destination", destination)];
        let expected =
            text.replace("\"\"\"old\"\"\"", &format!("'{destination}'")).replace("'old'", &format!("'{builder}'"));
        assert_eq!(repinned(text, &both).unwrap(), expected);
        assert_eq!(repinned(text, &[]).unwrap(), text);
        assert_eq!(repinned("[builder]\nfile = 'b.wasm'\n", &both).unwrap(), "[builder]\nfile = 'b.wasm'\n");
        let several = "[[answers]]\nfile = 'other.wasm'\nsha256 = 'kept'\n[[answers]]\nsha256 = 'old'";
        for text in ["[answers]\nsha256 = 'old'", several] {
            assert_eq!(repinned(text, &[("answers", builder)]).unwrap(), text.replace("old", &builder.to_string()));
        }
        assert!(repinned("[builder", &both).is_err());
    }
}
