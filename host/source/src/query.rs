//! Named parameters: `:name` becomes a placeholder, outside of strings, quoted names, comments and casts.
//!
//! Databases differ in where those begin and end, so each driver brings a [`Lexer`].

use uuid::Uuid;
use waybill_rules::rows::DELIVERED_UNTIL;
use waybill_rules::schedule::PERIOD;

use super::SourceError;

/// The parameter that the host binds itself.
pub(crate) const TENANT: &str = "tenant";

/// The lexical rules of one kind of database.
pub(crate) trait Lexer: Sync {
    /// The length of the comment at the beginning of `rest`.
    fn comment(&self, rest: &str) -> Option<usize>;
    /// The length of the string or quoted name at the beginning of `rest`.
    fn quotation(&self, before: &str, rest: &str) -> Option<usize>;
    /// True if a parameter is `$n` in all its places. Otherwise each place is a `?` with a value of its own.
    fn numbers_placeholders(&self) -> bool;
    /// True if the text after a parameter casts it to a type that has no empty value, such as a number or a time.
    fn casts_from_text(&self, after: &str) -> bool;
}

/// A query that is ready to be sent.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct BoundQuery {
    pub sql: String,
    /// The parameter of each placeholder, and its value.
    pub names: Vec<String>,
    pub values: Vec<String>,
    /// Where each placeholder of the tenant begins in `sql`.
    pub tenant_places: Vec<usize>,
}

/// Refuses a query that names no tenant, or that has several statements.
pub(crate) fn check(lexer: &dyn Lexer, sql: &str) -> Result<(), SourceError> {
    let pieces = scan(lexer, sql);
    if pieces.contains(&Piece::EndOfStatement { more: true }) {
        return Err(SourceError::ManyStatements);
    }
    if pieces.contains(&Piece::Parameter(TENANT)) { Ok(()) } else { Err(SourceError::NoTenant) }
}

/// The parameters that a query needs besides the tenant.
pub(crate) fn parameters<'a>(lexer: &dyn Lexer, sql: &'a str) -> impl Iterator<Item = &'a str> + use<'a> {
    scan(lexer, sql).into_iter().filter_map(|piece| match piece {
        Piece::Parameter(name) if name != TENANT => Some(name),
        Piece::Parameter(_) | Piece::Text(_) | Piece::EndOfStatement { .. } => None,
    })
}

/// The parameters that are cast to a number, a time or a similar type in each of their places.
pub(crate) fn typed_parameters<'a>(lexer: &dyn Lexer, sql: &'a str) -> Vec<&'a str> {
    let pieces = scan(lexer, sql);
    let is_cast = |at: usize| matches!(pieces.get(at + 1), Some(Piece::Text(after)) if lexer.casts_from_text(after));
    let is_always_cast =
        |name: &&str| pieces.iter().enumerate().all(|(at, piece)| *piece != Piece::Parameter(name) || is_cast(at));
    parameters(lexer, sql).filter(is_always_cast).collect()
}

/// Binds the tenant and the parameters of a query that was checked.
pub(crate) fn bind(
    lexer: &dyn Lexer,
    query: &str,
    sql: &str,
    tenant: Uuid,
    parameters: &[(String, String)],
) -> Result<BoundQuery, SourceError> {
    let value = |name: &str| {
        if name == TENANT {
            return Ok(tenant.to_string());
        }
        let given = parameters.iter().find(|(parameter, _)| parameter == name);
        let missing = || SourceError::MissingParameter { query: query.to_owned(), parameter: name.to_owned() };
        given.map(|(_, value)| value.clone()).ok_or_else(missing)
    };
    let mut bound = BoundQuery::default();
    let is_numbered = lexer.numbers_placeholders();
    for piece in scan(lexer, sql) {
        match piece {
            Piece::Text(text) => bound.sql.push_str(text),
            Piece::EndOfStatement { .. } => {}
            Piece::Parameter(name) => {
                let earlier = bound.names.iter().position(|known| known == name).filter(|_| is_numbered);
                if earlier.is_none() {
                    bound.names.push(name.to_owned());
                    bound.values.push(value(name)?);
                }
                // PostgreSQL would read `LIMIT$1` as one word.
                if bound.sql.ends_with(is_in_word) {
                    bound.sql.push(' ');
                }
                if name == TENANT {
                    bound.tenant_places.push(bound.sql.len());
                }
                if is_numbered {
                    bound.sql.push_str(&format!("${}", earlier.map_or(bound.names.len(), |at| at + 1)));
                } else {
                    bound.sql.push('?');
                }
            }
        }
    }
    Ok(bound)
}

/// Binds the tenant, and empty values for the other parameters, for a query that is only described.
pub(crate) fn bind_nothing(lexer: &dyn Lexer, query: &str, sql: &str, tenant: Uuid) -> Result<BoundQuery, SourceError> {
    let parameters: Vec<_> = parameters(lexer, sql).map(|name| (name.to_owned(), String::new())).collect();
    bind(lexer, query, sql, tenant, &parameters)
}

/// True of the parameters that the host fills with times.
pub(crate) fn is_time(name: &str) -> bool {
    name == DELIVERED_UNTIL || PERIOD.contains(&name)
}

/// The number after the last `LIMIT` or `FETCH FIRST`. A subquery's `LIMIT 1` picks a value, and does not count.
pub(crate) fn limit(lexer: &dyn Lexer, sql: &str, parameters: &[(String, String)]) -> Option<u64> {
    let (mut at, mut depth, mut awaits_number, mut found) = (0, 0, false, None);
    while let Some((before, rest)) = sql.split_at_checked(at)
        && let Some(first) = rest.chars().next()
    {
        let word = rest.split(|one| !is_in_word(one)).next().unwrap_or_default();
        if let Some(skipped) = lexer.comment(rest).or_else(|| lexer.quotation(before, rest)) {
            at += skipped;
        } else if word.is_empty() {
            depth += i32::from(first == '(') - i32::from(first == ')');
            at += first.len_utf8();
        } else {
            let given = parameters.iter().find(|(name, _)| before.ends_with(':') && name == word);
            let number = given.map_or(word, |(_, value)| value).parse().ok().filter(|_| awaits_number);
            found = number.filter(|number| *number > 1 || depth == 0).or(found);
            at += word.len();
            // MySQL writes an offset first, as in `LIMIT 0, 10`.
            awaits_number = ["limit", "first", "next"].iter().any(|one| word.eq_ignore_ascii_case(one))
                || (number.is_some() && sql.get(at..).is_some_and(|after| after.trim_start().starts_with(',')));
        }
    }
    found
}

/// A segment of a query's text.
#[derive(Debug, PartialEq, Eq)]
enum Piece<'a> {
    Text(&'a str),
    Parameter(&'a str),
    /// A semicolon; `more` if anything but white space and comments follows.
    EndOfStatement {
        more: bool,
    },
}

fn scan<'a>(lexer: &dyn Lexer, sql: &'a str) -> Vec<Piece<'a>> {
    let mut pieces = Vec::new();
    let mut start = 0;
    let mut at = 0;
    while let Some((before, rest)) = sql.split_at_checked(at).filter(|(_, rest)| !rest.is_empty()) {
        if let Some(skipped) = lexer.comment(rest).or_else(|| lexer.quotation(before, rest)) {
            at += skipped;
        } else if rest.starts_with("::") {
            at += 2;
        } else if let Some(name) = parameter(rest) {
            pieces.push(Piece::Text(sql.get(start..at).unwrap_or_default()));
            pieces.push(Piece::Parameter(name));
            at += 1 + name.len();
            start = at;
        } else if let Some(after) = rest.strip_prefix(';') {
            pieces.push(Piece::Text(sql.get(start..at).unwrap_or_default()));
            pieces.push(Piece::EndOfStatement { more: !only_space(lexer, after) });
            at += 1;
            start = at;
        } else {
            at += rest.chars().next().map_or(1, char::len_utf8);
        }
    }
    pieces.push(Piece::Text(sql.get(start..).unwrap_or_default()));
    pieces
}

/// The name in `:name` at the beginning of `rest`. An array slice such as `a[1:2]` has no letter after the colon.
fn parameter(rest: &str) -> Option<&str> {
    let name = rest.strip_prefix(':')?;
    if !name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_') {
        return None;
    }
    let end = name.find(|c: char| !is_name(c)).unwrap_or(name.len());
    name.get(..end)
}

fn is_name(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

fn only_space(lexer: &dyn Lexer, text: &str) -> bool {
    let mut rest = text.trim_start();
    while let Some(length) = lexer.comment(rest) {
        rest = rest.get(length..).unwrap_or_default().trim_start();
    }
    rest.is_empty()
}

/// True for a character that databases allow in an unquoted name.
pub(crate) fn is_in_word(character: char) -> bool {
    is_name(character) || character == '$' || !character.is_ascii()
}
