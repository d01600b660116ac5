//! Logs in with a key, a password or both, in the order that the server asks for. Each method is tried once.

use std::sync::Arc;

use russh::client::{AuthResult, KeyboardInteractiveAuthResponse as Dialog};
use russh::keys::{HashAlg, PrivateKeyWithHashAlg};
use russh::{MethodKind, MethodSet};

use super::credentials::{Credentials, KeySigner};
use super::handshake::Connection;
use super::listener::excerpt;
use super::opening::Opening;
use crate::error::ConnectError;

const ANSWER: &str = "an answer to the login";
/// Some servers send rounds without a question.
const MOST_ROUNDS: usize = 5;

struct Login<'a> {
    opening: &'a Opening<'a>,
    connection: &'a mut Connection,
    /// What may explain a rejection.
    hint: &'static str,
}

pub(super) async fn log_in(
    opening: &Opening<'_>,
    connection: &mut Connection,
    credentials: &Credentials,
) -> Result<(), ConnectError> {
    let mut login = Login { opening, connection, hint: "" };
    let mut left = Vec::from_iter(credentials.key.is_some().then_some(MethodKind::PublicKey));
    left.extend(credentials.password.iter().flat_map(|_| [MethodKind::Password, MethodKind::KeyboardInteractive]));
    let mut method = match (&credentials.key, &credentials.password) {
        (Some(_), Some(_)) => MethodKind::None,
        (Some(_), None) => MethodKind::PublicKey,
        (None, _) => MethodKind::Password,
    };
    loop {
        left.retain(|one| *one != method);
        let result = match (method, &credentials.key, &credentials.password) {
            (MethodKind::PublicKey, Some(key), _) => login.by_key(key, credentials).await,
            (MethodKind::Password, _, Some(password)) => login.by_password(password).await,
            (MethodKind::KeyboardInteractive, _, Some(password)) => login.by_dialog(password).await,
            _ => opening.within(ANSWER, login.connection.handle.authenticate_none(&opening.endpoint.user)).await,
        };
        let AuthResult::Failure { remaining_methods, partial_success } = result? else { return Ok(()) };
        match left.iter().find(|one| remaining_methods.contains(one)) {
            Some(next) => method = *next,
            None => return Err(login.rejection(&remaining_methods, partial_success).await),
        }
    }
}

impl Login<'_> {
    async fn by_key(
        &mut self,
        key: &Arc<russh::keys::PrivateKey>,
        credentials: &Credentials,
    ) -> Result<AuthResult, ConnectError> {
        let (opening, handle) = (self.opening, &mut self.connection.handle);
        let (user, mut hash) = (&opening.endpoint.user, key.algorithm().is_rsa().then_some(HashAlg::Sha512));
        if let Some(certificate) = credentials.certificate.clone() {
            self.hint = " (`ssh-keygen -Lf` shows for whom and until when the certificate is valid)";
            return opening
                .within(ANSWER, handle.authenticate_certificate_with(user, certificate, hash, &mut KeySigner(key)))
                .await;
        }
        if hash.is_some() {
            match opening.within("the server's signature algorithms", handle.best_supported_rsa_hash()).await? {
                Some(announced) => hash = announced,
                None if opening.options.old_algorithms.iter().any(|name| name == "ssh-rsa") => hash = None,
                None => {
                    self.hint = " (it may be too old for our signature: if the key is right, add \"ssh-rsa\" to `old_algorithms`)";
                }
            }
        }
        opening
            .within(ANSWER, handle.authenticate_publickey(user, PrivateKeyWithHashAlg::new(Arc::clone(key), hash)))
            .await
    }

    async fn by_password(&mut self, password: &str) -> Result<AuthResult, ConnectError> {
        let (opening, handle) = (self.opening, &mut self.connection.handle);
        let silence = match opening.within(ANSWER, handle.authenticate_password(&opening.endpoint.user, password)).await
        {
            Ok(result) => return Ok(result),
            Err(silence) => silence,
        };
        // The library drops a demand to change the password. A server that answers the next request was not silent.
        match tokio::time::timeout(opening.limits.goodbye, handle.authenticate_none(&opening.endpoint.user)).await {
            Ok(Ok(AuthResult::Success)) => Ok(AuthResult::Success),
            Ok(Ok(AuthResult::Failure { remaining_methods, .. })) if !remaining_methods.is_empty() => Err(opening.protocol(format!(
                "it neither accepts nor rejects the password, as servers do when the password has expired{}; log in with `sftp` to change it",
                self.connection.seen.notice()
            ))),
            _ => Err(silence),
        }
    }

    /// The password answers one hidden question, and nothing else.
    async fn by_dialog(&mut self, password: &str) -> Result<AuthResult, ConnectError> {
        let (opening, handle, mut is_given) = (self.opening, &mut self.connection.handle, false);
        let mut step = opening
            .within(ANSWER, handle.authenticate_keyboard_interactive_start(&opening.endpoint.user, None))
            .await?;
        for _ in 0..MOST_ROUNDS {
            let answers = match step {
                Dialog::Success => return Ok(AuthResult::Success),
                Dialog::Failure { remaining_methods, partial_success } => {
                    return Ok(AuthResult::Failure { remaining_methods, partial_success });
                }
                Dialog::InfoRequest { prompts, instructions, .. } => match prompts.as_slice() {
                    [] => Vec::new(),
                    [only] if !only.echo && !is_given => vec![password.to_owned()],
                    more => {
                        let asked =
                            excerpt(more.iter().fold(instructions, |all, one| all + " " + &one.prompt).as_bytes());
                        return Err(opening.protocol(format!("its login asks {asked:?}, which the password does not answer; change an expired password with `sftp`, or ask the partner for a login by key")));
                    }
                },
            };
            is_given |= !answers.is_empty();
            step = opening.within(ANSWER, handle.authenticate_keyboard_interactive_respond(answers)).await?;
        }
        Err(opening.protocol("its login's questions do not end; ask the partner for a login by key"))
    }

    async fn rejection(&self, methods: &MethodSet, is_partial: bool) -> ConnectError {
        let (Connection { line, seen, .. }, endpoint) = (&*self.connection, self.opening.endpoint);
        let mut accepts = methods.iter().map(Into::into).collect::<Vec<&'static str>>().join(", ");
        // The library reports the end of the connection as a rejection without methods.
        if methods.is_empty() {
            let cause = line.cause_or("no reason was given").await;
            if seen.login_refused.get().is_none() {
                return self
                    .opening
                    .unreachable(format!("the connection ended during the login: {cause}{}", seen.notice()));
            }
            accepts = format!("nothing else ({cause})");
        }
        let hint = if is_partial { " in addition (a key and a password can be set together)" } else { self.hint };
        ConnectError::Credential {
            server: self.opening.server(),
            user: endpoint.user.clone(),
            secret: endpoint.secret.clone(),
            accepts: accepts + hint + &seen.notice(),
        }
    }
}
