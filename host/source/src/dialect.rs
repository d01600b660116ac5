//! The kinds of databases. A new one needs a folder with its lexer and its driver, and its lines in this file.

use serde::Deserialize;

use crate::driver::Driver;
use crate::mysql::{Mysql, MysqlLexer};
use crate::postgres::{Postgres, PostgresLexer};
use crate::query::{self, Lexer};
use crate::{Database, SourceError, address};

/// The SQL of one kind of database, which decides where a query has parameters.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Dialect {
    #[default]
    #[serde(alias = "postgresql")]
    Postgres,
    #[serde(alias = "mariadb")]
    Mysql,
}

impl Dialect {
    /// The forms of an address, for messages.
    pub const FORMS: &str = "postgres://USER@HOST/NAME or mysql://USER@HOST/NAME";

    pub fn of_url(url: &str) -> Option<Self> {
        match url.trim().split_once("://")?.0 {
            "postgres" | "postgresql" => Some(Self::Postgres),
            "mysql" | "mariadb" => Some(Self::Mysql),
            _ => None,
        }
    }

    /// The dialect in which a bundle's query is read. A file or a variable is not consulted, because all hosts must
    /// read a bundle alike, also those that have no access to the database.
    pub fn of_written(dialect: Option<Self>, url: Option<&str>) -> Self {
        url.and_then(Self::of_url).or(dialect).unwrap_or_default()
    }

    /// Reads the file or the variable. `None` if no known address is there.
    pub fn of_database(database: &Database) -> Option<Self> {
        Self::of_url(&address::url("", database).ok()?)
    }

    /// Its value in `destinations.toml`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Postgres => "postgres",
            Self::Mysql => "mysql",
        }
    }

    /// Quotes the name of a table or column.
    pub fn quote(self, name: &str) -> String {
        match self {
            Self::Postgres => format!("\"{}\"", name.replace('"', "\"\"")),
            Self::Mysql => format!("`{}`", name.replace('`', "``")),
        }
    }

    pub(crate) fn lexer(self) -> &'static dyn Lexer {
        match self {
            Self::Postgres => &PostgresLexer,
            Self::Mysql => &MysqlLexer,
        }
    }

    /// Refuses a query that names no tenant, or that has several statements.
    pub fn check(self, sql: &str) -> Result<(), SourceError> {
        query::check(self.lexer(), sql)
    }

    /// The parameters that a query needs besides the tenant.
    pub fn parameters(self, sql: &str) -> impl Iterator<Item = &str> {
        query::parameters(self.lexer(), sql)
    }

    /// The parameters for which an empty text always fails, because each of their uses is cast to a number, a time or
    /// a similar type. Any other parameter may be meant to be empty, as in `:country = '' OR country = :country`.
    pub fn typed_parameters(self, sql: &str) -> Vec<&str> {
        query::typed_parameters(self.lexer(), sql)
    }
}

/// [`Dialect::check`] for PostgreSQL.
pub fn check_query(sql: &str) -> Result<(), SourceError> {
    Dialect::Postgres.check(sql)
}

/// [`Dialect::parameters`] for PostgreSQL.
pub fn parameters(sql: &str) -> impl Iterator<Item = &str> {
    Dialect::Postgres.parameters(sql)
}

/// The drivers of one destination. Clones share the connections that a driver keeps.
#[derive(Clone, Default)]
pub(crate) struct Drivers {
    postgres: Postgres,
}

impl Drivers {
    pub fn of(&self, dialect: Dialect) -> &dyn Driver {
        match dialect {
            Dialect::Postgres => &self.postgres,
            Dialect::Mysql => &Mysql,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_is_found_only_where_it_can_cut_the_result_short() {
        for (sql, expected) in [
            ("SELECT * FROM t limit 10", Some(10)),
            ("SELECT * FROM t FETCH FIRST 1 ROW ONLY", Some(1)),
            ("SELECT * FROM (SELECT * FROM t LIMIT :most::int) AS s", Some(7)),
            ("SELECT * FROM t LIMIT 0, 25", Some(25)),
            ("SELECT (SELECT a FROM u LIMIT 1), 'LIMIT 5', credit_limit, 3 FROM t -- LIMIT 9", None),
        ] {
            assert_eq!(query::limit(&PostgresLexer, sql, &[("most".to_owned(), "7".to_owned())]), expected, "{sql}");
        }
    }
}
