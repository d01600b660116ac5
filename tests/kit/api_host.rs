//! [`ApiHost`]: a running host that serves the HTTP API, with curl as its client.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, reason = "a panic is the failed test")]

use std::ops::Deref;
use std::process::Command;

use serde_json::{Value, json};

use crate::services::free_port;
use crate::sftp_partner::KEEPS;
use crate::{Installation, Process, SftpPartner, extra_tool, repository};

/// An [`SftpPartner`] whose host is running and listens for HTTP, with a client in the role admin.
pub struct ApiHost {
    pub host: Process,
    pub admin: ApiClient,
    pub acme: SftpPartner,
}

/// Calls the API with one token.
#[derive(Clone)]
pub struct ApiClient {
    pub url: String,
    pub token: String,
}

/// An HTTP response. `json` is null if the body is not JSON.
#[derive(Debug)]
pub struct Reply {
    pub status: u16,
    pub headers: Value,
    pub text: String,
    pub json: Value,
}

impl Deref for ApiHost {
    type Target = SftpPartner;

    fn deref(&self) -> &SftpPartner {
        &self.acme
    }
}

impl ApiHost {
    pub async fn start() -> anyhow::Result<Self> {
        let acme = SftpPartner::new(&[KEEPS]).await?;
        acme.rule("acme", "scope = ['a', 'who']");
        Self::of(acme, "corrections = true").await
    }

    /// Starts the host. `http` holds further keys of `[http]`, and any tables after it.
    pub async fn of(acme: SftpPartner, http: &str) -> anyhow::Result<Self> {
        let admin = listen(&acme, "waybill.toml", http)?;
        let host = acme.host().await?;
        host.logs("listening on").await?;
        Ok(Self { host, admin, acme })
    }

    /// Closes only the problem of a job, which no command does.
    pub fn dismiss(&self, job: &str) -> Reply {
        self.admin.post("/v1/dismissals", &json!({ "jobs": [job], "reason": "seen" }))
    }

    /// A client with a new token, made with these options of `token create`.
    pub fn client(&self, options: &str) -> ApiClient {
        ApiClient {
            url: self.admin.url.clone(),
            token: self.ok(&format!("waybill token create {options}")).stdout.trim().to_owned(),
        }
    }
}

/// Writes a configuration with `[http]` into this file, and makes a token for an admin. `URL` stands for the host's address.
pub fn listen(installation: &Installation, file: &str, http: &str) -> anyhow::Result<ApiClient> {
    let address = format!("127.0.0.1:{}", free_port()?);
    let url = format!("http://{address}");
    std::fs::write(
        installation.path(file),
        format!(
            "{}\n[http]\nlisten = '{address}'\n{}\n",
            installation.read("waybill.toml")?,
            http.replace("URL", &url)
        ),
    )?;
    Ok(ApiClient {
        url,
        token: installation.ok("waybill token create rosa --role admin --all-tenants").stdout.trim().to_owned(),
    })
}

impl ApiClient {
    pub fn get(&self, path: &str) -> Reply {
        self.send("GET", path, "", &[])
    }

    pub fn post(&self, path: &str, body: &Value) -> Reply {
        self.send("POST", path, &body.to_string(), &[&new_key()])
    }

    pub fn send(&self, method: &str, path: &str, body: &str, headers: &[&str]) -> Reply {
        let mut curl = Command::new("/usr/bin/curl");
        curl.env_clear().args(["-sg", "-X", method, "-w", "%{stderr}[\"%{http_code}\", %{header_json}]", "-H"]);
        curl.arg(format!("Authorization: Bearer {}", self.token))
            .args(headers.iter().flat_map(|header| ["-H", header]));
        let output = curl
            .args(["-H", "Content-Type: application/json", "--data-raw", body, &format!("{}{path}", self.url)])
            .output()
            .unwrap();
        let (status, headers): (String, Value) = serde_json::from_slice(&output.stderr).unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        Reply { status: status.parse().unwrap(), headers, json: text.parse().unwrap_or_default(), text }
    }

    /// A job that stays queued.
    #[track_caller]
    pub fn queued(&self) -> String {
        self.post("/v1/jobs", &json!({ "destination": "acme", "not_before": "2999-01-01T01:00:00+01:00" }))
            .is(201, &[])
            .at("/job")
    }

    /// The start of a script whose commands go through the API with this token.
    pub fn environment(&self) -> String {
        format!(
            "unset WAYBILL_DATABASE_URL WAYBILL_AS; export WAYBILL_SERVER={} WAYBILL_TOKEN={};",
            self.url, self.token
        )
    }

    /// A command that creates jobs with the keys 1 to `count`.
    pub fn creating(&self, destination: &str, count: usize) -> String {
        let Self { url, token } = self;
        format!(
            r#"for n in {{1..{count}}}; do
                 [ $n = 1 ] || echo next
                 echo "url {url}/v1/jobs"$'\n'fail$'\n'"oauth2-bearer {token}"$'\n'"header Idempotency-Key:{destination}$n"
                 echo 'data {{"destination":"{destination}","delivery_key":"{destination}'$n'"}}'
               done | curl -sS --fail-early -K - >/dev/null"#
        )
    }
}

impl Reply {
    /// Checks the status, and that the body contains all of `parts`.
    #[track_caller]
    #[expect(clippy::return_self_not_must_use, reason = "most callers want only the check")]
    pub fn is(self, status: u16, parts: &[&str]) -> Self {
        assert!(
            self.status == status && parts.iter().all(|part| self.text.contains(part)),
            "not {status} {parts:?}: {} {}",
            self.status,
            self.text
        );
        self
    }

    /// Checks the status, and the code of the refusal.
    #[track_caller]
    #[expect(clippy::return_self_not_must_use, reason = "most callers want only the check")]
    pub fn refuses(self, status: u16, code: &str) -> Self {
        assert_eq!(self.at("/code"), code, "{}", self.text);
        self.is(status, &[])
    }

    #[track_caller]
    pub fn at(&self, pointer: &str) -> String {
        self.json.pointer(pointer).and_then(Value::as_str).expect(&self.text).to_owned()
    }

    #[track_caller]
    pub fn header(&self, name: &str) -> &str {
        self.headers[name][0].as_str().unwrap()
    }
}

pub fn new_key() -> String {
    format!("Idempotency-Key: {}", uuid::Uuid::new_v4())
}

/// Starts `tests/tools/receiver.py`, which logs webhooks, and returns its address too.
pub async fn receiver(installation: &Installation) -> anyhow::Result<(Process, String)> {
    let (root, port) = (repository().display().to_string(), free_port()?);
    let python = extra_tool("target/tools/python/bin/python");
    let receiver = installation.start(&format!("exec {python} {root}/tests/tools/receiver.py {port}"))?;
    receiver.logs("ready").await?;
    Ok((receiver, format!("http://127.0.0.1:{port}")))
}

/// The lines of a log that are JSON.
pub fn documents(process: &Process) -> Vec<Value> {
    process.log().lines().filter_map(|line| line.parse().ok()).collect()
}

/// Queues jobs while no worker runs.
pub async fn backlog(acme: &SftpPartner, destination: &str, jobs: usize) -> anyhow::Result<()> {
    acme.serve(&[destination]).await?.stop();
    let api = listen(acme, "api.toml", "requests_per_second = 10000")?;
    let host = acme.start("exec waybill serve --roles api --config api.toml")?;
    host.logs("listening on").await?;
    acme.ok(&api.creating(destination, jobs));
    host.stop();
    Ok(())
}
