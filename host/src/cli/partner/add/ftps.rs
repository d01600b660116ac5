//! What only an FTPS server needs: how TLS begins, and a certificate that a person confirmed.

use anyhow::bail;
use waybill_operations::{Message, OperationError};
use waybill_remote::ftps::{FtpsServer, certificate_pin, presented_certificate};
use waybill_remote::{ConnectError, SessionLimits};

use super::access::Entries;
use super::prompt::{Prompt, yes_or_no};

#[derive(Debug, clap::Args)]
pub(super) struct FtpsOptions {
    /// FTPS: the SHA-256 fingerprint of the server's certificate, as the partner confirmed it.
    ///
    /// Without it, a trusted authority must have signed the certificate. If none has, the fingerprint is shown.
    #[arg(long, value_name = "FINGERPRINT", value_parser = pin, conflicts_with = "ca_file")]
    pinned_certificate: Option<String>,
    /// FTPS: use implicit TLS. This is the default for port 990.
    #[arg(long)]
    implicit_tls: bool,
}

impl FtpsOptions {
    /// The server at this address, without a proxy and without pins.
    pub fn server(&self, host: String, port: Option<u16>) -> FtpsServer {
        let implicit_tls = self.implicit_tls || port == Some(FtpsServer::default_port(true));
        let port = port.unwrap_or(FtpsServer::default_port(implicit_tls));
        FtpsServer { host, port, implicit_tls, pins: Vec::new(), ca_file: None, proxy: None }
    }

    /// Pins the server's certificate if no authority vouches for it and a person confirms it. No credential is sent
    /// before that. `unreached` words a failure to connect.
    pub async fn ask_for_certificate(
        &mut self,
        server: &FtpsServer,
        prompt: Prompt,
        unreached: fn(&ConnectError) -> OperationError,
    ) -> anyhow::Result<()> {
        if self.pinned_certificate.is_some() {
            return Ok(());
        }
        let presented =
            presented_certificate(server, &SessionLimits::default()).await.map_err(|error| unreached(&error))?;
        if presented.is_accepted {
            return Ok(());
        }
        let (FtpsServer { host, port, .. }, fingerprint) = (server, presented.fingerprint);
        let shown = format!(
            "{host}:{port} presents the certificate {fingerprint}. It is not signed by a trusted authority, has expired, or is for another name."
        );
        prompt.reply(&shown);
        if prompt.ask("Is this the certificate that the partner named? [yes/no]", yes_or_no)? == Some(true) {
            self.pinned_certificate = Some(fingerprint);
            return Ok(());
        }
        let text = if prompt.is_interactive() {
            "Waybill talks only to a server whose certificate it can trust. Ask the partner for its fingerprint, or correct the address.".to_owned()
        } else {
            format!(
                "{shown} No bundle was written. Once the partner confirms it, repeat with --pinned-certificate {fingerprint}, or give their authority's certificate with --ca-file"
            )
        };
        bail!(OperationError::conflict("CertificateNotConfirmed", Message::new(text)).with("fingerprint", fingerprint))
    }

    pub fn forget_certificate(&mut self) {
        self.pinned_certificate = None;
    }

    /// `server` is `None` for another kind of address, with which these keys are refused when they are read.
    pub fn entries(&self, server: Option<&FtpsServer>) -> Entries {
        let implicit = server.map_or(self.implicit_tls, |server| server.implicit_tls);
        let pins = self.pinned_certificate.clone().map(|pin| ("pinned_certificates", vec![pin].into()));
        implicit.then(|| ("implicit_tls", true.into())).into_iter().chain(pins).collect()
    }
}

fn pin(text: &str) -> Result<String, String> {
    certificate_pin(text).map_err(|why| format!("this {why}"))
}
