//! `waybill plugin list`: the plugins that are built into this program.

use comfy_table::Table;
use comfy_table::presets::UTF8_HORIZONTAL_ONLY;
use serde_json::json;
use sha2::Digest as _;
use waybill_operations::text::words::short;
use waybill_rules::job::facts::Sha256;

use crate::cli::output::{Ended, Output};

pub(super) fn run(output: Output) -> anyhow::Result<Ended> {
    let mut table = Table::new();
    table.load_style(UTF8_HORIZONTAL_ONLY).set_header(["name", "part", "for", "SHA-256"]);
    let mut document = Vec::new();
    for plugin in &waybill_builtins::ALL {
        let sha256 = Sha256(sha2::Sha256::digest(plugin.module).into()).to_string();
        table.add_row([plugin.name, plugin.part, plugin.description, &short(&sha256)]);
        document.push(json!({
            "name": plugin.name, "part": plugin.part, "description": plugin.description,
            "bytes": plugin.module.len(), "sha256": sha256,
        }));
    }
    output.answer(&document, || {
        format!("{table}\nTo use one, write `builtin = \"NAME\"` under [builder], [destination] or [answers] in partner.toml.")
    })?;
    Ok(Ended::Done)
}
