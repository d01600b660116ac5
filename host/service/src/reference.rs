//! The reference of the configuration, made from its types and their comments.

use schemars::generate::SchemaSettings;
use serde_json::Value;

use crate::changes::Needs;
use crate::config::Config;

/// The order of the tables in the reference: first what every operator sets, last what few need to tune.
const TABLE_ORDER: &str = "database directories host log http notify webhook uploads retention broker signatures plugins worker recovery reconciler watcher sweeper dispatcher";

/// A Markdown table with a row for each key.
pub fn table() -> String {
    let schema = SchemaSettings::default()
        .with(|settings| settings.inline_subschemas = true)
        .into_generator()
        .into_root_schema_for::<Config>();
    format!(
        "| key | default | a change needs | meaning |\n| --- | --- | --- | --- |\n{}",
        rows("", schema.as_value(), &Value::Null)
    )
}

fn rows(path: &str, schema: &Value, defaults: &Value) -> String {
    let (table, heading) =
        schema.get("items").map_or((schema, format!("[{path}]")), |item| (item, format!("[[{path}]]")));
    let (mut own, mut below) = (String::new(), String::new());
    let is_required = |key: &str| table["required"].as_array().is_some_and(|all| all.iter().any(|one| one == key));
    let mut fields: Vec<_> = table["properties"].as_object().into_iter().flatten().collect();
    fields.sort_by_key(|(key, _)| (!is_required(key), TABLE_ORDER.split(' ').take_while(|name| name != key).count()));
    for (key, field) in fields {
        let default = defaults.get(key).unwrap_or(&field["default"]);
        if field.get("properties").or(field.pointer("/items/properties")).is_some() {
            below += &rows(format!("{path}.{key}").trim_start_matches('.'), field, default);
            continue;
        }
        let default = match default {
            Value::Null if is_required(key) => "required".to_owned(),
            Value::Null => "none".to_owned(),
            value => format!("`{}`", value.to_string().replace(',', ", ")),
        };
        own += &format!(
            "| `{heading} {key}` | {default} | {} | {} |\n",
            Needs::of(path).as_str(),
            field["description"].as_str().unwrap_or_default().replace('\n', " ")
        );
    }
    own + &below
}
