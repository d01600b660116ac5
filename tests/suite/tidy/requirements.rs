//! The ids in `tests/requirements.md` and the ids in the tests' names are the same, and each guarantee lists some of them.

use std::collections::BTreeSet;

use proc_macro2::{TokenStream, TokenTree};

use super::sources;

#[test]
fn tidy_every_requirement_has_a_test_and_every_id_of_a_test_is_listed() -> anyhow::Result<()> {
    let listed = listed(&std::fs::read_to_string(sources::repository().join("tests/requirements.md"))?);
    let known: BTreeSet<String> = listed.iter().cloned().collect();
    assert!(!known.is_empty() && known.len() == listed.len(), "tests/requirements.md lists no id, or one twice");
    let tested: BTreeSet<String> = test_names()?.iter().flat_map(|name| ids_in(name, &known)).collect();
    let (untested, unlisted) = (&known - &tested, &tested - &known);
    assert!(untested.is_empty(), "no test's name has these ids of tests/requirements.md: {untested:?}");
    assert!(unlisted.is_empty(), "tests/requirements.md does not list these ids: {unlisted:?}");
    Ok(())
}

#[test]
fn tidy_every_guarantee_names_its_tests() -> anyhow::Result<()> {
    let known = listed(&std::fs::read_to_string(sources::repository().join("tests/requirements.md"))?);
    let page = std::fs::read_to_string(sources::repository().join("docs/reference/guarantees.md"))?;
    let guarantees: Vec<_> = regex::Regex::new(r"(?m)^\d+\. .*(\n .*)*")?.find_iter(&page).collect();
    assert!(guarantees.len() >= 25, "only {} guarantees were found", guarantees.len());
    for guarantee in guarantees.iter().map(regex::Match::as_str) {
        // tests/run.sh selects tests by this line.
        let ids = guarantee.lines().last().and_then(|line| line.trim().strip_prefix("Tests: ")?.strip_suffix('.'));
        let are_known = ids.is_some_and(|ids| ids.split(", ").all(|id| known.iter().any(|one| one == id)));
        assert!(
            are_known,
            "end this with a line of ids from tests/requirements.md, as in `Tests: CLM-01.`:\n{guarantee}"
        );
    }
    Ok(())
}

#[test]
fn tidy_requirements_are_read_as_they_are_written() {
    let known = BTreeSet::from(["CAN-04".to_owned(), "FEN-01".to_owned()]);
    assert_eq!(ids_in("can_04_lock_wait_is_busy", &known), BTreeSet::from(["CAN-04".to_owned()]));
    assert_eq!(ids_in("a_fen_01_and_can_99", &known), BTreeSet::from(["FEN-01".to_owned(), "CAN-99".to_owned()]));
    assert!(ids_in("a_row_of_all_32_bytes", &known).is_empty());
    assert_eq!(listed("| CAN-04 | Busy |\ntext CAN-05\n| --- | --- |\n"), ["CAN-04"]);
    let source = "#[tokio::test] async fn one() {} fn none() {} #[test] #[ignore] fn long() {} proptest! { #[test] fn two(x in 0..1) {} }";
    assert_eq!(tests_in(source.parse().unwrap()), ["one", "two"]);
}

/// The ids in the first cells of the page's tables.
fn listed(page: &str) -> Vec<String> {
    let first_cells = page.lines().filter_map(|line| line.strip_prefix('|')?.split('|').next());
    first_cells.map(str::trim).filter(|cell| is_id(cell)).map(str::to_owned).collect()
}

fn is_id(text: &str) -> bool {
    text.split_once('-').is_some_and(|(area, number)| {
        area.len() == 3
            && area.bytes().all(|byte| byte.is_ascii_uppercase())
            && number.len() == 2
            && number.bytes().all(|byte| byte.is_ascii_digit())
    })
}

/// What looks like an id and starts with an area that exists.
fn ids_in(name: &str, known: &BTreeSet<String>) -> BTreeSet<String> {
    let areas: BTreeSet<&str> = known.iter().filter_map(|id| id.split('-').next()).collect();
    let words: Vec<&str> = name.split('_').collect();
    words
        .windows(2)
        .filter_map(|pair| match pair {
            [area, number] => Some(format!("{}-{number}", area.to_uppercase())),
            _ => None,
        })
        .filter(|id| is_id(id) && id.split('-').next().is_some_and(|area| areas.contains(area)))
        .collect()
}

fn test_names() -> anyhow::Result<Vec<String>> {
    let mut found = Vec::new();
    for below in ["tests", "host"] {
        for source in sources::files(below, "rs")? {
            let tokens: TokenStream =
                source.text.parse().map_err(|error| anyhow::anyhow!("{}: {error}", source.path.display()))?;
            found.extend(tests_in(tokens));
        }
    }
    Ok(found)
}

/// Functions that come after an attribute whose last word is `test`, also inside macros such as `proptest!`. Ignored
/// tests do not count.
fn tests_in(tokens: TokenStream) -> Vec<String> {
    let mut names = Vec::new();
    let mut marked = false;
    let mut after_fn = false;
    let mut after_hash = false;
    for token in tokens {
        let hash = matches!(&token, TokenTree::Punct(punct) if punct.as_char() == '#');
        match token {
            TokenTree::Group(group) => {
                if after_hash {
                    marked |= names_test(group.stream());
                    marked &= !group.stream().to_string().starts_with("ignore");
                } else {
                    names.extend(tests_in(group.stream()));
                }
            }
            TokenTree::Ident(name) if name == "fn" => after_fn = true,
            TokenTree::Ident(name) if after_fn => {
                if marked {
                    names.push(name.to_string());
                }
                (marked, after_fn) = (false, false);
            }
            TokenTree::Ident(_) | TokenTree::Punct(_) | TokenTree::Literal(_) => {}
        }
        after_hash = hash;
    }
    names
}

/// `test`, `tokio::test`, `tokio::test(…)`; not `cfg(test)`.
fn names_test(attribute: TokenStream) -> bool {
    let words: Vec<String> = attribute
        .into_iter()
        .take_while(|token| !matches!(token, TokenTree::Group(_)))
        .filter_map(|token| match token {
            TokenTree::Ident(name) => Some(name.to_string()),
            _ => None,
        })
        .collect();
    words.last().is_some_and(|last| last == "test")
}
