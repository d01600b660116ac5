//! `waybill partner sign`: shows how a bundle has changed, and adds one person's signature to it.

use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::Context as _;
use serde_json::json;
use waybill_bundle::MANIFEST_FILE;
use waybill_bundle::signatures::{self, FileList, LIST_FILE, NAMESPACE};
use waybill_operations::partners::{BundleCopy, Change};
use waybill_service::config::Config;

use crate::cli::arguments::UsageError;
use crate::cli::output::{Ended, Output};

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Sign {
    /// The bundle's directory, or its name in the partners directory.
    #[arg(value_name = "DIR")]
    bundle: PathBuf,
    /// Your private SSH key. If the key is in an agent, name its public key.
    #[arg(long, value_name = "FILE", required_unless_present = "dry_run")]
    key: Option<PathBuf>,
    /// A copy of the active bundle, to compare with [default: the signed bundle of the same name in the partners
    /// directory].
    #[arg(long, value_name = "DIR")]
    in_force: Option<PathBuf>,
    /// Only show what has changed.
    #[arg(long)]
    dry_run: bool,
    /// Sign without asking.
    #[arg(long, conflicts_with = "dry_run")]
    yes: bool,
}

impl Sign {
    pub fn run(self, config: &Config, output: Output) -> anyhow::Result<Ended> {
        let directory = bundle_directory(&self.bundle, config)?;
        let bundle = BundleCopy::read(&directory)?;
        if let faults @ [_, ..] = bundle.faults() {
            let sentence = format!("nothing was signed, because hosts would refuse the bundle:\n{}", faults.join("\n"));
            output.outcome("Refused", &sentence, json!({ "faults": faults }))?;
            return Ok(Ended::Refused);
        }
        let (active, heading) = self.active_copy(&directory, config)?;
        let changes = bundle.changes(active.as_ref());
        output.say(&changes_in_words(&heading, &changes))?;
        let Some(key) = self.key.as_deref().filter(|_| !self.dry_run) else {
            output.outcome("DryRun", "nothing was signed.", json!({ "changes": changes }))?;
            return Ok(Ended::Done);
        };
        if !self.yes && !confirms(output)? {
            output.outcome("Declined", "nothing was signed.", json!({}))?;
            return Ok(Ended::Refused);
        }
        let earlier = FileList::read_text(&directory).ok();
        let now = waybill_telemetry::wall_clock();
        let list = FileList::of(bundle.digests(), earlier.as_deref().and_then(FileList::parse), now).text();
        let signature = sign_with_ssh_keygen(&list, key)?;
        let name = signatures::file_name_for(&signature).context("the output of ssh-keygen is not a signature")?;
        if earlier.as_ref() != Some(&list) {
            replace_list(&directory, &list)?;
        }
        save(&directory, &name, &signature)?;
        let (is_accepted, remark) = standing(&directory, config)?;
        let sentence = format!("the signature is in {name}. Deploy it and {LIST_FILE} with the bundle.{remark}");
        output.outcome("Signed", &sentence, json!({ "file": name, "changes": changes, "accepted": is_accepted }))?;
        Ok(Ended::Done)
    }

    /// The copy to compare the bundle with, and the heading that says so.
    fn active_copy(&self, directory: &Path, config: &Config) -> anyhow::Result<(Option<BundleCopy>, String)> {
        let own = directory.canonicalize()?;
        let is_other =
            |copy: &Path| copy.join(MANIFEST_FILE).exists() && copy.canonicalize().is_ok_and(|copy| copy != own);
        let compared = |copy, place: &Path| Ok((Some(copy), format!("Compared with {}", place.display())));
        if let Some(place) = &self.in_force {
            if !is_other(place) {
                let text = format!("--in-force must name another directory, with a copy of the active {MANIFEST_FILE}");
                return Err(UsageError(text).into());
            }
            return compared(BundleCopy::read(place)?, place);
        }
        // An unsigned edit of the deployed copy would hide the same edit of this one.
        let deployed = config.directories.partners.join(own.file_name().unwrap_or_default());
        if let Some(policy) = config.signature_policy().filter(|_| is_other(&deployed)) {
            let copy = BundleCopy::read(&deployed)?;
            if copy.verify(&policy, waybill_telemetry::wall_clock()).is_ok() {
                return compared(copy, &deployed);
            }
        }
        Ok((
            None,
            "This is the whole bundle. To see only what has changed, name the active one with --in-force".to_owned(),
        ))
    }
}

fn bundle_directory(typed: &Path, config: &Config) -> Result<PathBuf, UsageError> {
    let places = [typed.to_owned(), config.directories.partners.join(typed)];
    places.into_iter().find(|place| place.join(MANIFEST_FILE).exists()).ok_or_else(|| {
        UsageError(format!("{} has no {MANIFEST_FILE}; name the directory of one bundle", typed.display()))
    })
}

fn changes_in_words(heading: &str, changes: &[Change]) -> String {
    if changes.is_empty() {
        return format!("{heading}, nothing has changed.\n");
    }
    let blocks = changes.iter().map(|one| format!("\n{}\n  {}\n", one.file, one.lines.join("\n  ")));
    blocks.fold(format!("{heading}:\n"), |text, block| text + &block)
}

fn confirms(output: Output) -> anyhow::Result<bool> {
    if output.is_json() || !std::io::stdin().is_terminal() {
        let text = "cannot ask for confirmation without a terminal; review the changes with --dry-run, then add --yes";
        return Err(UsageError(text.to_owned()).into());
    }
    output.confirms("Sign the bundle?")
}

/// The list goes into a file, which leaves the terminal to `ssh-keygen` for a passphrase or the PIN of a hardware key.
fn sign_with_ssh_keygen(list: &str, key: &Path) -> anyhow::Result<Vec<u8>> {
    let scratch = tempfile::tempdir()?;
    std::fs::write(scratch.path().join("list"), list)?;
    let mut command = Command::new("ssh-keygen");
    command.args(["-q", "-Y", "sign", "-n", NAMESPACE, "-f"]).arg(key).arg(scratch.path().join("list"));
    let status = command.stdout(Stdio::null()).status();
    let status = status.context("ssh-keygen cannot be started; install the client of OpenSSH 8.1 or later")?;
    anyhow::ensure!(status.success(), "ssh-keygen could not sign with {}, so the bundle is unchanged", key.display());
    Ok(std::fs::read(scratch.path().join("list.sig"))?)
}

/// Also removes the signatures of the earlier list, which are not valid for the new one.
fn replace_list(directory: &Path, list: &str) -> anyhow::Result<()> {
    save(directory, LIST_FILE, list.as_bytes())?;
    for name in signatures::signature_files(directory)? {
        std::fs::remove_file(directory.join(&name))
            .with_context(|| format!("the outdated {name} cannot be removed"))?;
    }
    Ok(())
}

/// Replaces the name itself. Somebody else may have made it a link to one of the signer's own files.
fn save(directory: &Path, name: &str, content: &[u8]) -> anyhow::Result<()> {
    use std::io::Write as _;
    use std::os::unix::fs::PermissionsExt as _;
    let write = || {
        let mut file = tempfile::NamedTempFile::new_in(directory)?;
        file.write_all(content)?;
        file.as_file().set_permissions(std::fs::Permissions::from_mode(0o644))?;
        anyhow::Ok(file.persist(directory.join(name)).map(drop)?)
    };
    write().with_context(|| format!("{name} cannot be written into {}", directory.display()))
}

/// Whether the signatures meet the configured policy, if there is one, and a sentence about that.
fn standing(directory: &Path, config: &Config) -> anyhow::Result<(Option<bool>, String)> {
    let Some(policy) = config.signature_policy() else { return Ok((None, String::new())) };
    Ok(match BundleCopy::read(directory)?.verify(&policy, waybill_telemetry::wall_clock()) {
        Ok(signed) => (Some(true), format!("\nThe bundle has enough signatures: {}.", signed.signers.join(", "))),
        Err(fault) => (Some(false), format!("\nHosts do not accept the bundle yet: {fault}.")),
    })
}
