//! An operation's method and path, and who may call it.

use waybill_rules::access::AccessRole;
use waybill_rules::job::status::Role;

#[derive(Debug, Clone, Copy)]
#[expect(clippy::struct_excessive_bools, reason = "independent properties")]
pub struct Route {
    /// The operation's name in the audit, and its `operationId`.
    pub name: &'static str,
    pub method: &'static str,
    /// The path below `/v1`. `{field}` stands for that field of the request.
    pub path: &'static str,
    pub role: AccessRole,
    /// Another role that is enough. The operation may ask for one of the two in some cases.
    pub other_role: Option<AccessRole>,
    pub scope: Scope,
    /// True of a list that covers every tenant that the caller may see, unless the request names one.
    pub spans_tenants: bool,
    /// The database role with the fewest rights that can run the operation.
    pub login: Role,
    /// The HTTP status of a success.
    pub status: u16,
    /// If the response has one of these values as its `outcome`, the status is 202 instead.
    pub pending: &'static [&'static str],
    /// True if the operation needs bundles or a partner's credentials, which only a worker has.
    pub at_worker: bool,
    /// True if the response holds a secret or a tenant's data, and so must never be stored.
    pub confidential: bool,
    /// A delivery key means its latest job. Other changes refuse a key that has several jobs.
    pub changes_latest_job: bool,
    /// True if the operation's own statement writes its idempotency key and its entry in the audit.
    pub atomic: bool,
    /// True if the request's body is a file, and its fields are in the query string.
    pub takes_file: bool,
    /// True if the body of the response is a file.
    pub gives_file: bool,
    /// True of a read that is recorded in the audit, as every change is.
    pub audited: bool,
    /// True of a `POST` that changes nothing.
    pub only_reads: bool,
    /// The largest body of a request, unless that is a file.
    pub most_body_bytes: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// The role is needed for the one tenant that the request is about.
    Tenant,
    /// The operation covers those tenants for which the caller has the role.
    Granted,
    /// The role is needed for all tenants.
    Installation,
}

/// How an operation serves a token that is limited to destinations.
///
/// This is not part of [`Route`], because one route is often written as a variation of another, and would inherit it by
/// accident.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Limiting {
    /// Such a token cannot use it.
    Refused,
    /// It concerns nothing but the `job`, `destination` or `answer` that the request names. Such a token must name one.
    BySubject,
    /// It leaves out whatever is not at `Context::destinations`.
    ByFilter,
    /// It tells only of the caller.
    NotNeeded,
}

impl Route {
    pub const SMALL_BODY_BYTES: usize = 64 << 10;

    pub(crate) const fn get(name: &'static str, path: &'static str) -> Self {
        Self { method: "GET", login: Role::Reader, ..Self::post(name, path, AccessRole::Reader) }
    }

    pub(crate) const fn post(name: &'static str, path: &'static str, role: AccessRole) -> Self {
        Self {
            name,
            method: "POST",
            path,
            role,
            other_role: None,
            scope: Scope::Tenant,
            spans_tenants: false,
            login: Role::Api,
            status: 200,
            pending: &[],
            at_worker: false,
            confidential: false,
            changes_latest_job: false,
            atomic: false,
            takes_file: false,
            gives_file: false,
            audited: false,
            only_reads: false,
            most_body_bytes: Self::SMALL_BODY_BYTES,
        }
    }

    /// For a list that needs only the role reader, and that reads `Context::tenants`.
    pub(crate) const fn across_tenants(self) -> Self {
        Self { spans_tenants: true, ..self }
    }

    /// The roles of which a caller needs one, in words.
    pub fn roles(&self) -> String {
        self.other_role
            .iter()
            .fold(self.role.as_str().to_owned(), |first, other| format!("{first} or {}", other.as_str()))
    }

    /// True for retry, resend, settle, give up and resume. A verb has a plan. It is about a whole delivery, so it
    /// decides by itself which job a key means.
    pub fn is_verb(&self) -> bool {
        self.name.starts_with("action.")
    }

    /// True if its dry run returns a `plan_code`, which a later request can confirm.
    pub fn has_plan(&self) -> bool {
        self.is_verb() || self.name == "row.decide"
    }

    /// True if a form shows the result of a dry run before it acts.
    pub fn has_preview(&self) -> bool {
        self.has_plan() || self.name == "answer.tie"
    }

    pub fn has_json_body(&self) -> bool {
        self.method != "GET" && !self.takes_file
    }

    /// True if the operation changes something. The method does not show that, because a read whose input is too long
    /// for a URL is posted too.
    pub fn writes(&self) -> bool {
        self.method != "GET" && !self.only_reads
    }

    /// The fields that are part of the path.
    pub fn path_fields(&self) -> impl Iterator<Item = &'static str> {
        self.path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'))
    }
}
