//! Gives each key of the configuration a variable: `[http] listen` is `WAYBILL_HTTP_LISTEN`.
//!
//! Names and types come from the configuration's schema, so a new key needs nothing here. Tables in double brackets
//! have no variables, because a name could not say which of them it means.

use std::collections::BTreeMap;

use schemars::generate::SchemaSettings;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Overrides the keys whose variables this process has. An empty variable counts as not set. The error names the variable.
pub(crate) fn apply<T: Serialize + DeserializeOwned + schemars::JsonSchema>(config: T) -> Result<T, String> {
    let mut variables = BTreeMap::new();
    for (name, value) in std::env::vars_os().filter(|(_, value)| !value.is_empty()) {
        if let Some(name) = name.to_str().filter(|name| name.starts_with("WAYBILL_")) {
            variables.insert(name.to_owned(), value.into_string().ok());
        }
    }
    apply_these(config, &variables)
}

/// A variable's value is `None` if it is not text.
fn apply_these<T: Serialize + DeserializeOwned + schemars::JsonSchema>(
    mut config: T,
    variables: &BTreeMap<String, Option<String>>,
) -> Result<T, String> {
    let settings = SchemaSettings::default().with(|settings| settings.inline_subschemas = true);
    let schema = settings.into_generator().into_root_schema_for::<T>();
    let keys = keys("", schema.as_value());
    let mut document = serde_json::to_value(&config).map_err(|error| error.to_string())?;
    for (name, text) in variables {
        let Some((pointer, field)) = keys.iter().find(|(pointer, _)| variable(pointer) == *name) else {
            if is_misspelt(name, &document) {
                tracing::warn!(
                    variable = name,
                    "this variable matches no configuration key; `waybill config-reference` lists the keys"
                );
            }
            continue;
        };
        let text = text.as_deref().ok_or_else(|| format!("{name} is not valid text"))?;
        let place = document.pointer_mut(pointer).ok_or_else(|| {
            format!("{name} sets a key of a table that the configuration file does not have; add the table there")
        })?;
        *place = typed(text, field);
        config = T::deserialize(&document).map_err(|error| format!("{name} is invalid: {error}"))?;
    }
    Ok(config)
}

/// The JSON pointer and the schema of each key below this table.
fn keys<'a>(pointer: &str, schema: &'a Value) -> Vec<(String, &'a Value)> {
    match schema.get("properties").and_then(Value::as_object) {
        Some(fields) => fields.iter().flat_map(|(key, field)| keys(&format!("{pointer}/{key}"), field)).collect(),
        None if schema.pointer("/items/properties").is_some() => Vec::new(),
        None => vec![(pointer.to_owned(), schema)],
    }
}

fn variable(pointer: &str) -> String {
    format!("WAYBILL{}", pointer.replace('/', "_").to_uppercase())
}

/// Text that does not have the key's type stays text, so that the error says what was expected.
fn typed(text: &str, field: &Value) -> Value {
    let has_type = |name: &str| match field.get("type") {
        Some(Value::Array(types)) => types.iter().any(|one| one == name),
        one => one.is_some_and(|one| one == name),
    };
    if has_type("array") {
        text.split(',').map(str::trim).filter(|item| !item.is_empty()).collect()
    } else if has_type("integer") || has_type("boolean") {
        text.parse::<Value>().unwrap_or_else(|_| text.into())
    } else {
        text.into()
    }
}

/// Whether a variable without a key begins like those of a table, and has no other known use.
fn is_misspelt(name: &str, document: &Value) -> bool {
    let mut tables = document.as_object().into_iter().flatten().filter(|(_, table)| table.is_object());
    // Kubernetes sets such variables for a service with a name like `waybill-http`.
    let is_of_a_service = name.contains("_SERVICE_") || name.contains("_PORT");
    tables.any(|(table, _)| name.starts_with(&variable(&format!("/{table}/"))))
        && !is_of_a_service
        && !["WAYBILL_DATABASE_URL_FILE", "WAYBILL_LOG_JSON"].contains(&name)
        && !document.to_string().contains(&format!("\"{name}\""))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;

    fn with(file: &str, variables: &[(&str, &str)]) -> Result<Config, String> {
        let variables = variables.iter().map(|&(name, value)| (name.to_owned(), Some(value.to_owned())));
        apply_these(toml::from_str(file).unwrap(), &variables.collect())
    }

    #[test]
    fn variables_of_each_type_mean_what_their_keys_mean_and_leave_the_rest_of_the_file() {
        let rest = "
            webhook = [{ name = 'a', url = 'https://a.example' }]
            notify = [{ name = 'b', kind = 'slack' }]
            http.oidc.issuer = 'https://id.example'
            http.oidc.access = [{ claim = 'c', value = 'd', roles = ['admin'], tenants = ['*'] }]";
        let variables = [
            ("WAYBILL_HOST_ROLES", "api,worker"),
            ("WAYBILL_HTTP_LISTEN", "0.0.0.0:80"),
            ("WAYBILL_HTTP_OIDC_CLIENT_ID", "123"),
            ("WAYBILL_HTTP_READ_ONLY", "true"),
            ("WAYBILL_HTTP_TRUSTED_PROXIES", "10.0.0.0/8, ::1"),
            ("WAYBILL_PLUGINS_LIMITS_MEMORY_MIB", "2048"),
            ("WAYBILL_UPLOADS_CHECKSUM", "false"),
            ("WAYBILL_UPLOADS_ROLE", "web_identity"),
            ("WAYBILL_WEBHOOK", "a secret"),
        ];
        let keys = "
            host.roles = ['api', 'worker']
            http.listen = '0.0.0.0:80'
            http.oidc.client_id = '123'
            http.read_only = true
            http.trusted_proxies = ['10.0.0.0/8', '::1']
            plugins.limits.memory_mib = 2048
            uploads = { checksum = false, role = 'web_identity' }";
        let expected: Config = toml::from_str(&format!("{rest}{keys}")).unwrap();
        assert_eq!(with(&format!("{rest}\nhttp.oidc.client_id = 'old'"), &variables), Ok(expected));
    }

    #[test]
    fn no_two_keys_share_a_variable() {
        let settings = SchemaSettings::default().with(|settings| settings.inline_subschemas = true);
        let schema = settings.into_generator().into_root_schema_for::<Config>();
        let keys = keys("", schema.as_value());
        let names: std::collections::BTreeSet<_> = keys.iter().map(|(pointer, _)| variable(pointer)).collect();
        assert_eq!(names.len(), keys.len());
    }

    #[test]
    fn a_wrong_variable_is_named() {
        assert_eq!(
            with("", &[("WAYBILL_HTTP_READ_ONLY", "yes")]).unwrap_err(),
            "WAYBILL_HTTP_READ_ONLY is invalid: invalid type: string \"yes\", expected a boolean"
        );
        let error = with("", &[("WAYBILL_HTTP_OIDC_ISSUER", "https://id.example")]).unwrap_err();
        assert!(error.starts_with("WAYBILL_HTTP_OIDC_ISSUER sets a key of a table that"), "{error}");
        let document = serde_json::json!({ "http": { "secret_env": "WAYBILL_HTTP_SECRET" } });
        assert!(is_misspelt("WAYBILL_HTTP_READONLY", &document));
        for known in ["WAYBILL_HTTP_SECRET", "WAYBILL_HTTP_SERVICE_HOST", "WAYBILL_HTTP_PORT_80_TCP", "WAYBILL_LOG"] {
            assert!(!is_misspelt(known, &document), "{known}");
        }
    }
}
