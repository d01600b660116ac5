//! Logs in with a key, a password or both, as the server asks for them. The key and the password are each sent once.
//!
//! Servers count a wrong password under each method that carries it, so a password that was rejected by one method is
//! not tried by the other. Where both are offered and `password_method` is not set, keyboard-interactive comes first,
//! as in OpenSSH's client, with which partners test their accounts.
//!
//! While our key is being changed, an account has two. The second is offered only if the server refuses the first, and
//! later logins of this process then begin with the second, so that the refusal is not repeated.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use russh::client::{AuthResult, KeyboardInteractiveAuthResponse as Dialog};
use russh::keys::{Certificate, HashAlg, PrivateKey, PrivateKeyWithHashAlg};
use russh::{MethodKind, MethodSet};

use super::context::ConnectContext;
use super::credentials::{Credentials, KeySigner};
use super::handshake::Connection;
use super::listener::excerpt;
use super::pins::fingerprint;
use crate::account::access::PasswordMethod;
use crate::error::ConnectError;

const LOGIN_REPLY: &str = "an answer to the login";
/// Some servers send rounds without a question.
const MAX_ROUNDS: usize = 5;

/// For each account with two keys, the fingerprint of the one that its server refused last.
static REFUSED_KEYS: Mutex<BTreeMap<String, String>> = Mutex::new(BTreeMap::new());

fn refused_keys() -> MutexGuard<'static, BTreeMap<String, String>> {
    REFUSED_KEYS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The end of a login that the server did not reject.
pub(super) enum LoginOutcome {
    LoggedIn,
    /// The keyboard-interactive dialog asks for something other than the password, which has not been sent. The server
    /// also offers the method `password`, so the caller should reconnect and use that.
    RetryByPassword,
}

struct Login<'a> {
    context: &'a ConnectContext<'a>,
    connection: &'a mut Connection,
    /// A possible reason for a rejection, to append to the error.
    hint: &'static str,
    /// The method that has carried the password.
    password_sent_by: Option<MethodKind>,
}

pub(super) async fn log_in(
    context: &ConnectContext<'_>,
    connection: &mut Connection,
    credentials: &Credentials,
    chosen: Option<PasswordMethod>,
) -> Result<LoginOutcome, ConnectError> {
    let mut login = Login { context, connection, hint: "", password_sent_by: None };
    let mut left = Vec::from_iter(credentials.key.is_some().then_some(MethodKind::PublicKey));
    if credentials.password.is_some() {
        left.extend_from_slice(match chosen {
            None => &[MethodKind::KeyboardInteractive, MethodKind::Password],
            Some(PasswordMethod::KeyboardInteractive) => &[MethodKind::KeyboardInteractive],
            Some(PasswordMethod::Password) => &[MethodKind::Password],
        });
    }
    // The method `none` does not count as a failed login, and its reply lists the server's methods.
    let mut method = if credentials.password.is_some() { MethodKind::None } else { MethodKind::PublicKey };
    let mut offered = MethodSet::empty();
    loop {
        left.retain(|one| *one != method);
        let result = match (method, &credentials.key, &credentials.password) {
            (MethodKind::PublicKey, Some(key), _) => login.by_either_key(key, credentials).await?,
            (MethodKind::Password, _, Some(password)) => login.by_password(password).await?,
            (MethodKind::KeyboardInteractive, _, Some(password)) => {
                let has_other_way = left.contains(&MethodKind::Password) && offered.contains(&MethodKind::Password);
                match login.by_dialog(password, has_other_way, &offered).await? {
                    Some(result) => result,
                    None => return Ok(LoginOutcome::RetryByPassword),
                }
            }
            _ => context.within(LOGIN_REPLY, login.connection.handle.authenticate_none(&context.endpoint.user)).await?,
        };
        let AuthResult::Failure { remaining_methods, partial_success } = result else {
            return Ok(LoginOutcome::LoggedIn);
        };
        if login.password_sent_by == Some(method) && !partial_success {
            left.retain(|one| *one == MethodKind::PublicKey);
        }
        match left.iter().find(|one| remaining_methods.contains(one)) {
            Some(next) => method = *next,
            None => return Err(login.rejection(&remaining_methods, partial_success, &offered).await),
        }
        offered = remaining_methods;
    }
}

/// True if a question of a dialog asks for the account's own password.
fn asks_for_password(prompt: &str) -> bool {
    let prompt = prompt.to_lowercase();
    let says = |words: &[&str]| words.iter().any(|word| prompt.contains(word));
    says(&["passw", "kennwort", "mot de passe", "contraseña"]) && !says(&["one-time", "one time", "new passw"])
}

impl Login<'_> {
    async fn by_either_key(
        &mut self,
        key: &Arc<PrivateKey>,
        credentials: &Credentials,
    ) -> Result<AuthResult, ConnectError> {
        let certificate = credentials.certificate.as_ref();
        let Some(next) = &credentials.next_key else { return self.by_key(key, certificate).await };
        let account = format!("{}@{}", self.context.endpoint.user, self.context.endpoint.server());
        let (mut first, mut second) = ((key, certificate), (next, None));
        if refused_keys().get(&account) == Some(&fingerprint(key.public_key())) {
            std::mem::swap(&mut first, &mut second);
        }
        let result = self.by_key(first.0, first.1).await?;
        let AuthResult::Failure { remaining_methods, partial_success: false } = &result else { return Ok(result) };
        refused_keys().insert(account, fingerprint(first.0.public_key()));
        if !remaining_methods.contains(&MethodKind::PublicKey) {
            return Ok(result);
        }
        tracing::info!(
            server = self.context.server(),
            "the server refused one of our two keys, so the other is offered"
        );
        self.hint = " (the next key was refused too)";
        self.by_key(second.0, second.1).await
    }

    async fn by_key(
        &mut self,
        key: &Arc<PrivateKey>,
        certificate: Option<&Certificate>,
    ) -> Result<AuthResult, ConnectError> {
        let (context, handle) = (self.context, &mut self.connection.handle);
        let (user, mut hash) = (&context.endpoint.user, key.algorithm().is_rsa().then_some(HashAlg::Sha512));
        if let Some(certificate) = certificate.cloned() {
            self.hint = " (`ssh-keygen -Lf` shows for whom and until when the certificate is valid)";
            return context
                .within(LOGIN_REPLY, handle.authenticate_certificate_with(user, certificate, hash, &mut KeySigner(key)))
                .await;
        }
        if hash.is_some() {
            match context.within("the server's signature algorithms", handle.best_supported_rsa_hash()).await? {
                Some(announced) => hash = announced,
                None if context.options.old_algorithms.iter().any(|name| name == "ssh-rsa") => hash = None,
                None => {
                    self.hint = " (it may be too old for our signature: if the key is right, add \"ssh-rsa\" to `old_algorithms`)";
                }
            }
        }
        context
            .within(LOGIN_REPLY, handle.authenticate_publickey(user, PrivateKeyWithHashAlg::new(Arc::clone(key), hash)))
            .await
    }

    async fn by_password(&mut self, password: &str) -> Result<AuthResult, ConnectError> {
        self.password_sent_by = Some(MethodKind::Password);
        let (context, handle) = (self.context, &mut self.connection.handle);
        let silence =
            match context.within(LOGIN_REPLY, handle.authenticate_password(&context.endpoint.user, password)).await {
                Ok(result) => return Ok(result),
                Err(silence) => silence,
            };
        // The library ignores a demand to change the password, which looks like a timeout. If the server replies to the
        // next request, it was such a demand.
        match tokio::time::timeout(context.limits.goodbye, handle.authenticate_none(&context.endpoint.user)).await {
            Ok(Ok(AuthResult::Success)) => Ok(AuthResult::Success),
            Ok(Ok(AuthResult::Failure { remaining_methods, .. })) if !remaining_methods.is_empty() => Err(context.protocol(format!(
                "it neither accepts nor rejects the password, as servers do when the password has expired{}; log in with `sftp` to change it",
                self.connection.events.notice()
            ))),
            _ => Err(silence),
        }
    }

    /// Logs in by keyboard-interactive, and gives the password to one question only. Returns `None` if the first
    /// question is not for the password and `has_other_way` is true.
    async fn by_dialog(
        &mut self,
        password: &str,
        has_other_way: bool,
        offered: &MethodSet,
    ) -> Result<Option<AuthResult>, ConnectError> {
        let (context, handle) = (self.context, &mut self.connection.handle);
        let is_chosen = context.password_method == Some(PasswordMethod::KeyboardInteractive);
        let mut answered: Option<String> = None;
        let mut step = context
            .within(LOGIN_REPLY, handle.authenticate_keyboard_interactive_start(&context.endpoint.user, None))
            .await?;
        for _ in 0..MAX_ROUNDS {
            let (prompts, instructions) = match step {
                Dialog::Success => return Ok(Some(AuthResult::Success)),
                Dialog::Failure { remaining_methods, partial_success } => {
                    return Ok(Some(AuthResult::Failure { remaining_methods, partial_success }));
                }
                Dialog::InfoRequest { prompts, instructions, .. } => (prompts, instructions),
            };
            let answers = match (prompts.as_slice(), &answered) {
                ([], _) => Vec::new(),
                ([only], None) if asks_for_password(&only.prompt) || is_chosen || !(only.echo || has_other_way) => {
                    answered = Some(only.prompt.clone());
                    self.password_sent_by = Some(MethodKind::KeyboardInteractive);
                    vec![password.to_owned()]
                }
                (_, None) if has_other_way => return Ok(None),
                // A server that asks the same again has rejected the answer.
                ([only], Some(before)) if only.prompt == *before => {
                    return Ok(Some(AuthResult::Failure {
                        remaining_methods: offered.clone(),
                        partial_success: false,
                    }));
                }
                (more, _) => {
                    let asked = excerpt(more.iter().fold(instructions, |all, one| all + " " + &one.prompt).as_bytes());
                    let advice = match (more, &answered) {
                        ([_], None) => "if it does, set `password_method = \"keyboard-interactive\"`; otherwise",
                        (_, None) => "the password is sent only if there is a single prompt, so",
                        (_, Some(_)) => "change an expired password with `sftp`, or",
                    };
                    return Err(context.protocol(format!("its login asks {asked:?}, which the password does not answer; {advice} ask the partner for a login by key")));
                }
            };
            step = context.within(LOGIN_REPLY, handle.authenticate_keyboard_interactive_respond(answers)).await?;
        }
        Err(context.protocol("it keeps sending login prompts; ask the partner for a login by key"))
    }

    /// Advice for the error message, if the server offers a method for the password that was not tried.
    fn other_method(&self, methods: &MethodSet, offered_before: &MethodSet) -> Option<String> {
        let (used, other) = match (self.password_sent_by, self.context.password_method) {
            (Some(MethodKind::KeyboardInteractive), _) | (None, Some(PasswordMethod::KeyboardInteractive)) => {
                ("keyboard-interactive", MethodKind::Password)
            }
            (_, Some(PasswordMethod::Password)) => ("password", MethodKind::KeyboardInteractive),
            _ => return None,
        };
        let name: &'static str = (&other).into();
        (methods.contains(&other) || offered_before.contains(&other)).then(|| {
            format!(" (only the method {used} was used; if the password is right, set `password_method = \"{name}\"`)")
        })
    }

    async fn rejection(&self, methods: &MethodSet, is_partial: bool, offered_before: &MethodSet) -> ConnectError {
        let (Connection { state, events, .. }, endpoint) = (&*self.connection, self.context.endpoint);
        let mut accepts = methods.iter().map(Into::into).collect::<Vec<&'static str>>().join(", ");
        // The library reports the end of the connection as a rejection without methods.
        if methods.is_empty() {
            let cause = state.cause_or("no reason was given").await;
            if events.login_refused.get().is_none() {
                return self
                    .context
                    .unreachable(format!("the connection ended during the login: {cause}{}", events.notice()));
            }
            accepts = format!("nothing else ({cause})");
        }
        let hint = if is_partial { " in addition (a key and a password can be set together)" } else { self.hint };
        let other_method = self.other_method(methods, offered_before).filter(|_| !is_partial).unwrap_or_default();
        ConnectError::Credential {
            server: self.context.server(),
            user: endpoint.user.clone(),
            secret: endpoint.secret.clone(),
            accepts: accepts + hint + &other_method + &events.notice(),
        }
    }
}
