//! Reads the definitions in the files of `sql/`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use crate::lexer::{self, Token};

/// The statement that creates a function, view or trigger, with the comments and grants that follow it.
#[derive(Debug)]
pub struct Definition {
    /// The object as `DROP` names it, such as `FUNCTION wake_job` or `TRIGGER place ON looks`.
    pub name: String,
    pub file: PathBuf,
    pub create: String,
    pub following: Vec<String>,
}

/// Definitions by their names.
pub type Definitions = BTreeMap<String, Definition>;

impl Definition {
    /// The names that PostgreSQL looks up when it creates the object. It reads a quoted body only when that is called.
    pub fn names_outside_quotes(&self) -> BTreeSet<String> {
        names_in(&self.create)
    }
}

/// Returns each word of the code as the name of the function or view that it would refer to.
pub fn names_in(code: &str) -> BTreeSet<String> {
    let (mut tokens, mut names) = (lexer::tokens(code).peekable(), BTreeSet::new());
    while let Some((kind, token)) = tokens.next() {
        if kind == Token::Code && token.starts_with(lexer::is_in_word) {
            let is_call = tokens.peek().is_some_and(|(_, next)| *next == "(");
            names.insert(format!("{} {token}", if is_call { "FUNCTION" } else { "VIEW" }));
        }
    }
    names
}

pub fn read(folder: &Path) -> Result<Definitions, String> {
    let mut definitions = Definitions::new();
    for file in files(folder).map_err(|error| format!("{}: {error}", folder.display()))? {
        let text = fs::read_to_string(&file).map_err(|error| error.to_string());
        for definition in
            text.and_then(|text| parse(&file, &text)).map_err(|why| format!("{}: {why}", file.display()))?
        {
            if let Some(other) = definitions.insert(definition.name.clone(), definition) {
                return Err(format!("{}: {} is also defined in {}", file.display(), other.name, other.file.display()));
            }
        }
    }
    Ok(definitions)
}

pub fn files(folder: &Path) -> std::io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            found.extend(files(&path)?);
        } else if path.extension().is_some_and(|extension| extension == "sql") {
            found.push(path);
        }
    }
    found.sort();
    Ok(found)
}

fn parse(file: &Path, text: &str) -> Result<Vec<Definition>, String> {
    // The script must not depend on how a checkout or an editor saves a file.
    let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
    let mut definitions: Vec<Definition> = Vec::new();
    for statement in lexer::statements(&text).ok_or("the last statement has no semicolon")? {
        let words: Vec<&str> = lexer::tokens(&statement)
            .filter(|(kind, token)| *kind == Token::Code && token.starts_with(lexer::is_in_word))
            .map(|(_, word)| word)
            .collect();
        let after_on = || words.iter().copied().skip_while(|word| *word != "ON").skip(1);
        let name = match (words.as_slice(), definitions.last_mut()) {
            (["CREATE", kind @ ("FUNCTION" | "VIEW"), name, ..], _) => format!("{kind} {name}"),
            (["CREATE", "TRIGGER", name, ..] | ["CREATE", "CONSTRAINT", "TRIGGER", name, ..], _) => {
                format!("TRIGGER {name} ON {}", after_on().next().unwrap_or_default())
            }
            (["COMMENT" | "GRANT", ..], Some(last))
                if after_on().take(2).any(|word| last.name.split(' ').nth(1) == Some(word)) =>
            {
                last.following.push(statement);
                continue;
            }
            _ => {
                return Err(format!(
                    "this statement does not belong here: {}\nA file in sql/ has CREATE FUNCTION, CREATE VIEW and \
                     CREATE TRIGGER, without OR REPLACE, each followed by its own COMMENT and GRANT. Anything else \
                     belongs in a migration.",
                    statement.lines().next().unwrap_or_default()
                ));
            }
        };
        definitions.push(Definition { name, file: file.to_owned(), create: statement, following: Vec::new() });
    }
    Ok(definitions)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_definition_has_its_own_comments_and_grants() {
        let text = "\u{feff}CREATE VIEW v AS\r\nSELECT f();\r\nGRANT SELECT ON v TO x;\r\n\
                    CREATE CONSTRAINT TRIGGER t AFTER INSERT ON jobs EXECUTE FUNCTION g();\r\n\
                    COMMENT ON TRIGGER t ON jobs IS 'ON v';";
        let found = parse(Path::new("a.sql"), text).unwrap();
        let names: Vec<_> = found.iter().map(|one| (one.name.as_str(), one.following.len())).collect();
        assert_eq!(names, [("VIEW v", 1), ("TRIGGER t ON jobs", 1)]);
        assert_eq!(found[0].create, "CREATE VIEW v AS\nSELECT f();");
    }

    #[test]
    fn any_other_statement_is_refused() {
        for other in ["GRANT SELECT ON w TO x;", "CREATE OR REPLACE VIEW w AS SELECT;", "CREATE TABLE w ();"] {
            let error = parse(Path::new("a.sql"), &format!("CREATE VIEW v AS SELECT;\n{other}")).unwrap_err();
            assert!(error.contains(other), "{error}");
        }
    }
}
