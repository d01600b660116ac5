//! Detects file names that a Windows server would interpret differently.
//!
//! For example, `a:b` becomes a hidden stream of an empty file `a`, and yet reads back as if all were well.

/// What to do about such a name.
pub const REMEDY: &str =
    "if the partner's server accepts such names, set `any_names = true` under [contract] in partner.toml";

/// Why this name may not arrive as it is written.
pub fn problem(name: &str) -> Option<String> {
    if let Some(character) = name.chars().find(|character| r#":*?"<>|"#.contains(*character)) {
        return Some(format!("has `{character}`, which Windows does not allow in a name"));
    }
    name.split('/').find_map(|part| {
        let stem = part.split('.').next().unwrap_or_default().trim_end().to_ascii_uppercase();
        match stem.as_bytes() {
            b"CON" | b"PRN" | b"AUX" | b"NUL" | [b'C', b'O', b'M', b'1'..=b'9'] | [b'L', b'P', b'T', b'1'..=b'9'] => {
                Some(format!("is the reserved device name {stem} on Windows"))
            }
            _ => part.ends_with(['.', ' ']).then(|| "ends with a dot or a space, which Windows drops".to_owned()),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::problem;

    #[test]
    fn only_what_windows_reads_otherwise_is_a_problem() {
        for name in ["10:00.csv", "a?.csv", "in./a.csv", "a ", "con.csv", "in/LPT1"] {
            assert!(problem(name).is_some(), "{name}");
        }
        for name in [".a.part", "in/contacts.csv", "COM10.csv", "größe 1.csv"] {
            assert_eq!(problem(name), None);
        }
    }
}
