//! Finds the address of a query's database.

use crate::{Database, SourceError};

pub(crate) fn url(query: &str, database: &Database) -> Result<String, SourceError> {
    let url = match database {
        Database::Url(url) => Ok(url.clone()),
        Database::UrlFile(path) => waybill_systemd::open_as_service(path)
            .and_then(waybill_rules::text::bounded)
            .and_then(waybill_rules::text::from_file)
            .map_err(|error| format!("the file {} cannot be read: {error}", path.display())),
        #[expect(clippy::disallowed_methods, reason = "the operator names the variable, so config cannot know it")]
        Database::UrlEnv(name) => std::env::var(name)
            .map_err(|_| format!("the environment variable {name} is not set; set it for the service")),
    };
    url.map(|url| url.trim().to_owned()).map_err(|why| SourceError::Address { query: query.to_owned(), why })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_file_has_at_most_1_mib() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let database = Database::UrlFile(file.path().to_owned());
        std::fs::write(file.path(), "x".repeat(1_048_576)).unwrap();
        assert!(url("rows", &database).is_ok());
        std::fs::write(file.path(), "x".repeat(1_048_577)).unwrap();
        assert!(
            matches!(url("rows", &database), Err(SourceError::Address { why, .. }) if why.contains("more than 1 MiB"))
        );
    }
}
