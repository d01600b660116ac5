//! The file with the logins' passwords, which both a shell and systemd can read.

use std::io::{Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use waybill_rules::job::status::Role;
use waybill_service::config::password_variable;

/// Returns each login's password. Missing ones are generated and written to the file before any is set, so none can be lost.
pub(super) fn complete(path: &Path) -> anyhow::Result<Vec<(Role, String)>> {
    let mut file = std::fs::File::options().read(true).append(true).create(true).mode(0o600).open(path)?;
    let (mut text, mut passwords) = (String::new(), Vec::new());
    file.read_to_string(&mut text)?;
    let mut added = String::from(if text.is_empty() || text.ends_with('\n') { "" } else { "\n" });
    for role in Role::ALL.iter().copied().filter(|role| *role != Role::Owner) {
        let variable = password_variable(role);
        let mut lines =
            text.trim_start_matches('\u{feff}').lines().rev().map(|line| line.trim().trim_start_matches("export "));
        let password = if let Some(value) = lines.find_map(|line| line.strip_prefix(&variable)?.strip_prefix('=')) {
            literal(value)
                .ok_or_else(|| {
                    anyhow::anyhow!("write the value of {variable} in ASCII between single quotes, or remove its line")
                })?
                .to_owned()
        } else {
            let password = waybill_api::secret::random();
            added += &format!("{variable}={password}\n");
            password
        };
        passwords.push((role, password));
    }
    file.write_all(added.as_bytes())?;
    file.sync_all()?;
    Ok(passwords)
}

/// The value without its quotes. `None` if a shell might read it differently.
fn literal(value: &str) -> Option<&str> {
    let between = |quote| value.strip_prefix(quote)?.strip_suffix(quote);
    let (inner, special) = between('\'')
        .map(|inner| (inner, "'"))
        .or(between('"').map(|inner| (inner, "\"$`\\")))
        .unwrap_or((value, " '\"$`\\;&|<>()~"));
    (!inner.is_empty() && inner.is_ascii() && !inner.contains(|character| special.contains(character))).then_some(inner)
}
