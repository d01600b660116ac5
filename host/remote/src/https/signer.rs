//! Has the plugin say how a request is signed, and checks that against the manifest.
//!
//! The plugin sees a request before the credentials are added, and its headers are added after them, so that it can neither
//! read nor replace them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use data_encoding::{BASE64, HEXLOWER};
use sha2::{Digest as _, Sha256};
use time::OffsetDateTime;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use url::form_urlencoded;
use uuid::Uuid;
use waybill_rules::api::SigningTerms;

use super::account::{ApiAccount, Url};
use super::client::NoReply;
use super::signing::compute::{Computed, Inputs, compute};
use super::signing::describe::{SIGNED_TEXTS_HEADER, describe};
use super::signing::keys::{Key, read_all};
use crate::error::ConnectError;
use crate::transport::api::{ApiReply, Call, escaped, literal};
use crate::transport::new_file::{Content, NewFile};
use crate::transport::recipe::{
    DigestAlgorithm, Recipe, SIGNED_TEXTS_FOLLOW, SigningError, SigningMode, SigningPlugin, SigningStep,
    UnsignedRequest,
};
use crate::transport::signature::{BodyDigests, Signature};

/// The route of a request for an OAuth token.
const LOGIN: &str = "login";
/// A signature that has waited longer is made again, because servers refuse old ones.
const FRESH_FOR: Duration = Duration::from_secs(5);
/// 2026-03-02T08:15:00Z.
const REHEARSED_TIME: Duration = Duration::from_secs(1_772_439_300);
const REHEARSED_NONCE: &str = "00000000-0000-4000-8000-000000000000";

/// Signs the requests below one URL. It does nothing unless the manifest has `[api.signing]`.
pub(super) struct Signer(Option<Arc<Signing>>);

struct Signing {
    url: Url,
    terms: SigningTerms,
    plugin: Arc<dyn SigningPlugin>,
    mode: SigningMode,
    keys: BTreeMap<String, Key>,
    identity: String,
    /// What [`Computed::texts`] had for the latest request. It stays empty unless the mode is `Diagnosis`.
    last_texts: Mutex<Vec<String>>,
}

impl Signer {
    /// Reads the keys.
    pub(super) fn of(account: &ApiAccount, url: &Url) -> Result<Self, ConnectError> {
        let Some(terms) = account.routes.as_ref().and_then(|routes| routes.signing.clone()) else {
            return Ok(Self(None));
        };
        let (signing, mode) = (&account.signing, account.signing.mode);
        let plugin = signing.plugin.clone().ok_or_else(|| ConnectError::Protocol {
            server: url.origin.to_string(),
            why: "its requests must be signed, and this command does not load plugins; use `waybill partner check`"
                .to_owned(),
        })?;
        let (keys, secrets): (_, Vec<_>) = match mode {
            SigningMode::Real | SigningMode::Diagnosis => (
                read_all(&signing.keys)?,
                signing.keys.values().map(|key| key.secret.read()).collect::<Result<_, _>>()?,
            ),
            // No rehearsal gets the token of an earlier one.
            SigningMode::Rehearsal => (
                terms.keys.iter().map(|name| (name.clone(), Key::made_up())).collect(),
                vec![Uuid::new_v4().to_string()],
            ),
        };
        let identity = HEXLOWER.encode(&Sha256::digest(format!("{:?}", (signing, secrets))));
        Ok(Self(Some(Arc::new(Signing {
            url: url.clone(),
            terms,
            plugin,
            mode,
            keys,
            identity,
            last_texts: Mutex::default(),
        }))))
    }

    pub(super) const fn is_needed(&self) -> bool {
        self.0.is_some()
    }

    pub(super) fn is_diagnosing(&self) -> bool {
        self.0.as_ref().is_some_and(|signing| signing.mode == SigningMode::Diagnosis)
    }

    /// The end of an error about a refused request: what was signed for it, if a person is asking.
    pub(super) fn last_texts(&self) -> String {
        let Some(signing) = &self.0 else { return String::new() };
        let texts = signing.last_texts.lock().unwrap_or_else(PoisonError::into_inner);
        if texts.is_empty() { String::new() } else { format!("{SIGNED_TEXTS_FOLLOW}\n  {}", texts.join("\n  ")) }
    }

    /// A digest of the plugin, its settings and the keys. It must not be shown.
    pub(super) fn identity(&self) -> &str {
        self.0.as_ref().map_or("", |signing| &signing.identity)
    }

    /// Signs a request for a token. It has its form, but no secret header yet.
    pub(super) async fn sign_login(&self, call: &mut Call) -> Result<Signature, NoReply> {
        LOGIN.clone_into(&mut call.route);
        self.sign(call).await
    }

    /// Takes the call's signature if that is still fresh, and otherwise makes one.
    pub(super) async fn sign(&self, call: &mut Call) -> Result<Signature, NoReply> {
        let earlier = std::mem::take(&mut *call.signature);
        let is_fresh = earlier.made_at.is_some_and(|at| at.elapsed() < FRESH_FOR);
        let Some(signing) = self.0.as_ref().filter(|_| !is_fresh) else { return Ok(earlier) };
        let mut digests = earlier.body_digests;
        // The spool knows the checksum of the file, and of a chunk.
        if let [only] = call.body.as_slice() {
            digests.insert(DigestAlgorithm::Sha256, only.sha256().0.to_vec());
        }
        let (began, known) = (Instant::now(), digests.len());
        let mut signed = Box::pin(signing.sign(call, digests)).await;
        // While a large body was hashed, the signed time grew old. The second run has the digest at once.
        if let Ok(slow) = &signed
            && slow.body_digests.len() > known
            && began.elapsed() > FRESH_FOR
        {
            signed = Box::pin(signing.sign(call, slow.body_digests.clone())).await;
        }
        signed.map_err(|error| match error {
            SigningError::Permanent(why) => NoReply::Misconfigured(unsigned(call, &why)),
            SigningError::Temporary(why) => NoReply::Unreachable(unsigned(call, &why)),
        })
    }
}

fn unsigned(call: &Call, why: &str) -> String {
    format!("the request `{}` cannot be signed: {why}", call.route)
}

impl Signing {
    async fn sign(self: &Arc<Self>, call: &Call, digests: BodyDigests) -> Result<Signature, SigningError> {
        let recipe = self.plugin.recipe(self.request(call)).await?;
        self.check_names(&recipe, call).map_err(SigningError::Permanent)?;
        let (signing, body, is_login) = (Arc::clone(self), call.body.clone(), call.route == LOGIN);
        let abandoned = CancellationToken::new();
        let _ends_the_work = abandoned.clone().drop_guard();
        let work = tokio::task::spawn_blocking(move || signing.follow(&recipe, &body, is_login, digests, abandoned));
        work.await.map_err(|error| SigningError::Temporary(error.to_string()))?
    }

    fn request(&self, call: &Call) -> UnsignedRequest {
        let target = format!("{}{}", self.url.path, call.target);
        let (path, query) = target.split_once('?').map_or((target.as_str(), None), |(path, query)| (path, Some(query)));
        let mut headers: Vec<_> = (call.headers.iter())
            .map(|(name, value)| (name.to_string(), String::from_utf8_lossy(value.as_bytes()).into_owned()))
            .collect();
        headers.sort();
        #[expect(clippy::disallowed_methods, reason = "the partner compares this time with its own clock")]
        let time = OffsetDateTime::now_utc();
        let request = UnsignedRequest {
            route: call.route.clone(),
            method: call.method.to_string(),
            scheme: if self.url.origin.secure { "https" } else { "http" }.to_owned(),
            host: self.url.origin.authority(),
            path: if path.is_empty() { "/" } else { path }.to_owned(),
            query: query.map(str::to_owned),
            headers,
            body_bytes: if call.route == LOGIN { 0 } else { call.body.iter().map(NewFile::bytes).sum() },
            time,
            nonce: Uuid::new_v4().to_string(),
        };
        match self.mode {
            SigningMode::Real | SigningMode::Diagnosis => request,
            SigningMode::Rehearsal => UnsignedRequest {
                scheme: "https".to_owned(),
                host: "api.example.com".to_owned(),
                time: OffsetDateTime::UNIX_EPOCH + REHEARSED_TIME,
                nonce: REHEARSED_NONCE.to_owned(),
                ..request
            },
        }
    }

    fn check_names(&self, recipe: &Recipe, call: &Call) -> Result<(), String> {
        let mut seen = BTreeSet::new();
        for (name, _) in &recipe.outputs {
            let is_field = call.route == LOGIN && self.terms.login_fields.contains(name);
            let why = if !seen.insert(name.to_ascii_lowercase()) {
                "twice"
            } else if !is_field && !self.terms.headers.iter().any(|listed| listed.eq_ignore_ascii_case(name)) {
                "although [api.signing] in partner.toml does not list it for this request"
            } else if is_field && has_field(call, name) {
                "although the form has it already; remove it from destinations.toml"
            } else if is_field && recipe.steps.iter().any(|step| matches!(step, SigningStep::Body)) {
                "and so changes the body that it signs"
            } else {
                continue;
            };
            return Err(format!("the plugin sets {:?} {why}", name.chars().take(100).collect::<String>()));
        }
        Ok(())
    }

    /// This blocks.
    fn follow(
        &self,
        recipe: &Recipe,
        body: &[NewFile],
        is_login: bool,
        mut body_digests: BodyDigests,
        abandoned: CancellationToken,
    ) -> Result<Signature, SigningError> {
        let inputs =
            Inputs { keys: &self.keys, body, is_body_secret: is_login, body_digests: &mut body_digests, abandoned };
        let Computed { mut outputs, secrets, texts } = compute(recipe, inputs)?;
        if self.mode == SigningMode::Diagnosis {
            *self.last_texts.lock().unwrap_or_else(PoisonError::into_inner) = texts;
        }
        if self.mode == SigningMode::Rehearsal && !outputs.is_empty() {
            let (described, texts) = describe(recipe);
            outputs = described;
            outputs.push((SIGNED_TEXTS_HEADER.to_owned(), BASE64.encode(texts.as_bytes())));
        }
        let (fields, headers): (Vec<_>, _) =
            outputs.into_iter().partition(|(name, _)| is_login && self.terms.login_fields.contains(name));
        let form_fields = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
        Ok(Signature { made_at: Some(Instant::now()), headers, form_fields, secrets, body_digests })
    }
}

fn has_field(call: &Call, name: &str) -> bool {
    call.body.iter().any(|part| {
        matches!(&part.content, Content::Small(form) if form_urlencoded::parse(form).any(|(field, _)| field == name))
    })
}

impl Signature {
    /// The call must have all its other headers by now.
    pub(super) fn add_to(&self, call: &mut Call) -> Result<(), NoReply> {
        for (name, value) in &self.headers {
            if call.headers.contains_key(name) {
                let why = format!("the plugin sets {name}, which the route or the credentials have set already");
                return Err(NoReply::Misconfigured(unsigned(call, &why)));
            }
            call.set_header(name, value).map_err(|error| NoReply::Misconfigured(unsigned(call, &error.to_string())))?;
        }
        if !self.form_fields.is_empty() {
            call.body.push(literal(format!("&{}", self.form_fields).into()));
        }
        Ok(())
    }

    /// Some servers quote a signature that they refuse, as it was sent or escaped for JSON or a URL.
    pub(super) fn remove_from(&self, reply: &mut ApiReply) {
        // A later value may contain an earlier one.
        for secret in self.secrets.iter().rev() {
            let forms = [secret.clone(), secret.replace('/', "\\/"), secret.replace('+', "\\u002B"), escaped(secret)];
            for form in BTreeSet::from(forms) {
                reply.remove_secret(&form);
            }
        }
    }
}
