//! The API of the guide to imports. It assigns the ids, refuses rows whose name is `bad`, and lists one refusal on each page.
//! At a row whose name is `fatal` the import fails. It then keeps the rows before that one, and lists no refusals.
//!
//! It ignores idempotency keys, so that a repeated commit shows.

use std::sync::{Arc, Mutex, MutexGuard};

use serde_json::{Value, json};
use waybill_simulated::http::{HttpServer, Reply, Request};

/// What happens to a request instead of its usual reply.
pub enum Mishap {
    Reply(Reply),
    /// It does not arrive.
    Lost,
    /// It takes effect, and its reply is lost.
    Unanswered,
}

#[derive(Default)]
pub struct Import {
    pub label: String,
    pub rows: Vec<String>,
    pub commits: usize,
    /// How often it was asked about since its commit. It is done from the second time on.
    asked: usize,
}

impl Import {
    /// The rows that come before any failure.
    fn processed(&self) -> impl Iterator<Item = &String> + Clone {
        self.rows.iter().take_while(|row| !row.ends_with(",fatal"))
    }
}

#[derive(Default)]
pub struct State {
    pub imports: Vec<Import>,
    /// The method and target of each request.
    pub log: Vec<String>,
    mishaps: Vec<(String, Mishap)>,
}

pub struct ImportApi {
    server: HttpServer,
    state: Arc<Mutex<State>>,
}

impl ImportApi {
    pub async fn start(most_rows: usize) -> anyhow::Result<Self> {
        let state = Arc::<Mutex<State>>::default();
        let shared = Arc::clone(&state);
        let answer = move |request| std::future::ready(shared.lock().unwrap().answer(&request, most_rows));
        Ok(Self { server: HttpServer::start(None, answer).await?, state })
    }

    pub fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.server.port())
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Applies the mishap to the next request whose method and target begin with `request`.
    pub fn once(&self, request: &str, mishap: Mishap) {
        self.state().mishaps.push((request.to_owned(), mishap));
    }

    pub fn replies_once(&self, request: &str, body: &Value) {
        self.once(request, Mishap::Reply(Reply::new(200, body.to_string())));
    }

    pub fn throttles_once(&self, request: &str) {
        let headers = vec![("Retry-After".to_owned(), "1".to_owned())];
        self.once(request, Mishap::Reply(Reply { headers, ..Reply::new(429, "") }));
    }

    /// The keys of the rows that it has taken, each as often as it was taken.
    pub fn taken(&self) -> Vec<usize> {
        let state = self.state();
        let rows =
            state.imports.iter().flat_map(|import| std::iter::repeat_n(import.processed(), import.commits)).flatten();
        let mut keys: Vec<_> = rows.filter_map(|row| row.strip_suffix(",good")?.parse().ok()).collect();
        keys.sort_unstable();
        keys
    }
}

impl State {
    pub fn has_met_all_mishaps(&self) -> bool {
        self.mishaps.is_empty()
    }

    fn answer(&mut self, request: &Request, most_rows: usize) -> Option<Reply> {
        let line = format!("{} {}", request.method, request.target);
        let mishap = self.mishaps.iter().position(|(start, _)| line.starts_with(start));
        self.log.push(line);
        match mishap.map(|at| self.mishaps.remove(at).1) {
            Some(Mishap::Reply(reply)) => Some(reply),
            Some(Mishap::Lost) => None,
            Some(Mishap::Unanswered) => self.carry_out(request, most_rows).and(None),
            None => Some(
                self.carry_out(request, most_rows)
                    .map_or(Reply::new(404, ""), |body| Reply::new(200, body.to_string())),
            ),
        }
    }

    fn carry_out(&mut self, request: &Request, most_rows: usize) -> Option<Value> {
        let body = serde_json::from_slice::<Value>(&request.body).unwrap_or_default();
        if request.method == "POST" {
            self.imports.push(Import { label: body["label"].as_str()?.to_owned(), ..Import::default() });
            return Some(json!({ "id": format!("imp{}", self.imports.len() - 1) }));
        }
        let mut parts = request.target.strip_prefix("/imports/imp")?.split(['/', '=']);
        let import = self.imports.get_mut(parts.next()?.parse::<usize>().ok()?)?;
        match (request.method.as_str(), parts.next()) {
            ("PUT", Some("rows")) => {
                import.rows.extend(String::from_utf8_lossy(&request.body).lines().skip(1).map(str::to_owned));
            }
            ("PATCH", None) if body["state"] == "closed" && import.rows.len() <= most_rows => import.commits += 1,
            ("GET", None) => import.asked += import.commits,
            ("GET", Some("errors" | "errors?cursor" | "errors?offset")) => {
                // Until it is done, it knows of no errors.
                let bad: Vec<_> = import
                    .rows
                    .iter()
                    .filter_map(|row| row.strip_suffix(",bad").filter(|_| import.asked > 1))
                    .collect();
                let at: usize = parts.next().unwrap_or("0").parse().ok()?;
                let errors = Vec::from_iter(bad.get(at).map(|id| json!({ "id": id, "message": "no such name" })));
                return Some(
                    json!({ "errors": errors, "total": bad.len(), "next": (at + 1 < bad.len()).then_some(at + 1) }),
                );
            }
            _ => return None,
        }
        let processed = import.processed().count();
        let state = if import.commits == 0 {
            "open"
        } else if import.asked > 0 && processed < import.rows.len() {
            return Some(json!({ "state": "Failed", "processed": processed, "message": "The disk is full" }));
        } else if import.asked > 1 {
            "done"
        } else {
            "queued"
        };
        Some(json!({ "state": state }))
    }
}
