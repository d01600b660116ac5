//! An API client that expects hosts to be down at times.

use std::time::Duration;

use anyhow::Context as _;
use serde_json::{Value, json};
use waybill_tests::api_host::ApiClient;
use waybill_tests::wait;

use super::history;

pub struct Api {
    http: reqwest::Client,
    hosts: Vec<ApiClient>,
}

pub enum Answer {
    Done(Value),
    Refused(Value),
    /// No response came, so the request may have taken effect.
    Lost(String),
}

pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub fn decision(field: &str, delivered: bool) -> Value {
    json!({ field: if delivered { "completed" } else { "not_delivered" }, "reason": "asked", "evidence": "their log" })
}

impl Api {
    pub fn new(hosts: Vec<ApiClient>) -> anyhow::Result<Self> {
        waybill_web::client::choose_tls_provider();
        let http = reqwest::Client::builder().no_proxy().pool_max_idle_per_host(0).timeout(Duration::from_secs(3));
        Ok(Self { http: http.build()?, hosts })
    }

    /// One try at one host. `request` is a method and a path. A body that is a string is sent as a file.
    pub async fn send(&self, host: usize, request: &str, body: &Value, key: &str, etag: Option<&str>) -> Answer {
        let ((method, path), host) = (request.split_once(' ').unwrap(), &self.hosts[host % self.hosts.len()]);
        let mut request =
            self.http.request(method.parse().unwrap(), format!("{}/v1/{path}", host.url)).bearer_auth(&host.token);
        if method != "GET" {
            request = request.header("Idempotency-Key", key);
            request = match body {
                Value::String(file) => request.body(file.clone()),
                fields => request.json(fields),
            };
        }
        if let Some(etag) = etag {
            request = request.header("If-Match", etag);
        }
        let reply = async {
            let reply = request.send().await?;
            reqwest::Result::Ok((reply.status(), reply.json::<Value>().await?))
        };
        match reply.await {
            Ok((status, json)) if status.is_success() => Answer::Done(json),
            Ok((status, json)) if status.is_client_error() && json["retry"] != true && json["code"] != "NotKnown" => {
                Answer::Refused(json)
            }
            lost => Answer::Lost(format!("{lost:?}")),
        }
    }

    pub async fn once(&self, host: usize, request: &str, body: &Value, etag: Option<&str>) -> Answer {
        self.send(host, request, body, &uuid::Uuid::new_v4().to_string(), etag).await
    }

    /// Repeats the request under one key, host by host, until it is done.
    pub async fn insist(&self, request: &str, body: &Value) -> anyhow::Result<Value> {
        let (key, mut host, mut why) = (uuid::Uuid::new_v4().to_string(), 0, String::new());
        let done = wait::until(request, async || {
            match self.send(host, request, body, &key, None).await {
                Answer::Done(json) => return Ok(Some(json)),
                Answer::Refused(json) => anyhow::bail!("{request} {body}: {json}"),
                Answer::Lost(cause) => (host, why) = (host + 1, cause),
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
            Ok(None)
        });
        done.await.context(why)
    }

    pub async fn get(&self, path: &str) -> anyhow::Result<Value> {
        self.insist(&format!("GET {path}"), &Value::Null).await
    }

    /// The jobs that send single files, newest first.
    pub async fn jobs(&self, filter: &str) -> anyhow::Result<Vec<Value>> {
        Ok(self
            .all_jobs(filter)
            .await?
            .into_iter()
            .filter(|job| !history::APART.contains(&text(&job["destination_name"])))
            .collect())
    }

    pub async fn all_jobs(&self, filter: &str) -> anyhow::Result<Vec<Value>> {
        self.all("jobs", filter).await
    }

    /// The items of all pages of a list.
    pub async fn all(&self, list: &str, filter: &str) -> anyhow::Result<Vec<Value>> {
        let (mut all, mut cursor) = (Vec::new(), String::new());
        loop {
            let mut page = self.get(&format!("{list}?limit=100&{filter}{cursor}")).await?;
            all.append(page["items"].as_array_mut().unwrap());
            let Some(next) = page["next"].as_str() else { return Ok(all) };
            cursor = format!("&cursor={next}");
        }
    }

    pub async fn explain(&self, job: &Value) -> anyhow::Result<Value> {
        self.get(&format!("jobs/{}/explanation", text(&job["job"]))).await
    }

    pub async fn create(&self, destination: &str, key: &str) -> anyhow::Result<Value> {
        self.create_with(destination, key, &[]).await
    }

    /// `times`: such as a deadline, by the names of their fields. The key tells whether the job sends a finished file.
    pub async fn create_with(&self, destination: &str, key: &str, times: &[(&str, String)]) -> anyhow::Result<Value> {
        if let Some(file) = history::upload(key) {
            let times: Vec<_> = times.iter().map(|(name, time)| format!("&{name}={time}")).collect();
            let request = format!("POST files?destination={destination}&delivery_key={key}{}", times.concat());
            return self.insist(&request, &file.into()).await;
        }
        let mut job = json!({ "destination": destination, "delivery_key": key, "scope": { "tag": key } });
        for (name, time) in times {
            job[name] = time.as_str().into();
        }
        self.insist("POST jobs", &job).await
    }

    pub async fn resume(&self, destination: &str) -> Answer {
        self.once(0, &format!("POST destinations/{destination}/resume"), &json!({}), None).await
    }

    pub fn first_host(&self) -> &ApiClient {
        &self.hosts[0]
    }
}
