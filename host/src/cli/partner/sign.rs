//! `waybill partner sign`: shows how a bundle has changed, and adds one person's signature to it.

use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::Context as _;
use serde_json::json;
use waybill_bundle::MANIFEST_FILE;
use waybill_bundle::signatures::{self, FileList, LIST_FILE, NAMESPACE, SignedCopy};
use waybill_operations::partners::{BundleCopy, Change};
use waybill_service::config::Config;

use super::baseline::{Baseline, Newest};
use crate::cli::arguments::UsageError;
use crate::cli::backend::Backend;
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
    /// directory, unless the database knows of another one].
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
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let config = &backend.config;
        let directory = bundle_directory(&self.bundle, config)?;
        let bundle = BundleCopy::read(&directory)?;
        if let faults @ [_, ..] = bundle.faults() {
            let sentence = format!("nothing was signed, because hosts would refuse the bundle:\n{}", faults.join("\n"));
            output.outcome("Refused", &sentence, json!({ "faults": faults }))?;
            return Ok(Ended::Refused);
        }
        let newest = Newest::read(backend, bundle.partner().unwrap_or_default()).await;
        let Baseline { copy, sentence: comparison } =
            Baseline::choose(&directory, self.in_force.as_deref(), &newest, config)?;
        let changes = bundle.changes(copy.as_ref());
        output.say(&changes_in_words(&comparison, &changes))?;
        let shown = json!({ "comparison": comparison, "changes": changes, "warnings": [] });
        let Some(key) = self.key.as_deref().filter(|_| !self.dry_run) else {
            output.outcome("DryRun", "nothing was signed.", shown)?;
            return Ok(Ended::Done);
        };
        if !self.yes && !confirms(output)? {
            output.outcome("Declined", "nothing was signed.", json!({}))?;
            return Ok(Ended::Refused);
        }
        let earlier = FileList::read_text(&directory).ok();
        let now = waybill_telemetry::wall_clock();
        let list =
            FileList::of(bundle.digests(), earlier.as_deref().and_then(FileList::parse), newest.copy(), now).text();
        let signature = sign_with_ssh_keygen(&list, key)?;
        let name = signatures::file_name_for(&signature).context("the output of ssh-keygen is not a signature")?;
        if earlier.as_ref() != Some(&list) {
            replace_list(&directory, &list)?;
        }
        save(&directory, &name, &signature)?;
        let (is_accepted, remark) = standing(&directory, newest.copy(), config)?;
        let sentence = format!("the signature is in {name}. Deploy it and {LIST_FILE} with the bundle.{remark}");
        let document = json!({
            "file": name, "comparison": comparison, "changes": changes, "warnings": [], "accepted": is_accepted,
        });
        output.outcome("Signed", &sentence, document)?;
        Ok(Ended::Done)
    }
}

fn bundle_directory(typed: &Path, config: &Config) -> Result<PathBuf, UsageError> {
    let places = [typed.to_owned(), config.directories.partners.join(typed)];
    places.into_iter().find(|place| place.join(MANIFEST_FILE).exists()).ok_or_else(|| {
        UsageError(format!("{} has no {MANIFEST_FILE}; name the directory of one bundle", typed.display()))
    })
}

fn changes_in_words(comparison: &str, changes: &[Change]) -> String {
    let mut blocks = vec![comparison.to_owned()];
    blocks.extend(changes.iter().map(|one| format!("{}\n  {}", one.file, one.diff.join("\n  "))));
    blocks.extend(changes.is_empty().then(|| "The two have the same files.".to_owned()));
    blocks.join("\n\n") + "\n"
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
fn standing(directory: &Path, newest: Option<&SignedCopy>, config: &Config) -> anyhow::Result<(Option<bool>, String)> {
    if let Some(why) = newest.and_then(|newest| SignedCopy::claimed_by(directory)?.outdated_by(newest)) {
        return Ok((Some(false), format!("\nHosts do not accept the bundle: {why}.")));
    }
    let Some(policy) = config.signature_policy() else { return Ok((None, String::new())) };
    Ok(match BundleCopy::read(directory)?.verify(&policy, waybill_telemetry::wall_clock()) {
        Ok(signed) => (Some(true), format!("\nThe bundle has enough signatures: {}.", signed.signers.join(", "))),
        Err(fault) => (Some(false), format!("\nHosts do not accept the bundle yet: {fault}.")),
    })
}
