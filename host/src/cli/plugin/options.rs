//! Options that look like typing mistakes. Both plugins of a bundle read one table, and only they know which names they use, so
//! an unknown name is no error. There is a warning if it is almost the name of a setting of this repository's plugins.

use std::collections::BTreeMap;

/// The settings of all plugins of this repository, as people read of them.
const DOCUMENT: &str = include_str!("../../../../docs/settings.md");

/// A sentence for each option that is nearly a known one.
pub(super) fn misspelt(options: &BTreeMap<String, String>) -> Vec<String> {
    let known = known();
    let unknown = options.keys().filter(|option| !known.contains(&option.as_str()));
    unknown
        .filter_map(|option| {
            let meant = known.iter().find(|name| is_near(option, name))?;
            Some(format!(
                "no built-in plugin reads the option `{option}`; did you mean `{meant}`? Options that no plugin reads are ignored."
            ))
        })
        .collect()
}

/// Short names are near to too many words, and longer ones may have two mistakes.
fn is_near(option: &str, name: &str) -> bool {
    let most = match option.chars().count() {
        0..5 => return false,
        5..8 => 1,
        _ => 2,
    };
    strsim::levenshtein(option, name) <= most
}

/// What stands in backquotes in the first column of the tables, and the one that the text tells.
fn known() -> Vec<&'static str> {
    settings_in(DOCUMENT).chain(["name"]).collect()
}

/// The settings of one built-in builder.
pub(in crate::cli) fn settings_of(builder: &str) -> Vec<&'static str> {
    // What is encrypted is a CSV file.
    let is_of = |section: &&str| {
        section.starts_with(&format!("`{builder}`")) || (builder == "openpgp" && section.starts_with("`csv`"))
    };
    DOCUMENT.split("\n## ").filter(is_of).flat_map(settings_in).collect()
}

fn settings_in(text: &str) -> impl Iterator<Item = &str> {
    let cells = text.lines().filter_map(|line| line.strip_prefix("| ")?.split(" | ").next());
    let names = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2));
    let plain = |name: &&str| name.chars().all(|c| c.is_ascii_lowercase() || c == '_');
    names.filter(plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_nearly_known_option_is_warned_of_and_an_authors_own_is_not() {
        let told = |option: &str| misspelt(&BTreeMap::from([(option.to_owned(), "x".to_owned())]));
        for (option, meant) in [
            ("delimeter", "delimiter"),
            ("headers", "header"),
            ("done_flie", "done_file"),
            ("line_endings", "line_ending"),
        ] {
            let told = told(option);
            assert!(matches!(&told[..], [one] if one.contains(&format!("did you mean `{meant}`?"))), "{told:?}");
        }
        for option in ["delimiter", "done_file", "name", "root", "before_text", "country", "rows", "nmae", "threshold"]
        {
            assert_eq!(told(option), Vec::<String>::new(), "{option}");
        }
    }

    #[test]
    fn the_settings_of_every_plugin_are_known() {
        let known = known();
        for name in
            ["delimiter", "trailer", "numbers", "namespace", "recipients", "done_text", "before_content", "name"]
        {
            assert!(known.contains(&name), "{name}");
        }
        assert!(!known.iter().any(|name| name.contains(['{', '/'])), "{known:?}");
    }
}
