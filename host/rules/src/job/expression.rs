//! Compiles the regular expressions of `partner.toml`, and explains why one cannot be used.

use regex::bytes::{Regex, RegexBuilder};

/// Compiles an expression for the content of an acknowledgment. Loading a bundle and reading an acknowledgment both use
/// this, so no expression is accepted that cannot be used.
///
/// The regex crate's limit of 10 MiB keeps a manifest from exhausting the host, and leaves room for `\w{64}`, which
/// takes 4. A line also ends before a carriage return, as on Windows.
pub fn compile(expression: &str) -> Result<Regex, regex::Error> {
    RegexBuilder::new(expression).crlf(true).build()
}

/// Why an expression cannot be used, and what to write instead.
pub fn why_unusable(error: &regex::Error) -> String {
    if let regex::Error::CompiledTooBig(_) = error {
        return r"this expression is too large: `\w` and `\d` stand for the letters and digits of all scripts, so write `[0-9A-Za-z]`, or count fewer of them".to_owned();
    }
    let why = error.to_string().lines().map(str::trim).collect::<Vec<_>>().join(" ");
    format!("this is not a valid regular expression: {why}")
}
