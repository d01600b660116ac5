//! Where a new partner's files go: the address, the credential, and the host key that a person confirmed.

use std::path::PathBuf;

use anyhow::bail;
use waybill_operations::{Message, OperationError};
use waybill_remote::sftp::{KeyPair, KeyType, host_key_fault};
use waybill_remote::{ConnectError, SessionLimits};

use super::access::{AccessOptions, Entries, absolute};
use super::address::Address;
use super::azure::AzureOptions;
use super::ftps::FtpsOptions;
use super::https::HttpsOptions;
use super::prompt::{Prompt, any_text, existing_file, yes_or_no};
use crate::cli::arguments::UsageError;

/// The private file in the bundle for a key that this command makes.
pub(super) const KEY_FILE: &str = "login.key";

#[derive(Debug, clap::Args)]
pub(super) struct EndpointOptions {
    /// `sftp://USER@HOST[:PORT]/DIRECTORY` or `ftps://…`, `https://HOST/PATH`, `s3://BUCKET/PREFIX`,
    /// `az://CONTAINER/PREFIX`, or a directory.
    ///
    /// Write `/~/DIRECTORY` for a directory inside the user's home directory. The path of an API may have {key} or
    /// {name} in it.
    #[arg(long, value_name = "ADDRESS")]
    to: Option<String>,
    /// SFTP: the server's key or its SHA256 fingerprint, as the partner confirmed it. Without it, the key is shown.
    #[arg(long, value_name = "KEY")]
    host_key: Option<String>,
    /// SFTP: the file with your private key.
    #[arg(long, value_name = "FILE", group = "login")]
    key_file: Option<PathBuf>,
    /// SFTP: the environment variable with your private key.
    #[arg(long, value_name = "NAME", group = "login")]
    key_env: Option<String>,
    /// SFTP: generate a key pair, and print the public key for the partner.
    ///
    /// Write --new-key=rsa for a server that does not support Ed25519. The server is not checked, because the key is
    /// not installed there yet.
    #[arg(long, value_name = "TYPE", group = "login", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "ed25519", value_parser = key_type)]
    new_key: Option<KeyType>,
    /// The file with the password of the user in the address.
    #[arg(long, value_name = "FILE", group = "password")]
    password_file: Option<PathBuf>,
    /// The environment variable with that password.
    #[arg(long, value_name = "NAME", group = "password")]
    password_env: Option<String>,
    #[command(flatten)]
    ftps: FtpsOptions,
    #[command(flatten)]
    https: HttpsOptions,
    /// Bucket: its region.
    #[arg(long)]
    region: Option<String>,
    /// Bucket or Azure: a custom endpoint URL, for a service other than public AWS or Azure.
    #[arg(long, value_name = "URL")]
    store: Option<String>,
    /// Bucket: the file with the access key [default: the variable `AWS_ACCESS_KEY_ID`].
    #[arg(long, value_name = "FILE", requires = "secret_key_file")]
    access_key_file: Option<PathBuf>,
    /// Bucket: the file with the secret key [default: the variable `AWS_SECRET_ACCESS_KEY`].
    #[arg(long, value_name = "FILE", requires = "access_key_file")]
    secret_key_file: Option<PathBuf>,
    #[command(flatten)]
    azure: AzureOptions,
    /// Bucket or Azure: send a file that is larger than this in parts of this size.
    ///
    /// Without it, only a file that is too large for one request is sent in parts.
    #[arg(long, value_name = "MIB", value_parser = clap::value_parser!(u32).range(5..=4000))]
    part_mib: Option<u32>,
    /// The CA certificate for verifying the server, if this machine does not already trust that CA.
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    #[command(flatten, next_help_heading = "Advanced connection options")]
    access: AccessOptions,
    /// The server that the host key belongs to.
    #[arg(skip)]
    server: Option<(String, u16)>,
    /// The bundle exists, so the routes of an API are those of its manifest.
    #[arg(skip)]
    pub has_routes: bool,
}

impl EndpointOptions {
    /// Completes the address, and the host key or certificate of a server.
    pub async fn ask_for_address(&mut self, prompt: Prompt, may_connect: bool) -> anyhow::Result<()> {
        if self.to.is_none() {
            let question = "Where do the files go? (sftp://USER@HOST/DIRECTORY, ftps://USER@HOST/DIRECTORY, https://HOST/PATH, s3://BUCKET/PREFIX, az://CONTAINER/PREFIX, or a directory)";
            let parse = |text: &str| Address::parse(text).map(|_| text.to_owned());
            self.to = Some(prompt.require(question, "there is no address; use --to", parse)?);
            if !self.has_login() {
                self.forget_login();
            }
            if !self.is_sftp() {
                (self.key_file, self.key_env, self.new_key, self.host_key) = Default::default();
            }
            if self.server.is_some() || !matches!(self.address(), Ok(Address::Ftps { .. })) {
                self.ftps.forget_certificate();
            }
        }
        match self.address()? {
            Address::Sftp { host, port, .. } => {
                if !prompt.is_interactive() {
                    // A missing option is reported before any server is contacted.
                    self.ask_for_login(prompt)?;
                }
                if self.server.replace((host.clone(), port)).is_some_and(|before| before != (host.clone(), port)) {
                    self.host_key = None;
                }
                self.ask_for_host_key(&host, port, prompt, may_connect).await?;
            }
            Address::Ftps { host, port, .. } => {
                if !prompt.is_interactive() {
                    self.ask_for_login(prompt)?;
                }
                let server = self.ftps.server(host, port);
                self.server = Some((server.host.clone(), server.port));
                // Otherwise the first login shows the fingerprint of a certificate that it does not accept.
                if may_connect && self.access.is_plain() && self.ca_file.is_none() {
                    self.ftps.ask_for_certificate(&server, prompt, unreached).await?;
                }
            }
            Address::Bucket { .. } if self.region.is_none() && self.store.is_none() => {
                let missing = "a bucket needs --region or --store";
                self.region = Some(prompt.require("In which AWS region is the bucket?", missing, any_text)?);
            }
            Address::Api { origin, target, .. } if self.has_routes => {
                if !target.trim_matches('/').is_empty() {
                    bail!(UsageError(format!(
                        "the bundle has its paths under [api] in partner.toml; end the address after {origin}"
                    )));
                }
            }
            Address::Api { .. } => self.https.ask_for_routes(prompt)?,
            Address::Container { .. } => self.azure.complete(prompt)?,
            Address::Directory(_) | Address::Bucket { .. } => {}
        }
        Ok(())
    }

    async fn ask_for_host_key(
        &mut self,
        host: &str,
        port: u16,
        prompt: Prompt,
        may_connect: bool,
    ) -> anyhow::Result<()> {
        if let Some(why) = self.host_key.as_deref().and_then(host_key_fault) {
            self.host_key = None;
            bail!(UsageError(format!("--host-key {why}")));
        }
        if self.host_key.is_some() || self.access.known_hosts_file.is_some() {
            return Ok(());
        }
        self.host_key = Some(if may_connect && self.access.is_plain() {
            confirmed_host_key(host, port, prompt).await?
        } else {
            let missing = if self.access.is_plain() {
                "--no-check needs --host-key"
            } else {
                "with --proxy, --jump or --old-algorithms, give --host-key or --known-hosts-file"
            };
            let parse = |text: &str| host_key_fault(text).map_or(Ok(text.to_owned()), |why| Err(format!("this {why}")));
            prompt.require("Which host key did the partner give you? (SHA256:…)", missing, parse)?
        });
        Ok(())
    }

    pub fn ask_for_login(&mut self, prompt: Prompt) -> anyhow::Result<()> {
        if matches!(self.address(), Ok(Address::Api { user: None, .. })) {
            return self.https.ask_for_token(prompt);
        }
        let has_key = self.key_file.is_some() || self.key_env.is_some() || self.new_key.is_some();
        if !self.has_login() || has_key || self.password_env.is_some() || self.password_file.is_some() {
            return Ok(());
        }
        if !self.is_sftp() {
            let missing = "there is no way to log in; use --password-file or --password-env";
            self.password_file = Some(prompt.require("Which file has the password?", missing, existing_file)?);
            return Ok(());
        }
        let question = "Which file has your private key? (`new` or `new rsa` makes a key pair; Enter for a password)";
        let parse = |text: &str| match text {
            "new" => Ok((None, Some(KeyType::Ed25519))),
            "new rsa" => Ok((None, Some(KeyType::Rsa))),
            file => Ok((Some(existing_file(file)?), None)),
        };
        if let Some(key) = prompt.ask(question, parse)? {
            (self.key_file, self.new_key) = key;
        } else {
            self.password_file = prompt.ask("Which file has the password? (Enter for a key)", existing_file)?;
        }
        if !prompt.is_interactive() {
            let missing =
                "there is no way to log in; use --key-file, --key-env, --new-key, --password-file or --password-env";
            bail!(UsageError(missing.to_owned()));
        }
        self.ask_for_login(prompt)
    }

    pub fn forget_address(&mut self) {
        self.to = None;
        self.azure = AzureOptions::default();
        self.https.forget_routes();
        self.region.take_if(|_| self.store.is_none());
    }

    pub fn forget_host_key(&mut self) {
        self.host_key = None;
    }

    pub fn forget_login(&mut self) {
        (self.key_file, self.key_env, self.new_key, self.password_file, self.password_env) = Default::default();
        self.https.forget_credentials();
    }

    /// True if the address is one at which we log in with a key, a password or a token.
    pub fn has_login(&self) -> bool {
        matches!(self.address(), Ok(Address::Sftp { .. } | Address::Ftps { .. } | Address::Api { .. }))
    }

    fn is_sftp(&self) -> bool {
        matches!(self.address(), Ok(Address::Sftp { .. }))
    }

    /// The key pair, if one was asked for. One that was `made` before is kept.
    pub fn key_pair(&self, made: Option<KeyPair>, partner: &str) -> anyhow::Result<Option<KeyPair>> {
        let pair = |of| made.map_or_else(|| KeyPair::generate(of, &format!("waybill-{partner}")), Ok);
        Ok(self.new_key.map(pair).transpose()?)
    }

    fn address(&self) -> Result<Address, UsageError> {
        Address::parse(self.to.as_deref().unwrap_or_default()).map_err(|why| UsageError(format!("--to: {why}")))
    }

    /// The `[api]` of the manifest, if the address is an API's.
    pub fn routes(&self) -> Result<Option<String>, UsageError> {
        let target = if let Address::Api { target, .. } = self.address()? { Some(target) } else { None };
        self.https.routes(target.as_deref())
    }

    /// The destination's keys for `destinations.toml`. One that does not fit the address is refused when that is read.
    pub fn entries(&self) -> anyhow::Result<Entries> {
        let mut ftps = None;
        let mut entries: Entries = match self.address()? {
            Address::Directory(path) => vec![("path", absolute(&path)?)],
            Address::Sftp { user, host, port, directory } => vec![
                ("host", host.into()),
                ("port", i64::from(port).into()),
                ("user", user.into()),
                ("directory", directory.into()),
            ],
            Address::Ftps { user, host, port, directory } => {
                let server = ftps.insert(self.ftps.server(host, port));
                vec![
                    ("ftps_host", server.host.as_str().into()),
                    ("port", i64::from(server.port).into()),
                    ("user", user.into()),
                    ("directory", directory.into()),
                ]
            }
            Address::Api { user, origin, .. } => {
                [("url", origin.into())].into_iter().chain(user.map(|user| ("user", user.into()))).collect()
            }
            Address::Container { container, prefix } => {
                vec![("container", container.into()), ("prefix", prefix.into())]
            }
            Address::Bucket { bucket, prefix } => {
                let mut entries = vec![("bucket", bucket.into()), ("prefix", prefix.into())];
                if self.access_key_file.is_none() && self.access.role.is_none() {
                    entries.push(("access_key_env", "AWS_ACCESS_KEY_ID".into()));
                    entries.push(("secret_key_env", "AWS_SECRET_ACCESS_KEY".into()));
                }
                entries
            }
        };
        entries.extend(self.ftps.entries(ftps.as_ref()));
        entries.extend(self.https.entries()?);
        entries.extend(self.azure.entries()?);
        entries.extend(self.part_mib.map(|mib| ("part_mib", i64::from(mib).into())));
        entries.extend(self.host_key.clone().map(|key| ("host_keys", vec![key].into())));
        entries.extend(self.new_key.map(|_| ("key_file", KEY_FILE.into())));
        for (key, text) in [
            ("key_env", &self.key_env),
            ("password_env", &self.password_env),
            ("region", &self.region),
            ("store", &self.store),
        ] {
            entries.extend(text.as_deref().map(|text| (key, text.into())));
        }
        for (key, file) in [
            ("key_file", &self.key_file),
            ("password_file", &self.password_file),
            ("access_key_file", &self.access_key_file),
            ("secret_key_file", &self.secret_key_file),
            ("ca_file", &self.ca_file),
        ] {
            if let Some(file) = file {
                entries.push((key, absolute(file)?));
            }
        }
        entries.extend(self.access.clone().entries()?);
        Ok(entries)
    }
}

fn key_type(text: &str) -> Result<KeyType, &'static str> {
    match text {
        "ed25519" => Ok(KeyType::Ed25519),
        "rsa" => Ok(KeyType::Rsa),
        _ => Err("write ed25519 or rsa"),
    }
}

/// The key that the server presents, once a person has confirmed it. No credential is sent before that.
async fn confirmed_host_key(host: &str, port: u16, prompt: Prompt) -> anyhow::Result<String> {
    let (fingerprint, line) = waybill_remote::presented_host_key(host, port, &SessionLimits::default())
        .await
        .map_err(|error| unreached(&error))?;
    let algorithm = line.split(' ').next().unwrap_or_default();
    let shown = format!("{host}:{port} presents the host key {fingerprint} ({algorithm}).");
    prompt.reply(&shown);
    if prompt.ask("Is this the key that the partner gave you? [yes/no]", yes_or_no)? == Some(true) {
        return Ok(line);
    }
    let text = if prompt.is_interactive() {
        "Waybill talks only to a server whose key you have confirmed. Ask the partner for it, or correct the address."
            .to_owned()
    } else {
        format!("{shown} No bundle was written. Once the partner confirms it, repeat with --host-key {fingerprint}")
    };
    bail!(OperationError::conflict("HostKeyNotConfirmed", Message::new(text)).with("fingerprint", fingerprint))
}

fn unreached(error: &ConnectError) -> OperationError {
    let refuse = if error.needs_attention() { OperationError::conflict } else { OperationError::try_again };
    refuse("NotPossible", Message::new(in_terms_of_options(&error.to_string())))
}

/// A host's advice names keys of a bundle that does not exist yet. This adds the options that set those keys.
pub(super) fn in_terms_of_options(problem: &str) -> String {
    let option = [
        ("`read_back_mib = 0` under", "--no-read-back"),
        ("has `all_rows`", "--from or --all-rows"),
        ("`password_method", "--password-method"),
        ("`old_algorithms`", "--old-algorithms"),
        ("`passphrase_file`", "--passphrase-file, or --jump-passphrase-file for the jump host"),
        ("a staging folder", "--temporary-name 'FOLDER/{attempt}.part'"),
        ("`pinned_certificates", "--pinned-certificate"),
        ("remove `implicit_tls", "the same command without --implicit-tls"),
        ("`implicit_tls", "--implicit-tls"),
        ("`account`", "--account, --to and --store"),
        ("[api.status]", "--status-route"),
        ("`client_certificate_file`", "--client-certificate-file and --client-key-file"),
        ("`oauth_", "--oauth-url and its options"),
        ("our credentials", "the option for the token or password"),
        ("`fsync", "--no-fsync"),
        ("jump host", "--jump and its options"),
        ("the proxy", "--proxy"),
        ("`host_keys`", "--host-key"),
        ("`directory`", "--to; a directory inside the user's home directory is written USER@HOST/~/DIRECTORY"),
        ("[names]", "--file-name or --temporary-name"),
        ("the secret", "--to and the option for the key or password"),
        ("destinations.toml", "--to"),
    ]
    .into_iter()
    .find(|(key, _)| problem.contains(key));
    option.map_or_else(
        || problem.to_owned(),
        |(_, option)| format!("{problem}\nTo change this in `partner add`, use {option}."),
    )
}
