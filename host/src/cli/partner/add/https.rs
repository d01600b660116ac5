//! What only an API needs: its credentials, and what the partner says that its statuses mean.

use std::path::PathBuf;

use toml::Value;

use super::access::{Entries, absolute};
use super::prompt::{Prompt, existing_file};
use crate::cli::arguments::UsageError;

#[derive(Debug, Default, clap::Args)]
pub(super) struct HttpsOptions {
    /// API: the method of the request that delivers the file [default: POST].
    #[arg(long, value_parser = ["POST", "PUT"], ignore_case = true)]
    method: Option<String>,
    /// API: the HTTP status codes that mean the partner received the file, such as 200,201.
    #[arg(long, value_name = "STATUSES", value_delimiter = ',')]
    delivered: Vec<u16>,
    /// API: the HTTP status codes that guarantee the partner stored nothing, such as 400,422,429.
    #[arg(long, value_name = "STATUSES", value_delimiter = ',')]
    refused: Vec<u16>,
    /// API: a request that returns 200 if the partner has a delivery and 404 if not, such as `GET /imports/{key}`.
    #[arg(long, value_name = "REQUEST")]
    status_route: Option<String>,
    #[command(flatten)]
    credentials: CredentialOptions,
}

#[derive(Debug, Default, clap::Args)]
struct CredentialOptions {
    /// API: the file with your token.
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// API: the environment variable with your token.
    #[arg(long, value_name = "NAME", conflicts_with = "token_file")]
    token_env: Option<String>,
    /// API: the header for the token, if it is not a bearer token.
    #[arg(long, value_name = "NAME")]
    token_header: Option<String>,
    /// API: the OAuth 2 token endpoint.
    #[arg(long, value_name = "URL", requires = "oauth_client")]
    oauth_url: Option<String>,
    /// API: your client id.
    #[arg(long, value_name = "ID", requires = "oauth_url")]
    oauth_client: Option<String>,
    /// API: the file with your client secret.
    #[arg(long, value_name = "FILE")]
    oauth_secret_file: Option<PathBuf>,
    /// API: the environment variable with your client secret.
    #[arg(long, value_name = "NAME", conflicts_with = "oauth_secret_file")]
    oauth_secret_env: Option<String>,
    /// API: the scope to ask for.
    #[arg(long, value_name = "SCOPE")]
    oauth_scope: Option<String>,
    /// API: send the client id and secret as fields of the form, and not in a header.
    #[arg(long)]
    oauth_secret_in_body: bool,
    /// API: an extra field in the token request, such as `audience=orders`. It can be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = named_value, requires = "oauth_url")]
    oauth_field: Vec<(String, String)>,
    /// API: an extra token request field whose secret value is read from a file, such as `refresh_token=acme.token`. It
    /// can be repeated.
    #[arg(long, value_name = "NAME=FILE", value_parser = named_value, requires = "oauth_url")]
    oauth_field_file: Vec<(String, String)>,
    /// API: an extra header in the token request. It can be repeated. Do not use it for secrets.
    #[arg(long, value_name = "NAME=VALUE", value_parser = named_value, requires = "oauth_url")]
    oauth_header: Vec<(String, String)>,
    /// API: the header for an additional token, such as a gateway's key.
    #[arg(long, value_name = "NAME")]
    second_token_header: Option<String>,
    /// API: the file with that token.
    #[arg(long, value_name = "FILE", requires = "second_token_header")]
    second_token_file: Option<PathBuf>,
    /// API: the environment variable with that token.
    #[arg(long, value_name = "NAME", requires = "second_token_header", conflicts_with = "second_token_file")]
    second_token_env: Option<String>,
    /// API: the file with your client certificate.
    #[arg(long, value_name = "FILE", requires = "client_key_file")]
    client_certificate_file: Option<PathBuf>,
    /// API: the file with that certificate's private key.
    #[arg(long, value_name = "FILE", requires = "client_certificate_file")]
    client_key_file: Option<PathBuf>,
}

impl HttpsOptions {
    /// Asks what the options leave open about the routes. Only a person's answer gives a status a meaning.
    pub fn ask_for_routes(&mut self, prompt: Prompt) -> anyhow::Result<()> {
        if !self.delivered.is_empty() {
            return Ok(());
        }
        prompt.fill(&mut self.method, "Is the file sent by POST or by PUT? [POST]", |text| {
            let known = ["POST", "PUT"].into_iter().find(|method| method.eq_ignore_ascii_case(text));
            known.map(str::to_owned).ok_or_else(|| "write POST or PUT".to_owned())
        })?;
        self.delivered = prompt.require(
            "Which HTTP status codes mean that the partner received the file? (such as 200, 201)",
            "an API needs --delivered, with the HTTP status codes that mean the partner received the file",
            statuses,
        )?;
        if self.refused.is_empty() {
            let question = "Which status codes guarantee that the partner stored nothing? (such as 400, 422; add \
                 429 if that is true of their rate limit; Enter if you do not know)";
            self.refused = prompt.ask(question, statuses)?.unwrap_or_default();
        }
        let question = "Which request returns 200 if the partner has a delivery and 404 if not? (such as GET \
             /imports/{key}; Enter if none)";
        prompt.fill(&mut self.status_route, question, |text| Ok(text.to_owned()))
    }

    /// Asks for a bearer token, unless an option has named a credential.
    pub fn ask_for_token(&mut self, prompt: Prompt) -> anyhow::Result<()> {
        if self.entries()?.is_empty() {
            let question = "Which file has your bearer token? (Enter if the API needs none; --help has the other ways)";
            self.credentials.token_file = prompt.ask(question, existing_file)?;
        }
        Ok(())
    }

    pub fn forget_routes(&mut self) {
        *self = Self { credentials: std::mem::take(&mut self.credentials), ..Self::default() };
    }

    pub fn forget_credentials(&mut self) {
        self.credentials = CredentialOptions::default();
    }

    /// The `[api]` of the manifest. `target` is `None` for another kind of address.
    pub fn routes(&self, target: Option<&str>) -> Result<Option<String>, UsageError> {
        let Some(target) = target else {
            if self.method.is_some()
                || self.status_route.is_some()
                || !self.delivered.is_empty()
                || !self.refused.is_empty()
            {
                return Err(UsageError(
                    "--method, --delivered, --refused and --status-route need an https:// address".to_owned(),
                ));
            }
            return Ok(None);
        };
        let method = self.method.as_deref().unwrap_or("POST").to_uppercase();
        let mut text = format!(
            "# The request that delivers the file. An unlisted status code, or no response, leaves the \
             outcome unknown.\n[api.commit]\n\
             request = {}\n# The partner has the file.\n\
             delivered = {:?}\n# The partner has kept nothing.\n\
             refused = {:?}\n",
            Value::from(format!("{method} {target}")),
            self.delivered,
            self.refused
        );
        if let Some(route) = &self.status_route {
            let request = if route.starts_with('/') { format!("GET {route}") } else { route.clone() };
            text += &format!(
                "\n# Asks whether the partner has the file. Used before sending, and after a lost response.\n\
                 [api.status]\nrequest = {}\n\
                 delivered = [200]\nabsent = [404]\n",
                Value::from(request)
            );
        }
        Ok(Some(text))
    }

    pub fn entries(&self) -> anyhow::Result<Entries> {
        let (given, mut entries) = (&self.credentials, Entries::new());
        for (key, text) in [
            ("token_env", &given.token_env),
            ("token_header", &given.token_header),
            ("oauth_url", &given.oauth_url),
            ("oauth_client", &given.oauth_client),
            ("oauth_secret_env", &given.oauth_secret_env),
            ("oauth_scope", &given.oauth_scope),
            ("second_token_header", &given.second_token_header),
            ("second_token_env", &given.second_token_env),
        ] {
            entries.extend(text.as_deref().map(|text| (key, text.into())));
        }
        for (key, file) in [
            ("token_file", &given.token_file),
            ("oauth_secret_file", &given.oauth_secret_file),
            ("second_token_file", &given.second_token_file),
            ("client_certificate_file", &given.client_certificate_file),
            ("client_key_file", &given.client_key_file),
        ] {
            entries.extend(file.as_deref().map(absolute).transpose()?.map(|path| (key, path)));
        }
        entries.extend(given.oauth_secret_in_body.then(|| ("oauth_secret_in_body", true.into())));
        let table_of = |pairs: &[(String, String)]| -> toml::Table {
            pairs.iter().map(|(name, value)| (name.clone(), Value::from(value.as_str()))).collect()
        };
        let mut fields = table_of(&given.oauth_field);
        for (name, file) in &given.oauth_field_file {
            let place = toml::Table::from_iter([("file".to_owned(), absolute(file.as_ref())?)]);
            fields.insert(name.clone(), Value::Table(place));
        }
        for (key, table) in [("oauth_fields", fields), ("oauth_headers", table_of(&given.oauth_header))] {
            entries.extend((!table.is_empty()).then_some((key, Value::Table(table))));
        }
        Ok(entries)
    }
}

fn named_value(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').filter(|(name, _)| !name.is_empty()).ok_or("write NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

fn statuses(text: &str) -> Result<Vec<u16>, String> {
    let numbers = text.split([',', ' ']).filter(|word| !word.is_empty()).map(str::parse);
    numbers.collect::<Result<_, _>>().map_err(|_| "write numbers with commas between them".to_owned())
}
