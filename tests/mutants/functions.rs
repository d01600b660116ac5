//! The functions and views of `sql/`, each as the statement that would replace it.

use std::path::Path;

/// Returns pairs of a name, such as `sql/rows/taking/take_rows`, and a statement.
pub fn definitions(repository: &Path) -> anyhow::Result<Vec<(String, String)>> {
    let mut found = Vec::new();
    for subject in std::fs::read_dir(repository.join("sql"))? {
        let subject = subject?.path();
        if !subject.is_dir() {
            continue;
        }
        for file in std::fs::read_dir(subject)? {
            let file = file?.path();
            if file.extension().is_none_or(|extension| extension != "sql") {
                continue;
            }
            let place = file.strip_prefix(repository)?.with_extension("");
            for source in std::fs::read_to_string(&file)?.split("\nCREATE ") {
                let Some(rest) = source.strip_prefix("FUNCTION ").or(source.strip_prefix("VIEW ")) else { continue };
                let name = rest.split(['(', ' ']).next().unwrap_or_default();
                let definition = source.split("\nCOMMENT ON").next().unwrap_or_default();
                found.push((format!("{}/{name}", place.display()), format!("CREATE OR REPLACE {definition}")));
            }
        }
    }
    Ok(found)
}
