//! Divides SQL into statements, and tells its code from its comments and quoted text.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Token {
    /// A run of letters, digits and underscores, or any other single character.
    Code,
    Comment,
    Literal,
    /// Text in dollar quotes, which is usually a function's body.
    Body,
}

pub fn tokens(mut text: &str) -> impl Iterator<Item = (Token, &str)> {
    std::iter::from_fn(move || {
        let (kind, length) = first_token(text)?;
        let token;
        (token, text) = text.split_at(length);
        Some((kind, token))
    })
}

fn first_token(text: &str) -> Option<(Token, usize)> {
    let through = |start: usize, end: &str| text[start..].find(end).map_or(text.len(), |at| start + at + end.len());
    let word_end = |start: usize| text[start..].find(|c| !is_in_word(c)).map_or(text.len(), |at| start + at);
    Some(match text.chars().next()? {
        '-' if text.starts_with("--") => (Token::Comment, through(2, "\n")),
        '\'' => (Token::Literal, through(1, "'")),
        '$' if text[word_end(1)..].starts_with('$') => {
            let tag = &text[..=word_end(1)];
            (Token::Body, through(tag.len(), tag))
        }
        first if is_in_word(first) => (Token::Code, word_end(0)),
        first => (Token::Code, first.len_utf8()),
    })
}

pub fn is_in_word(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

/// Returns the statements without the comments between them, or `None` if the last one has no end.
///
/// A body that starts with `BEGIN ATOMIC` ends with an `END` at the start of a line.
pub fn statements(text: &str) -> Option<Vec<String>> {
    let (mut statements, mut statement, mut is_in_atomic_body) = (Vec::new(), String::new(), false);
    for (kind, token) in tokens(text) {
        if statement.is_empty() && (kind == Token::Comment || token.trim().is_empty()) {
            continue;
        }
        match token {
            "ATOMIC" => is_in_atomic_body = true,
            "END" if statement.ends_with('\n') => is_in_atomic_body = false,
            _ => {}
        }
        statement.push_str(token);
        if token == ";" && !is_in_atomic_body {
            statements.push(std::mem::take(&mut statement));
        }
    }
    statement.is_empty().then_some(statements)
}

#[cfg(test)]
mod tests {
    use super::statements;

    #[test]
    fn only_a_semicolon_outside_comments_quotes_and_bodies_ends_a_statement() {
        let expected = [
            "SELECT 'it''s; ü', $1 -- it's; over\n;",
            "CREATE FUNCTION f() AS $a$ BEGIN SELECT $$;$$; END $a$;",
            "CREATE FUNCTION g()\nBEGIN ATOMIC\n    SELECT CASE WHEN true THEN 1 END;\nEND;",
        ];
        let text = format!("-- A header; it's ignored.\n{}\n-- The end.", expected.join("\n\n"));
        assert_eq!(statements(&text).unwrap(), expected);
    }

    #[test]
    fn a_statement_without_an_end_is_refused() {
        for text in ["SELECT 1", "SELECT ';", "SELECT $$;", "BEGIN ATOMIC SELECT 1; END;"] {
            assert_eq!(statements(text), None, "{text}");
        }
    }
}
