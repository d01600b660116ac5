//! Says for each key of the configuration whether a change needs a reload or a restart. The reload and the
//! configuration's reference both use this.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::config::Config;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Needs {
    Reload,
    Restart,
    /// No host reads the key.
    Nothing,
}

impl Needs {
    /// For the keys of this table, such as `http.oidc`, and of those within it.
    pub fn of(table: &str) -> Self {
        match table.split('.').collect::<Vec<_>>().as_slice() {
            ["webhook" | "notify" | "log", ..] | ["http", "oidc", ..] => Self::Reload,
            ["retention", ..] => Self::Nothing,
            _ => Self::Restart,
        }
    }

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Reload => "reload",
            Self::Restart => "restart",
            Self::Nothing => "nothing",
        }
    }
}

/// The keys that differ and need a restart, each as `[table] key`. It returns no values, because those can be secret.
pub(crate) fn needing_restart(started: &Config, now: &Config) -> serde_json::Result<Vec<String>> {
    let mut keys = differing("", &serde_json::to_value(started)?, &serde_json::to_value(now)?);
    // New connections read that file by themselves.
    keys.retain(|key| now.database_url_file.is_none() || key != "[database] url");
    Ok(keys)
}

fn differing(path: &str, old: &Value, new: &Value) -> Vec<String> {
    if old == new || Needs::of(path) != Needs::Restart {
        return Vec::new();
    }
    let keys: BTreeSet<_> = [old, new].into_iter().filter_map(Value::as_object).flat_map(|one| one.keys()).collect();
    if keys.is_empty() {
        let (table, key) = path.rsplit_once('.').unwrap_or(("", path));
        return vec![format!("[{table}] {key}")];
    }
    let within = |key: &String| {
        let [old, new] = [old, new].map(|table| table.get(key).unwrap_or(&Value::Null));
        differing(format!("{path}.{key}").trim_start_matches('.'), old, new)
    };
    keys.into_iter().flat_map(within).collect()
}
