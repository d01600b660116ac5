//! Where a new partner's files go: the address, the credential, and the host key that a person confirmed.

use std::path::PathBuf;

use anyhow::bail;
use waybill_operations::{Message, OperationError};
use waybill_remote::SessionLimits;
use waybill_remote::sftp::host_key_fault;

use super::access::{AccessOptions, Entries, absolute};
use super::address::Address;
use super::prompt::{Prompt, yes_or_no};
use crate::cli::arguments::UsageError;

#[derive(Debug, clap::Args)]
pub(super) struct EndpointOptions {
    /// `sftp://USER@HOST[:PORT]/DIRECTORY` (`/~/DIRECTORY` for one below the login's own), `s3://BUCKET/PREFIX`, or the
    /// path of a directory.
    #[arg(long, value_name = "ADDRESS")]
    to: String,
    /// SFTP: the server's key or its SHA256 fingerprint, as the partner confirmed it. Without it, the key is shown.
    #[arg(long, value_name = "KEY")]
    host_key: Option<String>,
    /// SFTP: the file with our private key.
    #[arg(long, value_name = "FILE", group = "login")]
    key_file: Option<PathBuf>,
    /// SFTP: the environment variable with our private key.
    #[arg(long, value_name = "NAME", group = "login")]
    key_env: Option<String>,
    /// SFTP: the file with our password.
    #[arg(long, value_name = "FILE", group = "password")]
    password_file: Option<PathBuf>,
    /// SFTP: the environment variable with our password.
    #[arg(long, value_name = "NAME", group = "password")]
    password_env: Option<String>,
    /// Bucket: its region.
    #[arg(long)]
    region: Option<String>,
    /// Bucket: the address of a store other than Amazon's.
    #[arg(long, value_name = "URL")]
    store: Option<String>,
    /// Bucket: the file with the access key [default: the variable `AWS_ACCESS_KEY_ID`].
    #[arg(long, value_name = "FILE", requires = "secret_key_file")]
    access_key_file: Option<PathBuf>,
    /// Bucket: the file with the secret key [default: the variable `AWS_SECRET_ACCESS_KEY`].
    #[arg(long, value_name = "FILE", requires = "access_key_file")]
    secret_key_file: Option<PathBuf>,
    /// Bucket: the certificate of the authority that signed the store's.
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    #[command(flatten, next_help_heading = "If the server needs more")]
    access: AccessOptions,
}

impl EndpointOptions {
    /// The destination's keys for `destinations.toml`. One that does not fit the address is refused when that is read.
    pub async fn complete(mut self, prompt: Prompt, may_connect: bool) -> anyhow::Result<Entries> {
        let mut entries: Entries = match Address::parse(&self.to).map_err(|why| UsageError(format!("--to: {why}")))? {
            Address::Directory(path) => vec![("path", absolute(&path)?)],
            Address::Sftp { user, host, port, directory } => {
                self.ask_for_login(prompt)?;
                match self.host_key.as_deref().map(host_key_fault) {
                    Some(None) => {}
                    Some(Some(why)) => bail!(UsageError(format!("--host-key {why}"))),
                    None if self.access.known_hosts_file.is_some() => {}
                    None if !self.access.is_plain() => bail!(UsageError(
                        "with --proxy, --jump or --old-algorithms, give --host-key or --known-hosts-file".to_owned()
                    )),
                    None if may_connect => self.host_key = Some(confirmed_host_key(&host, port, prompt).await?),
                    None => bail!(UsageError("--no-check needs --host-key".to_owned())),
                }
                vec![
                    ("host", host.into()),
                    ("port", i64::from(port).into()),
                    ("user", user.into()),
                    ("directory", directory.into()),
                ]
            }
            Address::Bucket { bucket, prefix } => {
                if self.region.is_none() && self.store.is_none() {
                    self.region = Some(
                        prompt.require("In which AWS region is the bucket?", "a bucket needs --region or --store")?,
                    );
                }
                let mut entries = vec![("bucket", bucket.into()), ("prefix", prefix.into())];
                if self.access_key_file.is_none() && self.access.role.is_none() {
                    entries.push(("access_key_env", "AWS_ACCESS_KEY_ID".into()));
                    entries.push(("secret_key_env", "AWS_SECRET_ACCESS_KEY".into()));
                }
                entries
            }
        };
        entries.extend(self.host_key.map(|key| ("host_keys", vec![key].into())));
        for (key, text) in [
            ("key_env", self.key_env),
            ("password_env", self.password_env),
            ("region", self.region),
            ("store", self.store),
        ] {
            entries.extend(text.map(|text| (key, text.into())));
        }
        for (key, file) in [
            ("key_file", self.key_file),
            ("password_file", self.password_file),
            ("access_key_file", self.access_key_file),
            ("secret_key_file", self.secret_key_file),
            ("ca_file", self.ca_file),
        ] {
            if let Some(file) = file {
                entries.push((key, absolute(&file)?));
            }
        }
        entries.extend(self.access.entries()?);
        Ok(entries)
    }

    fn ask_for_login(&mut self, prompt: Prompt) -> anyhow::Result<()> {
        if self.key_env.is_some() || self.password_env.is_some() || self.password_file.is_some() {
            return Ok(());
        }
        prompt.fill(
            &mut self.key_file,
            "Which file has our private key? (Enter if we log in with a password)",
            existing_file,
        )?;
        if self.key_file.is_none() {
            let missing = "there is no way to log in; use --key-file, --key-env, --password-file or --password-env";
            let file = prompt.ask("Which file has the password?", existing_file)?;
            self.password_file = Some(file.ok_or_else(|| UsageError(missing.to_owned()))?);
        }
        Ok(())
    }
}

/// Parses the name of an existing file that was typed at a prompt, where no shell expands it.
fn existing_file(text: &str) -> Result<PathBuf, String> {
    let path =
        text.strip_prefix("~/").zip(std::env::home_dir()).map_or_else(|| text.into(), |(rest, home)| home.join(rest));
    if path.is_file() { Ok(path) } else { Err("there is no such file".to_owned()) }
}

/// The key that the server presents, once a person has confirmed it. No credential is sent before that.
async fn confirmed_host_key(host: &str, port: u16, prompt: Prompt) -> anyhow::Result<String> {
    let (fingerprint, line) =
        waybill_remote::presented_host_key(host, port, &SessionLimits::default()).await.map_err(|error| {
            let refuse = if error.needs_attention() { OperationError::conflict } else { OperationError::try_again };
            refuse("NotPossible", Message::new(in_terms_of_options(&error.to_string())))
        })?;
    let algorithm = line.split(' ').next().unwrap_or_default();
    let shown = format!("{host}:{port} presents the host key {fingerprint} ({algorithm}).");
    prompt.say(&shown)?;
    if prompt.ask("Is this the key that the partner gave you? [yes/no]", yes_or_no)? == Some(true) {
        return Ok(line);
    }
    let text =
        format!("{shown} No bundle was written. Once the partner confirms it, repeat with --host-key {fingerprint}");
    bail!(OperationError::conflict("HostKeyNotConfirmed", Message::new(text)).with("fingerprint", fingerprint))
}

/// A host's advice names keys of a bundle that does not exist yet. This adds the options that set those keys.
pub(super) fn in_terms_of_options(problem: &str) -> String {
    let option = [
        ("`read_back_mib = 0` under", "--no-read-back"),
        ("`password_method", "--password-method"),
        ("`old_algorithms`", "--old-algorithms"),
        ("`passphrase_file`", "--passphrase-file, or --jump-passphrase-file for the jump host"),
        ("a staging folder", "--temporary-name 'FOLDER/{attempt}.part'"),
        ("`fsync", "--no-fsync"),
        ("jump host", "--jump and its options"),
        ("the proxy", "--proxy"),
        ("`host_keys`", "--host-key"),
        ("`directory`", "--to; a directory below the login's own is written sftp://USER@HOST/~/DIRECTORY"),
        ("[names]", "--file-name or --temporary-name"),
        ("the secret", "--to and the option for the key or password"),
        ("destinations.toml", "--to"),
    ]
    .into_iter()
    .find(|(key, _)| problem.contains(key));
    option.map_or_else(|| problem.to_owned(), |(_, option)| format!("{problem}\nIn this command, that is {option}."))
}
