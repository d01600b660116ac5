//! The passwords that `migrate` sets: from a file that both a shell and systemd can read, or from the environment.

use std::io::{ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use waybill_rules::job::status::Role;
use waybill_service::config::{password, password_file, password_variable};
use waybill_store::{PasswordForm, read_secret};

/// Returns each login's password. Missing ones are generated and written to the file before any is set, so none can be lost.
pub(super) fn complete(path: &Path) -> anyhow::Result<Vec<(Role, String)>> {
    let text = match std::fs::read_to_string(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        read => read?,
    };
    let mut passwords = Vec::new();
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
    // A file that lacks nothing may be read-only, as a mounted secret is.
    if !added.trim().is_empty() {
        let mut file = std::fs::File::options().append(true).create(true).mode(0o600).open(path)?;
        file.write_all(added.as_bytes())?;
        file.sync_all()?;
    }
    Ok(passwords)
}

/// The passwords with which a host would log in here.
pub(super) fn from_environment(form: PasswordForm) -> anyhow::Result<Vec<(Role, String)>> {
    let mut passwords = Vec::new();
    for role in Role::ALL.iter().copied().filter(|role| *role != Role::Owner) {
        let in_file = password_file(role).as_deref().map(read_secret).transpose()?;
        let Some(password) = in_file.or_else(|| password(role)) else { continue };
        anyhow::ensure!(
            password.is_ascii() || form == PasswordForm::Plain,
            "the password of {} is not ASCII; choose another",
            role.login()
        );
        passwords.push((role, password));
    }
    anyhow::ensure!(
        !passwords.is_empty(),
        "the environment has no password; set WAYBILL_PASSWORD_WORKER or WAYBILL_PASSWORD_WORKER_FILE, and so on"
    );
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
