//! [`HttpsApi`]: a partner's API in this process, over TLS, which fails where it is told to and logs every request.
//!
//! | route | does |
//! | --- | --- |
//! | `POST /imports` | imports the body under its idempotency key |
//! | `POST /uploads`, `PUT /uploads/ID`, `POST /uploads/ID/commit` | the same in three steps |
//! | `GET /imports/KEY`, `GET /uploads/ID` | says whether it was imported |
//! | `POST /files`, `PATCH /files/ID`, `HEAD /files/ID` | takes chunks as tus does, and imports them with the last byte |
//! | `POST /token` | issues a token to the client `us` |
//!
//! It imports a key as often as it is asked to, so that a repeated request shows.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a panic is the failed test")]

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use data_encoding::BASE64;
use tokio_rustls::TlsAcceptor;
use waybill_simulated::http::{HttpServer, Reply, Request};
use waybill_simulated::{Gate, When};

use crate::Installation;
use crate::certificates::Authority;

/// The password, the token and the client secret. It is distinctive, so that tests can search for leaks.
pub const SECRET: &str = "canary-api-4d2e";

/// The routes for an upload in chunks.
pub const TUS_ROUTES: &str = "
    [api.stage.create]
    request = 'POST /files'
    headers.Upload-Length = '{bytes}'
    body = ''
    keep.id = 'header:Location'
    [api.stage.chunk]
    request = 'PATCH /files/{id}'
    chunk_bytes = 4
    headers.Upload-Offset = '{chunk_offset}'
    headers.Upload-Checksum = 'sha256 {chunk_sha256_base64}'
    delivered = [204]
    field = 'header:Upload-Offset'
    delivered_values = ['{chunk_end}']
    [api.commit]
    request = 'PATCH /files/{id}'
    headers.Upload-Offset = '{chunk_offset}'
    delivered = [204]
    field = 'header:Upload-Offset'
    delivered_values = ['{bytes}']
    [api.status]
    request = 'HEAD /files/{id}'
    delivered = [200]
    field = 'header:Upload-Offset'
    total = 'header:Upload-Length'
    absent = [404]";

#[derive(Debug, Clone)]
pub enum Fault {
    /// The connection ends without a reply.
    Cut,
    /// The reply has this status, and quotes our credentials.
    Status(u16),
    /// The reply is 429, and asks to wait for this many seconds.
    RetryAfter(u32),
    Wait(Gate),
    Reply(Reply),
}

#[derive(Debug, Clone)]
pub struct Logged {
    pub request: Request,
    /// What this request imported.
    pub imported: Option<Bytes>,
}

type Hook = Box<dyn FnMut(When, &Request) -> Option<Fault> + Send>;

#[derive(Default)]
struct State {
    log: Vec<Logged>,
    hooks: Vec<Hook>,
    uploads: Vec<Bytes>,
    /// Each upload in chunks, with its announced length.
    files: Vec<(Vec<u8>, usize)>,
    /// A client certificate takes the place of other credentials.
    trusts_clients: bool,
}

pub struct HttpsApi {
    server: HttpServer,
    state: Arc<Mutex<State>>,
    /// The file in the installation with the authority that signed its certificate.
    pub ca_file: String,
}

impl HttpsApi {
    /// Writes the secret into the installation's file `api.secret`.
    pub async fn start(installation: &Installation) -> anyhow::Result<Self> {
        Self::serve(installation, false).await
    }

    /// It accepts only the certificate that it writes into `client.pem`, with the key `client.key`.
    pub async fn demanding_a_certificate(installation: &Installation) -> anyhow::Result<Self> {
        Self::serve(installation, true).await
    }

    async fn serve(installation: &Installation, trusts_clients: bool) -> anyhow::Result<Self> {
        let authority = Authority::new("the API's authority")?;
        let (own, client) = (authority.signed(&["127.0.0.1"])?, authority.signed(&["us.example"])?);
        let tls = if trusts_clients { own.serving_clients_of(&authority)? } else { own.serving()? };
        let state = Arc::new(Mutex::new(State { trusts_clients, ..State::default() }));
        let shared = Arc::clone(&state);
        let server =
            HttpServer::start(Some(TlsAcceptor::from(tls)), move |request| answer(Arc::clone(&shared), request))
                .await?;
        let ca_file = format!("api-{}.pem", server.port());
        std::fs::write(installation.path(&ca_file), authority.pem())?;
        installation.ok(&format!("umask 077; echo {SECRET} >api.secret"));
        if trusts_clients {
            installation.ok(&format!(
                "umask 077; echo '{}' >client.pem; echo '{}' >client.key",
                client.pem(),
                client.key_pem()
            ));
        }
        Ok(Self { server, state, ca_file })
    }

    pub fn url(&self) -> String {
        format!("https://127.0.0.1:{}", self.server.port())
    }

    /// Options of `partner add` for `POST /imports`, without credentials and without the status route.
    pub fn address(&self) -> String {
        format!("--to {}/imports --ca-file {} --delivered 201 --refused 422", self.url(), self.ca_file)
    }

    /// Replaces the routes that `partner add` has written for a partner.
    pub fn set_routes(installation: &Installation, partner: &str, routes: &str) -> anyhow::Result<()> {
        let manifest = format!("partners/{partner}/partner.toml");
        let text = installation.read(&manifest)?;
        let tables: Vec<_> = text.split("\n[").filter(|table| !table.starts_with("api")).collect();
        Ok(std::fs::write(installation.path(&manifest), tables.join("\n[") + routes)?)
    }

    /// Adds a hook, which is called before and after each request takes effect.
    pub fn hook(&self, hook: impl FnMut(When, &Request) -> Option<Fault> + Send + 'static) {
        self.state.lock().unwrap().hooks.push(Box::new(hook));
    }

    pub fn clear_hooks(&self) {
        self.state.lock().unwrap().hooks.clear();
    }

    /// Injects a fault into the next request with this method whose target has this ending.
    pub fn once(&self, when: When, (method, end): (&'static str, &'static str), fault: Fault) {
        let mut fault = Some(fault);
        self.hook(move |now, request| {
            fault.take_if(|_| now == when && request.method == method && request.target.ends_with(end))
        });
    }

    /// Every request that has arrived whole, in their order.
    pub fn log(&self) -> Vec<Logged> {
        self.state.lock().unwrap().log.clone()
    }

    /// The requests that had this idempotency key.
    pub fn commits(&self, key: &str) -> Vec<Logged> {
        self.log().into_iter().filter(|logged| key_of(&logged.request) == Some(key)).collect()
    }

    /// What was imported under this key, once for each import.
    pub fn imports(&self, key: &str) -> Vec<Bytes> {
        self.commits(key).into_iter().filter_map(|logged| logged.imported).collect()
    }
}

pub fn key_of(request: &Request) -> Option<&str> {
    request.header("Idempotency-Key")
}

async fn answer(state: Arc<Mutex<State>>, request: Request) -> Option<Reply> {
    let place = {
        let log = &mut state.lock().unwrap().log;
        log.push(Logged { request: request.clone(), imported: None });
        log.len() - 1
    };
    let mut reply = None;
    for when in [When::Before, When::After] {
        let fault = state.lock().unwrap().hooks.iter_mut().find_map(|hook| hook(when, &request));
        match fault {
            Some(Fault::Cut) => return None,
            Some(Fault::Status(status)) => {
                let quoted =
                    Reply::new(status, format!("you sent {}", request.header("Authorization").unwrap_or("nothing")));
                return Some(Reply { headers: vec![("Location".to_owned(), request.target)], ..quoted });
            }
            Some(Fault::RetryAfter(seconds)) => {
                return Some(Reply {
                    headers: vec![("Retry-After".to_owned(), seconds.to_string())],
                    ..Reply::new(429, "")
                });
            }
            Some(Fault::Reply(reply)) => return Some(reply),
            Some(Fault::Wait(gate)) => gate.pass().await,
            None => {}
        }
        reply.get_or_insert_with(|| state.lock().unwrap().carry_out(&request, place));
    }
    reply
}

impl State {
    fn carry_out(&mut self, request: &Request, place: usize) -> Reply {
        let basic = format!("Basic {}", BASE64.encode(format!("us:{SECRET}").as_bytes()));
        let given = request.header("Authorization").unwrap_or_default();
        let is_known = self.trusts_clients
            || request.header("X-Api-Key") == Some(SECRET)
            || [basic, format!("Bearer {SECRET}"), format!("Bearer issued-{SECRET}")]
                .iter()
                .any(|known| known == given);
        let segments: Vec<&str> = request.target.split('/').skip(1).collect();
        let upload = |id: &str| id.parse::<usize>().unwrap();
        let imported = match (request.method.as_str(), &segments[..]) {
            _ if !is_known => return Reply::new(401, r#"{"error": "invalid_client"}"#),
            ("POST", ["token"]) if request.body.starts_with(b"grant_type=client_credentials") => {
                return Reply::new(200, format!(r#"{{"access_token": "issued-{SECRET}", "expires_in": 600}}"#));
            }
            ("POST", ["imports"]) => request.body.clone(),
            ("POST", ["uploads", id, "commit"]) => self.uploads[upload(id)].clone(),
            ("POST", ["uploads"]) => {
                self.uploads.push(Bytes::new());
                return Reply::new(201, format!(r#"{{"id": "{}"}}"#, self.uploads.len() - 1));
            }
            ("PUT", ["uploads", id]) => {
                self.uploads[upload(id)] = request.body.clone();
                return Reply::new(204, "");
            }
            ("POST", ["files"]) => {
                let headers = vec![("Location".to_owned(), format!("/files/{}", self.files.len()))];
                self.files.push((request.body.to_vec(), request.header("Upload-Length").unwrap().parse().unwrap()));
                return Reply { headers, ..Reply::new(201, "") };
            }
            ("PATCH" | "HEAD", ["files", id]) => return self.continue_file(id, request, place),
            ("GET", ["imports", key]) if self.has(key) => return Reply::new(200, r#"{"state": "imported"}"#),
            ("GET", ["uploads", id]) if self.has_committed(id) => return Reply::new(200, ""),
            _ => return Reply::new(404, ""),
        };
        self.log[place].imported = Some(imported);
        Reply::new(201, "")
    }

    fn continue_file(&mut self, id: &str, request: &Request, place: usize) -> Reply {
        let Some((stored, length)) = id.parse::<usize>().ok().and_then(|id| self.files.get_mut(id)) else {
            return Reply::new(404, "");
        };
        let checksum = format!("sha256 {}", BASE64.encode(&<sha2::Sha256 as sha2::Digest>::digest(&request.body)));
        let status = if request.method == "HEAD" {
            200
        } else if request.header("Upload-Offset") != Some(&stored.len().to_string()) {
            409
        } else if request.header("Upload-Checksum").is_some_and(|given| given != checksum) {
            460
        } else {
            stored.extend(&request.body);
            self.log[place].imported = (stored.len() >= *length).then(|| stored.clone().into());
            204
        };
        let headers = [("Upload-Offset", stored.len()), ("Upload-Length", *length)];
        Reply {
            headers: headers.map(|(name, bytes)| (name.to_owned(), bytes.to_string())).into(),
            ..Reply::new(status, "")
        }
    }

    fn has_committed(&self, id: &str) -> bool {
        self.log
            .iter()
            .any(|logged| logged.imported.is_some() && logged.request.target == format!("/uploads/{id}/commit"))
    }

    fn has(&self, key: &str) -> bool {
        self.log.iter().any(|logged| logged.imported.is_some() && key_of(&logged.request) == Some(key))
    }
}
