//! The partners of the demo: their servers, their folders, and their bundles in the partners directory.
//!
//! The bundles are those of `plugins/bundles`. Only what cannot be known before a run is put in: addresses, host keys, the
//! account and its key, and where the customer database is.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use toml::{Table, Value};
use uuid::Uuid;
use waybill_embedded::openssh::{OpenSsh, Settings};

use super::line::Line;
use crate::tenants::TENANTS;

const BUNDLES: [Bundle; 2] = [
    Bundle {
        name: "northwind",
        manifest: include_str!("../../../plugins/bundles/northwind/partner.toml"),
        destinations: include_str!("../../../plugins/bundles/northwind/destinations.example.toml"),
    },
    Bundle {
        name: "meridian",
        manifest: include_str!("../../../plugins/bundles/meridian/partner.toml"),
        destinations: include_str!("../../../plugins/bundles/meridian/destinations.example.toml"),
    },
];

struct Bundle {
    name: &'static str,
    manifest: &'static str,
    destinations: &'static str,
}

/// One destination, as the demo speaks of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Place {
    pub id: Uuid,
    pub name: String,
    pub tenant: Uuid,
    pub partner: &'static str,
    pub site: Site,
    /// The destination's directory at the partner.
    pub directory: String,
}

/// One of the partners' servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Site {
    Northwind,
    Meridian,
    /// Meridian's second site, which is down at first.
    West,
    /// The partner of the second act.
    Kestrel,
}

impl Site {
    pub const ALL: [Self; 4] = [Self::Northwind, Self::Meridian, Self::West, Self::Kestrel];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Northwind => "northwind",
            Self::Meridian => "meridian",
            Self::West => "meridian-west",
            Self::Kestrel => "kestrel",
        }
    }

    /// Folders that a partner has made in each of our directories there.
    pub const fn folders(self) -> &'static [&'static str] {
        match self {
            Self::Northwind | Self::Kestrel => &["inbox"],
            Self::Meridian | Self::West => &["eingang", "tmp"],
        }
    }
}

/// The partners' servers: real ones, on loopback.
pub(super) struct Servers {
    northwind: OpenSsh,
    meridian: OpenSsh,
    pub west: OpenSsh,
    pub kestrel: OpenSsh,
    /// What one of Meridian's destinations is reached through.
    pub slow: Line,
}

impl Servers {
    pub async fn start(directory: &Path) -> anyhow::Result<Self> {
        let start = |site: Site| {
            let directory = directory.join(site.name());
            async move { OpenSsh::start(&Settings { files: directory.join("files"), directory, port: None }).await }
        };
        let (northwind, meridian, west, kestrel) =
            tokio::try_join!(start(Site::Northwind), start(Site::Meridian), start(Site::West), start(Site::Kestrel))?;
        let slow = Line::start(meridian.port()).await?;
        Ok(Self { northwind, meridian, west, kestrel, slow })
    }

    pub fn at(&self, site: Site) -> &OpenSsh {
        match site {
            Site::Northwind => &self.northwind,
            Site::Meridian => &self.meridian,
            Site::West => &self.west,
            Site::Kestrel => &self.kestrel,
        }
    }
}

/// Puts both bundles into the partners directory, and has the partners make their folders.
pub(super) fn onboard(
    partners: &Path,
    plugins: Option<&Path>,
    servers: &Servers,
    crm: &str,
) -> anyhow::Result<Vec<Place>> {
    let mut places = Vec::new();
    for bundle in &BUNDLES {
        let directory = partners.join(bundle.name);
        fs::create_dir_all(&directory)
            .with_context(|| format!("the bundle {} cannot be created", directory.display()))?;
        let manifest = with_plugins(bundle.manifest, plugins, &directory)?;
        let mut document: Table =
            bundle.destinations.parse().context("the example of a destinations.toml is broken")?;
        for destination in entries(&mut document)? {
            places.push(place(destination, bundle.name, servers, crm)?);
        }
        for (file, text) in [("partner.toml", &manifest), ("destinations.toml", &document.to_string())] {
            let path = directory.join(file);
            fs::write(&path, text).with_context(|| format!("{} cannot be written", path.display()))?;
        }
    }
    for place in &places {
        for folder in place.site.folders() {
            let folder = servers.at(place.site).files().join(&place.directory).join(folder);
            fs::create_dir_all(&folder)
                .with_context(|| format!("the partner's {} cannot be created", folder.display()))?;
        }
    }
    Ok(places)
}

/// The manifest for a bundle. With a directory of plugins, they are copied into the bundle and replace the built-in ones.
pub(super) fn with_plugins(manifest: &str, plugins: Option<&Path>, bundle: &Path) -> anyhow::Result<String> {
    let Some(plugins) = plugins else { return Ok(manifest.to_owned()) };
    for (from, file) in plugin_files(plugins)?.iter().zip(["builder.wasm", "destination.wasm"]) {
        fs::copy(from, bundle.join(file)).with_context(|| format!("{} cannot be copied", from.display()))?;
    }
    Ok(manifest.split_inclusive('\n').filter(|line| !line.starts_with("builtin =")).collect())
}

/// The builder and the destination in a directory of plugins.
pub(super) fn plugin_files(plugins: &Path) -> anyhow::Result<[PathBuf; 2]> {
    let files = ["csv-builder.wasm", "sftp-destination.wasm"].map(|file| plugins.join(file));
    if let Some(missing) = files.iter().find(|file| !file.is_file()) {
        bail!("the plugin {} does not exist; build it with `make plugins`, or leave out --plugins", missing.display());
    }
    Ok(files)
}

fn entries(document: &mut Table) -> anyhow::Result<Vec<&mut Table>> {
    let list = document.get_mut("destination").and_then(Value::as_array_mut).context("there is no [[destination]]")?;
    Ok(list.iter_mut().filter_map(Value::as_table_mut).collect())
}

/// Puts in what only this run knows.
fn place(entry: &mut Table, partner: &'static str, servers: &Servers, crm: &str) -> anyhow::Result<Place> {
    let text = |key: &str| {
        entry.get(key).and_then(Value::as_str).map(str::to_owned).with_context(|| format!("a destination has no {key}"))
    };
    let (site, slow) = match text("host")?.as_str() {
        "sftp.northwind.example" => (Site::Northwind, false),
        "sftp.meridian.example" => (Site::Meridian, false),
        "slow.meridian.example" => (Site::Meridian, true),
        "west.meridian.example" => (Site::West, false),
        other => bail!("the demo has no server for {other}"),
    };
    let place = Place {
        id: text("id")?.parse().context("a destination's id")?,
        name: text("name")?,
        tenant: text("tenant")?.parse().context("a destination's tenant")?,
        partner,
        site,
        directory: text("directory")?,
    };
    entry.extend(
        TENANTS.iter().find(|one| one.id == place.tenant).map(|one| ("tenant_name".to_owned(), one.name.into())),
    );
    let server = servers.at(site);
    let port = if slow { servers.slow.port() } else { server.port() };
    reach(entry, server, port, crm)?;
    Ok(place)
}

/// Puts in how a partner's server and the customer database are reached.
pub(super) fn reach(entry: &mut Table, server: &OpenSsh, port: u16, crm: &str) -> anyhow::Result<()> {
    entry.insert("host".to_owned(), "127.0.0.1".into());
    entry.insert("port".to_owned(), i64::from(port).into());
    entry.insert("user".to_owned(), server.user().into());
    entry.insert("host_keys".to_owned(), vec![server.host_key()?].into());
    entry.insert("key_file".to_owned(), server.client_key().display().to_string().into());
    let queries = entry.get_mut("queries").and_then(Value::as_table_mut).context("a destination has no queries")?;
    for (_, query) in queries.iter_mut() {
        let query = query.as_table_mut().context("a query is no table")?;
        query.remove("url_env");
        query.insert("url".to_owned(), crm.into());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use waybill_bundle::Manifest;

    use super::*;

    #[test]
    fn the_example_partners_are_what_the_host_accepts() {
        for bundle in &BUNDLES {
            let manifest = Manifest::parse(bundle.manifest).unwrap();
            assert_eq!(manifest.partner, bundle.name);
            let mut document: Table = bundle.destinations.parse().unwrap();
            assert!(!entries(&mut document).unwrap().is_empty());
        }
    }
}
