//! Sends a message as plain text by SMTP.

use std::time::Duration;

use lettre::message::Mailbox;
use lettre::message::header::{ContentType, HeaderName, HeaderValue};
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::client::{Certificate, Tls, TlsParameters};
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

pub(super) struct Mailer {
    transport: AsyncSmtpTransport<Tokio1Executor>,
    from: Mailbox,
    to: Vec<Mailbox>,
}

impl Mailer {
    /// `table` begins each error. The password is read only if the server's address has a user.
    pub fn new(
        settings: &Notify,
        table: &str,
        password: impl FnOnce() -> Result<String, SettingError>,
    ) -> Result<Self, SettingError> {
        let wrong = |why: &str| SettingError(format!("{table} {why}"));
        let mailbox = |text: &String| {
            text.trim()
                .parse::<Mailbox>()
                .map_err(|_| wrong(&format!("{text:?} is not one mail address, such as ops@example.com")))
        };
        let from = mailbox(settings.from.as_ref().ok_or_else(|| wrong("mail needs `from`, the sender's address"))?)?;
        let to = settings.to.iter().map(mailbox).collect::<Result<Vec<_>, _>>()?;
        if to.is_empty() {
            return Err(wrong("mail needs `to`, a list of addresses"));
        }

        let url = settings.smtp_url.as_deref().and_then(|url| Url::parse(url).ok());
        let url = url.filter(|url| ["smtp", "smtps"].contains(&url.scheme()) && url.has_host());
        let url = url.ok_or_else(|| wrong("mail needs `smtp_url`, such as smtp://user@mail.example.com:587"))?;
        let (host, has_login) =
            (url.host_str().unwrap_or_default().trim_matches(['[', ']']), !url.username().is_empty());
        if url.password().is_some() {
            return Err(wrong("smtp_url has a password in it; move the password to secret_file or secret_env"));
        }
        if !has_login && (settings.secret_file.is_some() || settings.secret_env.is_some()) {
            return Err(wrong("there is a password, but smtp_url has no user; write it as smtp://user@host"));
        }
        let tls_parameters = || tls_parameters(host, settings).map_err(|why| wrong(&why));
        let (tls, usual_port) = match (url.scheme(), settings.unencrypted) {
            ("smtp", true) if !has_login => (Tls::None, 25),
            (_, true) => return Err(wrong("`unencrypted` is only for an smtp:// server without a login")),
            ("smtp", false) => (Tls::Required(tls_parameters()?), 587),
            (_, false) => (Tls::Wrapper(tls_parameters()?), 465),
        };
        let mut transport = AsyncSmtpTransport::<Tokio1Executor>::builder_dangerous(host)
            .port(url.port().unwrap_or(usual_port))
            .tls(tls)
            .timeout(Some(ANSWER_WITHIN));
        if has_login {
            let user = percent_decode_str(url.username()).decode_utf8_lossy().into_owned();
            transport = transport.credentials(Credentials::new(user, password()?));
        }
        Ok(Self { transport: transport.build(), from, to })
    }

    pub async fn send(&self, id: Uuid, message: &Message) -> Emission {
        let mail = match self.mail(id, message) {
            Ok(mail) => mail,
            Err(error) => return Emission::Failed { code: "mail_invalid", why: error.to_string() },
        };
        match self.transport.send(mail).await {
            Ok(_) => Emission::Published(Published::Accepted),
            Err(error) => {
                let why = error.to_string().replace("internal client error: ", "");
                let code = if error.status().is_some() { "mail_refused" } else { "mail_server_unreachable" };
                let hint =
                    if why.contains("STARTTLS") { "; for a server without TLS, set unencrypted = true" } else { "" };
                Emission::Failed { code, why: why + hint }
            }
        }
    }

    fn mail(&self, id: Uuid, message: &Message) -> Result<lettre::Message, lettre::error::Error> {
        let paragraphs = message.paragraphs.iter().map(|paragraph| match &paragraph.link {
            Some(link) => format!("{}\n{link}\n", paragraph.text),
            None => format!("{}\n", paragraph.text),
        });
        // Automatic replies do not answer a mail that has this header.
        let automatic = HeaderValue::new(HeaderName::new_from_ascii_str("Auto-Submitted"), "auto-generated".to_owned());
        (self.to.iter().cloned().fold(lettre::Message::builder(), lettre::message::MessageBuilder::to))
            .from(self.from.clone())
            // A message that is sent again has the same id, by which mail programs drop the copy.
            .message_id(Some(format!("<{id}@{}>", self.from.email.domain())))
            .subject(format!("[Waybill] {}", message.title))
            .raw_header(automatic)
            .header(ContentType::TEXT_PLAIN)
            .body(paragraphs.collect::<Vec<_>>().join("\n"))
    }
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
