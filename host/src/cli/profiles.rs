//! The servers that a person has signed in to, in a file that only they can read.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Write};
use std::path::PathBuf;

use anyhow::{Context, anyhow};
use serde::{Deserialize, Serialize};

pub(super) const DEFAULT: &str = "default";
const FILE: &str = "profiles.toml";

#[derive(Serialize, Deserialize)]
pub(super) struct Profile {
    pub server: String,
    pub token: String,
    pub tenant: Option<String>,
}

pub(super) fn read() -> anyhow::Result<BTreeMap<String, Profile>> {
    let Some(path) = directory().map(|directory| directory.join(FILE)) else { return Ok(BTreeMap::new()) };
    let text = match std::fs::File::open(&path)
        .and_then(waybill_rules::text::bounded)
        .and_then(waybill_rules::text::from_file)
    {
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        read => read.with_context(|| format!("{} cannot be read", path.display()))?,
    };
    // The whole error would quote a line of the file, which may hold a token.
    toml::from_str(&text).map_err(|error: toml::de::Error| {
        anyhow!("{} is damaged ({}); correct or remove it", path.display(), error.message())
    })
}

pub(super) fn write(profiles: &BTreeMap<String, Profile>) -> anyhow::Result<()> {
    let directory = directory().context("neither XDG_CONFIG_HOME nor HOME is set")?;
    let replace = || -> anyhow::Result<()> {
        std::fs::create_dir_all(&directory)?;
        let mut file = tempfile::NamedTempFile::new_in(&directory)?;
        file.write_all(toml::to_string(profiles)?.as_bytes())?;
        file.persist(directory.join(FILE))?;
        Ok(())
    };
    replace().with_context(|| format!("the profile cannot be saved in {}", directory.display()))
}

fn directory() -> Option<PathBuf> {
    let named = waybill_service::config::variable("XDG_CONFIG_HOME").map(PathBuf::from);
    Some(named.or(std::env::home_dir().map(|home| home.join(".config")))?.join("waybill"))
}
