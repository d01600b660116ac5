//! Tells which destination a line of a destinations file belongs to, so that a changed line can be shown with its name.

use std::collections::{BTreeMap, BTreeSet};

use toml::Spanned;
use toml::de::{DeTable, DeValue};

/// The section of the file that begins at each line with a key.
#[derive(Debug, Default)]
pub struct Outline(BTreeMap<usize, Section>);

/// A destination, or the shared settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Section {
    /// It stays the same if a destination is renamed.
    pub id: String,
    pub title: String,
}

const SHARED: &str = "the shared settings, for each destination that does not override them";

impl Outline {
    /// It is empty if the text is not TOML.
    pub fn of(text: &str) -> Self {
        let Ok(tree) = DeTable::parse(text) else { return Self::default() };
        let line_ends: Vec<_> = text.match_indices('\n').map(|(offset, _)| offset).collect();
        let mut parts: BTreeMap<usize, Section> = BTreeMap::new();
        let mut note = |section: Section, value| {
            let mut offsets = Vec::new();
            collect_offsets(value, &mut offsets);
            let lines = offsets.into_iter().map(|offset| line_ends.partition_point(|end| *end < offset) + 1);
            for line in lines.collect::<BTreeSet<_>>() {
                // Inline tables can put several destinations on one line.
                let add = |known: &mut Section| known.title += &format!(" and {}", section.title);
                parts.entry(line).and_modify(add).or_insert_with(|| section.clone());
            }
        };
        for (key, value) in tree.get_ref() {
            match (key.get_ref().as_ref(), value.get_ref()) {
                ("shared", _) => note(Section { id: "shared".to_owned(), title: SHARED.to_owned() }, value),
                ("destination", DeValue::Array(all)) => all.iter().for_each(|one| note(section_of(one.get_ref()), one)),
                _ => {}
            }
        }
        Self(parts)
    }

    /// Lines are numbered from 1.
    pub fn section_at(&self, line: usize) -> Option<&Section> {
        self.0.range(..=line).next_back().map(|(_, section)| section)
    }

    pub fn ids(&self) -> BTreeSet<&str> {
        self.0.values().map(|section| section.id.as_str()).collect()
    }
}

fn section_of(destination: &DeValue<'_>) -> Section {
    let text = |key| destination.get(key)?.get_ref().as_str();
    let details: Vec<_> = ["tenant_name", "environment"].into_iter().filter_map(text).collect();
    let details = if details.is_empty() { String::new() } else { format!(" ({})", details.join(", ")) };
    let title = format!("destination {}{details}", text("name").unwrap_or("without a name"));
    Section { id: text("id").unwrap_or(&title).to_owned(), title }
}

fn collect_offsets(value: &Spanned<DeValue<'_>>, offsets: &mut Vec<usize>) {
    offsets.push(value.span().start);
    match value.get_ref() {
        DeValue::Table(table) => table.values().for_each(|one| collect_offsets(one, offsets)),
        DeValue::Array(array) => array.iter().for_each(|one| collect_offsets(one, offsets)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_belongs_to_the_destination_that_toml_gives_it_to() {
        let text = "# Banks\n[[destination]]\nname = 'one'\nsettings.note = '''\n[[destination]]\nname = 'decoy'\n'''\n\
                    [shared.rules]\napproval = true\n[destination.rules]\napproval = false\n\
                    [[destination]]\nenvironment = 'test'\nname = 'two'\n";
        let outline = Outline::of(text);
        let (one, shared) = (Some("destination one"), Some(SHARED));
        let title_at = |line| outline.section_at(line).map(|section| section.title.as_str());
        assert_eq!([1, 2, 6, 8, 9, 10, 11].map(title_at), [None, one, one, shared, shared, one, one]);
        assert_eq!(title_at(12), Some("destination two (test)"));
    }
}
