//! The passwords that `migrate` sets: from a file that both a shell and systemd can read, or from the environment.

use std::io::{ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use waybill_rules::job::status::Role;
use waybill_service::config::{password, password_file, password_variable};
use waybill_store::{PasswordForm, read_secret};

type Passwords = Vec<(Role, String)>;

/// Returns the password of each database role. Missing ones are generated, and the second value has the lines to add to the
/// file for them.
pub(super) fn complete(path: &Path) -> anyhow::Result<(Passwords, Option<String>)> {
    let text = match std::fs::read_to_string(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        read => read?,
    };
    let (without_mark, mut passwords) = (waybill_rules::text::from_utf8_or_marked(text.as_bytes()), Vec::new());
    let mut added = String::from(if text.is_empty() || text.ends_with('\n') { "" } else { "\n" });
    for role in Role::ALL.iter().copied().filter(|role| *role != Role::Owner) {
        let variable = password_variable(role);
        let mut lines = without_mark.lines().rev().map(|line| line.trim().trim_start_matches("export "));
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
    Ok((passwords, Some(added).filter(|lines| !lines.trim().is_empty())))
}

/// Adds generated passwords to their file. That comes before any is set, so that none can be lost.
pub(super) fn append(path: &Path, lines: &str) -> std::io::Result<()> {
    let mut file = std::fs::File::options().append(true).create(true).mode(0o600).open(path)?;
    file.write_all(lines.as_bytes())?;
    file.sync_all()
}

/// Refuses passwords with which a later installation would lock out an earlier one in the same cluster, which shares its
/// database roles. For a rotation, it returns a warning.
pub(super) async fn spare_neighbors(
    url: &str,
    passwords: &[(Role, String)],
    are_generated: bool,
) -> anyhow::Result<Option<String>> {
    let Some(neighbors) = waybill_store::locked_out_by(url, passwords).await? else { return Ok(None) };
    let databases = neighbors.databases.join(", ");
    anyhow::ensure!(
        !neighbors.came_first || !(neighbors.is_new_here || are_generated),
        "the database is migrated, but no password was changed, because that would lock out the installation \
         in the database {databases}. All databases of a cluster share Waybill's database roles. Use the same \
         passwords here, or a separate cluster. To change them for all, run this command for the oldest database"
    );
    Ok(Some(format!(
        "The installation in the database {databases} shares these database roles. Give it the new passwords \
         too."
    )))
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
