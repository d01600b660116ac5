//! Data connections: uploads, downloads and the lines of a listing.
//!
//! Each transfer has a connection of its own, and ends with a second reply on the control connection.

use std::io;
use std::time::Duration;

use futures::StreamExt as _;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::time::{Instant, timeout};
use waybill_rules::stored_text::ANSWERED;

use super::client::{Client, DONE, before_the_change};
use super::control::read_line;
use super::reply::Reply;
use crate::error::{CreateError, Refusal, RemoteError};
use crate::transport::dial::{ByteStream, dial};
use crate::transport::new_file::NewFile;

const READ_BYTES: usize = 64 * 1024;
const BEGUN: &[u16] = &[125, 150];
const ENDED: &[u16] = &[226, 250];

type Data = Box<dyn ByteStream>;

impl Client {
    /// Writes a file, and replaces one that has the name. The server's confirmation does not prove that it is whole.
    pub(super) async fn upload(&mut self, path: &str, file: &NewFile) -> Result<(), CreateError> {
        let not_created = |error| CreateError { may_exist: false, error: before_the_change(error) };
        self.renew_spent_login().await.map_err(not_created)?;
        let socket = self.connect_passively().await.map_err(not_created)?;
        self.ask("STOR", path, BEGUN).await.map_err(CreateError::of_create_request)?;
        self.send(socket, path, file).await.map_err(|error| CreateError { may_exist: true, error })
    }

    async fn send(&mut self, socket: Data, path: &str, file: &NewFile) -> Result<(), RemoteError> {
        let (mut data, mut blocks) = (self.secure("STOR", socket).await?, file.blocks());
        let (stall, mut written) = (self.timer.limits.stall, Ok(()));
        while written.is_ok()
            && let Some(block) = blocks.next().await
        {
            match block {
                Ok(block) => written = self.timer.run("the upload", stall, data.write_all(&block)).await?,
                Err(error) => return self.abandon("STOR", data).await.and(Err(error)),
            }
        }
        if written.is_ok() {
            written = self.timer.run("the upload", stall, data.shutdown()).await?;
        }
        // Bytes may still be leaving the socket buffers, so each MiB that these can hold extends the wait.
        let patience = stall.saturating_mul(1 + u32::try_from(file.bytes() >> 20).map_or(8, |mib| mib.min(8)));
        let reply = self.timer.reply("the upload", patience, self.connection.control.reply()).await?;
        match written {
            Ok(()) if ENDED.contains(&reply.code) => {
                // The server's last records can contain the ticket for the next connection.
                finish_quietly(self.timer.limits.goodbye, data.read(&mut [0; 1])).await;
                Ok(())
            }
            written => Err(self.upload_failure(path, &reply, written.err())),
        }
    }

    fn upload_failure(&self, path: &str, reply: &Reply, broken: Option<io::Error>) -> RemoteError {
        let is_full = |kind: &Refusal| matches!(kind, Refusal::DiskFull | Refusal::QuotaExceeded);
        let kind = reply.in_words(path).filter(is_full).or_else(|| reply.refusal(path));
        match (kind.or((reply.code == 451).then_some(Refusal::Other)), broken) {
            (Some(kind), _) if is_full(&kind) || kind == Refusal::Other => RemoteError::refused(
                kind,
                format!(
                    "{reply} (while writing the content: the partner's disk or our quota may be full; ask the partner)"
                ),
            ),
            (None, Some(error)) => self
                .timer
                .state
                .fail_unknown(format!("the upload was interrupted ({error}), and the server {ANSWERED} {reply}")),
            _ => self.failure("the upload", path, reply),
        }
    }

    /// Passes a file from `offset` on to `take`, block by block, until it ends or `take` returns false.
    pub(super) async fn download<F: Future<Output = Result<bool, RemoteError>> + Send>(
        &mut self,
        path: &str,
        offset: u64,
        mut take: impl FnMut(&[u8]) -> F + Send,
    ) -> Result<(), RemoteError> {
        self.renew_spent_login().await?;
        let socket = self.connect_passively().await?;
        if offset > 0 {
            self.ask("REST", &offset.to_string(), &[350]).await?;
        }
        if let Err(error) = self.ask("RETR", path, BEGUN).await {
            // A server might apply the offset to the next upload.
            if offset > 0 && error.is_refusal() && self.ask("REST", "0", &[350]).await.is_err() {
                self.timer.state.fail("the server did not reset the offset of a refused download");
            }
            return Err(error);
        }
        let (mut data, mut block, mut end) = (self.secure("RETR", socket).await?, vec![0; READ_BYTES], offset);
        let is_confirmed = loop {
            match self.timer.run("the download", self.timer.limits.stall, data.read(&mut block)).await? {
                Ok(0) => break true,
                Ok(read) => {
                    end += read as u64;
                    let wants_more = take(block.get(..read).unwrap_or_default()).await;
                    if wants_more != Ok(true) {
                        return self.abandon("RETR", data).await.and(wants_more.map(drop));
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => break false,
                Err(error) => return Err(self.broken("RETR", &error).await),
            }
        };
        self.end_of_download("RETR", path, data).await?;
        // Some servers close without telling TLS. Then only the size tells the end from a cut.
        if is_confirmed || self.ask("SIZE", path, &[213]).await?.text() == end.to_string() {
            return Ok(());
        }
        Err(self.timer.state.fail_unknown(format!("the download was interrupted after {end} bytes")))
    }

    /// Passes each line of a folder's listing on to `take`. Returns how many there were.
    pub(super) async fn list_lines(
        &mut self,
        folder: &str,
        (command, options): (&str, &str),
        take: &mut (impl FnMut(&[u8]) + Send),
    ) -> Result<usize, RemoteError> {
        self.renew_spent_login().await?;
        // As an argument, the folder's name could be taken for a pattern.
        self.ask("CWD", folder, DONE).await?;
        let socket = self.connect_passively().await?;
        match self.ask(command, options, BEGUN).await {
            // This is how some servers list an empty folder.
            Err(RemoteError::Refused { text, .. }) if text.to_lowercase().contains("no files found") => return Ok(0),
            begun => begun?,
        };
        let mut data = BufReader::new(self.secure(command, socket).await?);
        let (deadline, mut count) = (Instant::now() + self.timer.limits.look, 0);
        loop {
            if deadline < Instant::now() {
                let why = format!("a listing did not end within {} s", self.timer.limits.look.as_secs_f32());
                return Err(self.timer.state.fail_unknown(why));
            }
            let mut has_begun = false;
            let line = async {
                has_begun = !data.fill_buf().await?.is_empty();
                read_line(&mut data).await
            };
            match self.timer.run("a listing", self.timer.limits.stall, line).await? {
                Ok(Some(line)) => take(&line),
                Err(error) if has_begun || error.kind() != io::ErrorKind::UnexpectedEof => {
                    return Err(self.broken(command, &error).await);
                }
                Ok(None) | Err(_) => break,
            }
            count += 1;
        }
        let reply = self.end_of_download(command, options, data.into_inner()).await?;
        // vsftpd confirms the listing of a folder that it may not read.
        if reply.mentions("failed to open") {
            return Err(RemoteError::refused(Refusal::Denied, reply.to_string()));
        }
        // Pure-FTPd lists 10,000 entries by default.
        if reply.mentions("truncated") {
            let why = format!(
                "{reply} (the server truncates directory listings of this size; ask the partner to archive old files)"
            );
            return Err(RemoteError::refused(Refusal::Other, why));
        }
        Ok(count)
    }

    /// Connects to a port that the server names. TLS begins only once the server has accepted the transfer.
    async fn connect_passively(&mut self) -> Result<Data, RemoteError> {
        if self.lacks_epsv {
            return self.connect_after("PASV", 227).await;
        }
        match self.connect_after("EPSV", 229).await {
            // A firewall may open only the ports that PASV names.
            Err(first @ RemoteError::NotSent { .. }) => {
                let second = self.connect_after("PASV", 227).await;
                self.lacks_epsv = second.is_ok();
                second.map_err(|error| if error.is_refusal() { first } else { error })
            }
            other => other,
        }
    }

    async fn connect_after(&mut self, command: &str, code: u16) -> Result<Data, RemoteError> {
        // Whatever EPSV's failure is, PASV may work. Only 421 ends the session.
        let codes: Vec<u16> = (400..600).filter(|other| command == "EPSV" && *other != 421).chain([code]).collect();
        let reply = self.ask(command, "", &codes).await?;
        let port = reply.passive_port();
        let port = port.ok_or_else(|| RemoteError::NotSent { why: format!("the server named no port in {reply}") })?;
        let dialing = dial(&self.connection.data_host, port, self.account.server.proxy.as_ref());
        let why = match timeout(self.timer.limits.connect, dialing).await {
            Ok(Ok(socket)) => return Ok(socket),
            Ok(Err(error)) => error.why,
            Err(_) => format!("no response within {} s", self.timer.limits.connect.as_secs_f32()),
        };
        Err(RemoteError::NotSent {
            why: format!(
                "the data connection to port {port} failed ({why}); have the firewalls on both sides allow the server's passive ports"
            ),
        })
    }

    async fn secure(&mut self, command: &str, socket: Data) -> Result<Data, RemoteError> {
        let handshake = self.connection.tls.secure(socket);
        match self.timer.run("TLS on a data connection", self.timer.limits.connect, handshake).await? {
            Ok(data) => Ok(data),
            Err(error) => Err(self.broken(command, &error).await),
        }
    }

    async fn end_of_download(&mut self, command: &str, argument: &str, mut data: Data) -> Result<Reply, RemoteError> {
        finish_quietly(self.timer.limits.goodbye, data.shutdown()).await;
        drop(data);
        let reply = self.timer.reply(command, self.timer.limits.stall, self.connection.control.reply()).await?;
        if ENDED.contains(&reply.code) { Ok(reply) } else { Err(self.failure(command, argument, &reply)) }
    }

    /// Cuts a transfer, and keeps the session. Servers answer that with any code, and some twice, so replies are skipped
    /// up to that of a command whose code no transfer has.
    async fn abandon(&mut self, command: &str, data: Data) -> Result<(), RemoteError> {
        drop(data);
        let control = &mut self.connection.control;
        let skipped = async {
            control.reply().await?;
            let reply = control.exchange("PWD", "").await?;
            if reply.code == 257 { Ok(reply) } else { control.reply().await }
        };
        let why = match self.timer.run(command, self.timer.limits.stall, skipped).await? {
            Ok(reply) if reply.code == 257 => return Ok(()),
            Ok(reply) => format!("the server {ANSWERED} the end of a transfer with {reply}"),
            // ProFTPD disconnects if the cut comes while it is ending TLS on the data connection.
            Err(error) => match self.log_in_again(&format!("after the server ended the last one ({error})")).await {
                Ok(()) => return Ok(()),
                Err(why) => why,
            },
        };
        Err(self.timer.state.fail_unknown(why))
    }

    /// Ends the session because a data connection failed. The server's reply often has the cause.
    async fn broken(&mut self, command: &str, error: &io::Error) -> RemoteError {
        let said = match timeout(self.timer.limits.goodbye, self.connection.control.reply()).await {
            Ok(Ok(reply)) => format!(", and the server {ANSWERED} {reply}"),
            Ok(Err(_)) | Err(_) => String::new(),
        };
        self.timer.state.fail_unknown(format!("the data connection of {command} failed ({error}){said}"))
    }
}

/// Runs a last step on a data connection, whose failure changes nothing.
async fn finish_quietly<T>(within: Duration, step: impl Future<Output = io::Result<T>>) {
    if !matches!(timeout(within, step).await, Ok(Ok(_))) {
        tracing::debug!("a data connection did not end cleanly");
    }
}
