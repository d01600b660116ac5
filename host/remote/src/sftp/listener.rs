//! Receives the events of the SSH layer: the host key, the server's messages, and the cause of a connection's end.

use std::sync::{Arc, OnceLock};

use russh::keys::{PublicKey, PublicKeyOrCertificate};
use russh::{ChannelId, Disconnect, client};

use super::pins::HostKeyPins;
use crate::transport::connection_state::ConnectionState;

/// What the server has sent on one connection. Each field keeps its first value.
#[derive(Default)]
pub(super) struct SshEvents {
    pub host_key: OnceLock<PublicKey>,
    pub banner: OnceLock<String>,
    /// The server ended the connection because of the login.
    pub login_refused: OnceLock<()>,
    /// The channel's first bytes if they are not an SFTP packet, such as the output of a login script.
    pub stray_output: OnceLock<Option<String>>,
    pub stderr: OnceLock<String>,
    pub exit_status: OnceLock<u32>,
    notice: OnceLock<String>,
}

impl SshEvents {
    /// The server's login banner, as a clause to append to an error message.
    pub fn notice(&self) -> String {
        self.notice.get().map_or_default(|text| format!("; it says {text:?}"))
    }
}

pub(super) fn excerpt(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).chars().take_while(|c| *c != '\0').take(300).collect::<String>().trim().to_owned()
}

pub(super) struct SshListener {
    pub state: Arc<ConnectionState>,
    pub pins: HostKeyPins,
    pub events: Arc<SshEvents>,
}

impl client::Handler for SshListener {
    type Error = russh::Error;

    async fn check_server_key(&mut self, presented: &PublicKeyOrCertificate) -> Result<bool, Self::Error> {
        let key = presented.public_key();
        let is_accepted = self.pins.accepts(&key);
        self.events.host_key.get_or_init(|| key);
        Ok(is_accepted)
    }

    async fn kex_done(
        &mut self,
        _shared_secret: Option<&[u8]>,
        _names: &russh::Names,
        session: &mut client::Session,
    ) -> Result<(), Self::Error> {
        self.events.banner.get_or_init(|| String::from_utf8_lossy(session.remote_sshid()).trim_end().to_owned());
        Ok(())
    }

    async fn auth_banner(&mut self, text: &str, _: &mut client::Session) -> Result<(), Self::Error> {
        let text = self.events.notice.get_or_init(|| excerpt(text.as_bytes()));
        tracing::debug!(?text, "the server's login banner");
        Ok(())
    }

    async fn data(&mut self, _: ChannelId, data: &[u8], _: &mut client::Session) -> Result<(), Self::Error> {
        self.events.stray_output.get_or_init(|| (!data.starts_with(&[0])).then(|| excerpt(data)));
        Ok(())
    }

    async fn extended_data(
        &mut self,
        _: ChannelId,
        _: u32,
        data: &[u8],
        _: &mut client::Session,
    ) -> Result<(), Self::Error> {
        self.events.stderr.get_or_init(|| excerpt(data));
        Ok(())
    }

    async fn channel_close(&mut self, _channel: ChannelId, _session: &mut client::Session) -> Result<(), Self::Error> {
        self.state.fail("the server closed the SFTP channel");
        Ok(())
    }

    async fn exit_status(
        &mut self,
        _channel: ChannelId,
        status: u32,
        _session: &mut client::Session,
    ) -> Result<(), Self::Error> {
        self.events.exit_status.get_or_init(|| status);
        self.state.fail(format!("the server's SFTP process ended with status {status}"));
        Ok(())
    }

    async fn exit_signal(
        &mut self,
        _channel: ChannelId,
        signal: russh::Sig,
        _core_dumped: bool,
        _message: &str,
        _language: &str,
        _session: &mut client::Session,
    ) -> Result<(), Self::Error> {
        self.state.fail(format!("the server's SFTP process was killed by the signal {signal:?}"));
        Ok(())
    }

    async fn disconnected(&mut self, reason: client::DisconnectReason<Self::Error>) -> Result<(), Self::Error> {
        match reason {
            client::DisconnectReason::ReceivedDisconnect(goodbye) => {
                let words: String = goodbye.message.chars().take(200).collect();
                // OpenSSH has no code of its own for too many failures.
                if matches!(goodbye.reason_code, Disconnect::NoMoreAuthMethodsAvailable | Disconnect::IllegalUserName)
                    || words.to_lowercase().contains("authentication fail")
                {
                    self.events.login_refused.get_or_init(|| ());
                }
                self.state.fail(format!("the server ended the connection ({:?}: {words:?})", goodbye.reason_code));
                Ok(())
            }
            client::DisconnectReason::Error(error) => {
                if matches!(error, russh::Error::NoAuthMethod) {
                    self.events.login_refused.get_or_init(|| ());
                }
                self.state.fail(format!("the connection was lost: {error}"));
                Err(error)
            }
        }
    }
}
