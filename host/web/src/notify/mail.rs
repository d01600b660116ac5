//! Sends a message as plain text by SMTP.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lettre::address::Envelope;
use lettre::message::header::{HeaderName, HeaderValue};
use lettre::message::{Mailbox, SinglePart};
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::client::{Certificate, Tls, TlsParameters};
use lettre::transport::smtp::{self, extension::ClientId};
use lettre::{AsyncSmtpTransport, AsyncTransport as _, Tokio1Executor};
use percent_encoding::percent_decode_str;
use url::Url;
use uuid::Uuid;
use waybill_broker::Published;
use waybill_outbox::Emission;

use super::message::Message;
use super::settings::Notify;
use crate::settings::SettingError;

const ANSWER_WITHIN: Duration = Duration::from_secs(15);

/// The recipients for whom the server refused a mail that others got, as the settings write them, each with its reply.
pub(super) type RefusedRecipients = BTreeMap<String, String>;

/// The progress of a mail that the server did not accept for all recipients at once.
#[derive(Default)]
pub(super) struct MailProgress {
    /// The recipients who have the mail, and get no further copy.
    pub served: BTreeSet<String>,
    /// In the latest try, the server refused some recipient temporarily.
    pub is_deferred: bool,
}

pub(super) struct Mailer {
    transport: AsyncSmtpTransport<Tokio1Executor>,
    from: Mailbox,
    /// Each recipient, also as the settings write it.
    to: Vec<(Mailbox, String)>,
}

impl Mailer {
    /// `table` begins each error. The password is read only if the server's address has a user.
    pub fn new(
        settings: &Notify,
        table: &str,
        password: impl FnOnce() -> Result<String, SettingError>,
    ) -> Result<Self, SettingError> {
        let wrong = |why: String| SettingError(format!("{table} {why}"));
        let (from, to) = (sender(settings).map_err(wrong)?, recipients(settings).map_err(wrong)?);
        let url = server(settings).map_err(wrong)?;
        let (host, has_login) =
            (url.host_str().unwrap_or_default().trim_matches(['[', ']']), !url.username().is_empty());
        let tls_parameters = || tls_parameters(host, settings).map_err(wrong);
        let (tls, usual_port) = match (url.scheme(), settings.unencrypted) {
            (_, true) => (Tls::None, 25),
            ("smtp", false) => (Tls::Required(tls_parameters()?), 587),
            (_, false) => (Tls::Wrapper(tls_parameters()?), 465),
        };
        let mut transport = AsyncSmtpTransport::<Tokio1Executor>::builder_dangerous(host)
            .port(url.port().unwrap_or(usual_port))
            .tls(tls)
            // Some relays refuse the default greeting, which is the address of loopback.
            .hello_name(ClientId::Domain(ascii_domain(&from)))
            .timeout(Some(ANSWER_WITHIN));
        if has_login {
            let user = percent_decode_str(url.username()).decode_utf8_lossy().into_owned();
            transport = transport.credentials(Credentials::new(user, password()?));
        }
        Ok(Self { transport: transport.build(), from, to: to.into_iter().zip(settings.to.clone()).collect() })
    }

    /// The errors that `new` finds before it reads the password or `ca_file`.
    pub fn faults(settings: &Notify, table: &str) -> Vec<SettingError> {
        let faults = [sender(settings).err(), recipients(settings).err(), server(settings).err()];
        faults.into_iter().flatten().map(|why| SettingError(format!("{table} {why}"))).collect()
    }

    pub fn logs_in(settings: &Notify) -> bool {
        server(settings).is_ok_and(|url| !url.username().is_empty())
    }

    /// A mail counts as sent once the server has accepted it for one recipient.
    pub async fn send(
        &self,
        id: Uuid,
        message: &Message,
        progress: &mut MailProgress,
    ) -> (Emission, RefusedRecipients) {
        let invalid = |error: lettre::error::Error| Emission::Failed { code: "mail_invalid", why: error.to_string() };
        self.try_send(id, message, progress).await.unwrap_or_else(|error| (invalid(error), BTreeMap::new()))
    }

    async fn try_send(
        &self,
        id: Uuid,
        message: &Message,
        progress: &mut MailProgress,
    ) -> Result<(Emission, RefusedRecipients), lettre::error::Error> {
        let (mail, mut refused) = (self.mail(id, message)?, BTreeMap::new());
        let (text, mut failure) = (mail.formatted(), None);
        progress.is_deferred = false;
        if progress.served.is_empty() {
            match self.transport.send(mail).await {
                Ok(_) => return Ok((Emission::Published(Published::Accepted), refused)),
                Err(error) if self.to.len() > 1 && may_concern_one_recipient(&error) => failure = Some(failed(&error)),
                Err(error) => return Ok((failed(&error), refused)),
            }
        }
        // The library gives a mail up at the first refused recipient, so each gets an envelope of their own.
        for (mailbox, written) in &self.to {
            if progress.served.contains(written) {
                continue;
            }
            let envelope = Envelope::new(Some(self.from.email.clone()), vec![mailbox.email.clone()])?;
            match self.transport.send_raw(&envelope, &text).await {
                Ok(_) => progress.served.extend([written.clone()]),
                Err(error) if may_concern_one_recipient(&error) => {
                    progress.is_deferred |= error.is_transient();
                    refused.insert(written.clone(), waybill_operations::text::words::bounded(&error.to_string(), 300));
                }
                Err(error) => return Ok((failed(&error), refused)),
            }
        }
        let failure = failure.filter(|_| progress.served.is_empty());
        Ok((failure.unwrap_or(Emission::Published(Published::Accepted)), refused))
    }

    fn mail(&self, id: Uuid, message: &Message) -> Result<lettre::Message, lettre::error::Error> {
        let paragraphs = message.paragraphs.iter().map(|paragraph| match &paragraph.link {
            Some(link) => format!("{}\n{link}\n", paragraph.text),
            None => format!("{}\n", paragraph.text),
        });
        // Automatic replies do not answer a mail that has this header.
        let automatic = HeaderValue::new(HeaderName::new_from_ascii_str("Auto-Submitted"), "auto-generated".to_owned());
        (self
            .to
            .iter()
            .map(|(mailbox, _)| mailbox.clone())
            .fold(lettre::Message::builder(), lettre::message::MessageBuilder::to))
        .from(self.from.clone())
        // A message that is sent again has the same id, by which mail programs drop the copy.
        .message_id(Some(format!("<{id}@{}>", self.from.email.domain())))
        .subject(format!("[Waybill] {}", message.title))
        .raw_header(automatic)
        .singlepart(SinglePart::plain(paragraphs.collect::<Vec<_>>().join("\n")))
    }
}

/// False for a failure of the connection or of the login.
fn may_concern_one_recipient(error: &smtp::Error) -> bool {
    error.status().is_some_and(|code| !matches!(u16::from(code), 421 | 432 | 530 | 534 | 535 | 538))
}

/// The advice that is appended to each error that a relay without TLS can cause.
const WITHOUT_TLS: &str = "; for a relay without TLS, set unencrypted = true, write smtp_url as smtp://host:port without a user, and remove secret_file or secret_env";

fn failed(error: &smtp::Error) -> Emission {
    let why = error.to_string().replace("internal client error: ", "");
    let code = if error.status().is_some() { "mail_refused" } else { "mail_server_unreachable" };
    let hint = if why.contains("STARTTLS") {
        WITHOUT_TLS
    } else if why.contains("authentication mechanism") || why.contains("5.7.139") || why.contains("5.7.30") {
        "; the server does not accept passwords, and Waybill does not support OAuth for mail, so use a relay that \
         allows this machine"
    } else {
        ""
    };
    Emission::Failed { code, why: why + hint }
}

fn ascii_domain(mailbox: &Mailbox) -> String {
    let domain = mailbox.email.domain();
    url::Host::parse(domain).map_or_else(|_| domain.to_owned(), |host| host.to_string())
}

fn mailbox(text: &str) -> Result<Mailbox, String> {
    text.trim().parse().map_err(|_| format!("{text:?} is not one mail address, such as ops@example.com"))
}

fn sender(settings: &Notify) -> Result<Mailbox, String> {
    mailbox(settings.from.as_deref().ok_or("mail needs `from`, the sender's address")?)
}

fn recipients(settings: &Notify) -> Result<Vec<Mailbox>, String> {
    if settings.to.is_empty() {
        return Err("mail needs `to`, a list of addresses".to_owned());
    }
    settings.to.iter().map(|text| mailbox(text)).collect()
}

/// The server's address, if it fits the other settings.
fn server(settings: &Notify) -> Result<Url, String> {
    let url = settings.smtp_url.as_deref().and_then(|url| Url::parse(url).ok());
    let url = url.filter(|url| ["smtp", "smtps"].contains(&url.scheme()) && url.has_host());
    let url = url.ok_or("mail needs `smtp_url`, such as smtp://user@mail.example.com:587")?;
    let has_login = !url.username().is_empty();
    if url.password().is_some() {
        return Err("smtp_url has a password in it; move the password to secret_file or secret_env".to_owned());
    }
    if !has_login && (settings.secret_file.is_some() || settings.secret_env.is_some()) {
        return Err("there is a password, but smtp_url has no user; write it as smtp://user@host, or remove secret_file or secret_env if the server needs no login".to_owned());
    }
    if settings.unencrypted && (has_login || url.scheme() != "smtp") {
        return Err(format!("`unencrypted` is only for an smtp:// server without a login{WITHOUT_TLS}"));
    }
    Ok(url)
}

fn tls_parameters(host: &str, settings: &Notify) -> Result<TlsParameters, String> {
    let mut parameters = TlsParameters::builder(host.to_owned());
    if let Some(path) = &settings.ca_file {
        let unreadable = |error: &dyn std::fmt::Display| format!("ca_file {} cannot be read: {error}", path.display());
        let pem = std::fs::read(path).map_err(|error| unreadable(&error))?;
        parameters = parameters.add_root_certificate(Certificate::from_pem(&pem).map_err(|error| unreadable(&error))?);
    }
    parameters.build().map_err(|error| format!("TLS cannot be set up: {error}"))
}
