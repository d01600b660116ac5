//! Every SQL statement in `sql/`, in the host's `.sql` files, and in its string literals that begin like one.

use proc_macro2::TokenStream;

use super::sources::{self, string_literals};

pub struct Statement {
    pub place: String,
    /// Lower case, without comments, white space collapsed.
    pub text: String,
}

pub fn all() -> anyhow::Result<Vec<Statement>> {
    let mut found: Vec<Statement> = sources::host("sql")?
        .into_iter()
        .map(|source| Statement { place: source.path.display().to_string(), text: normal(&source.text) })
        .collect();
    for source in sources::files("sql", "sql")? {
        for text in normal(&source.text).split(';') {
            found.push(Statement { place: source.path.display().to_string(), text: text.trim().to_owned() });
        }
    }
    for source in sources::host("rs")? {
        let tokens: TokenStream =
            source.text.parse().map_err(|error| anyhow::anyhow!("{}: {error}", source.path.display()))?;
        for literal in string_literals(tokens) {
            let text = normal(&literal);
            if ["select ", "insert ", "update ", "delete ", "with ", "merge "].iter().any(|verb| text.starts_with(verb))
            {
                found.push(Statement { place: source.path.display().to_string(), text });
            }
        }
    }
    Ok(found)
}

pub fn normal(text: &str) -> String {
    let without_comments: Vec<&str> = text.lines().map(|line| line.split("--").next().unwrap_or_default()).collect();
    without_comments.join(" ").split_whitespace().collect::<Vec<_>>().join(" ").to_lowercase()
}

#[test]
fn tidy_the_statements_inside_functions_are_read() -> anyhow::Result<()> {
    assert!(all()?.iter().any(|one| one.place.starts_with("sql/") && one.text.starts_with("update export_jobs set ")));
    Ok(())
}
