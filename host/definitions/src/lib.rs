//! Makes the script that gives a database the functions, views and triggers of `sql/`.
//!
//! The build of `waybill-store` embeds the script, and `waybill migrate` runs it in one transaction. It works on a
//! database of any earlier release: `before.sql` replaces each object in place where PostgreSQL allows that, and
//! `after.sql` drops those that have no source any more.

mod definition;
#[cfg(test)]
mod layers;
mod lexer;

use std::collections::BTreeSet;
use std::path::Path;

use definition::{Definition, Definitions};

/// Returns the script for the sources in this folder, or a message that names the file which is wrong.
pub fn script(folder: &Path) -> Result<String, String> {
    let definitions = definition::read(folder)?;
    let mut script = include_str!("before.sql").to_owned();
    let mut written = BTreeSet::new();
    for definition in definitions.values() {
        write(definition, &definitions, &mut written, &mut script);
    }
    Ok(script + include_str!("after.sql"))
}

/// Writes a definition once, after those that PostgreSQL needs in order to create it.
fn write<'a>(definition: &'a Definition, all: &'a Definitions, written: &mut BTreeSet<&'a str>, script: &mut String) {
    if !written.insert(&definition.name) {
        return;
    }
    for needed in definition.names_outside_quotes().iter().filter_map(|name| all.get(name)) {
        write(needed, all, written, script);
    }
    let Definition { name, create, following, .. } = definition;
    script.push_str(&format!("CALL apply_definition('{name}', $definition${create}$definition$);\n"));
    for statement in following {
        script.push_str(&format!("{statement}\n"));
    }
}
