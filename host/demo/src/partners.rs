//! The partners of the demo: their servers, their conventions, and their bundles.
//!
//! Northwind and Meridian are the examples of `plugins/bundles`. The demo adds only what cannot be known before a run:
//! the servers' addresses and keys, and the address of the customer database.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use toml::{Table, Value};
use uuid::Uuid;
use waybill_embedded::openssh::{OpenSsh, Settings};

use crate::customers::{ALDER, TENANTS};
use crate::proxy::{StallPoint, StallingProxy};

/// The delivery key of the file whose publish gets no reply.
pub const UNANSWERED_KEY: &str = "alder-ks-published";

/// The name of each bundle, its `partner.toml` and its `destinations.toml`.
const BUNDLES: [(&str, &str, &str); 4] = [
    (
        "northwind",
        include_str!("../../../plugins/bundles/northwind/partner.toml"),
        include_str!("../../../plugins/bundles/northwind/destinations.example.toml"),
    ),
    (
        "meridian",
        include_str!("../../../plugins/bundles/meridian/partner.toml"),
        include_str!("../../../plugins/bundles/meridian/destinations.example.toml"),
    ),
    ("kestrel", include_str!("kestrel.toml"), include_str!("kestrel-destinations.toml")),
    ("harbor", include_str!("harbor.toml"), include_str!("harbor-destinations.toml")),
];

/// A partner's server, and the conventions that apply there.
///
/// The conventions are written out here again, so that the checks do not compare a plugin's work with its own report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PartnerSite {
    Northwind,
    Meridian,
    MeridianWest,
    Kestrel,
    Harbor,
}

impl PartnerSite {
    pub const ALL: [Self; 5] = [Self::Northwind, Self::Meridian, Self::MeridianWest, Self::Kestrel, Self::Harbor];

    /// Also the name of each tenant's destination there.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Northwind => "northwind",
            Self::Meridian => "meridian",
            Self::MeridianWest => "meridian-west",
            Self::Kestrel => "kestrel",
            Self::Harbor => "harbor",
        }
    }

    /// The final name of a delivery that was created on `day`, which is written like `20260302`.
    pub fn final_name(self, key: &str, day: &str) -> String {
        match self {
            Self::Northwind => format!("inbox/contacts-{day}-{key}.csv"),
            Self::Meridian | Self::MeridianWest => format!("eingang/KONTAKTE_{day}_{key}.csv"),
            Self::Kestrel => format!("inbox/{key}.csv"),
            Self::Harbor => format!("orders-{key}.csv"),
        }
    }

    /// The name and the content of the file that the partner expects next to a data file.
    pub fn auxiliary_file(self, final_name: &str, sha256: &str) -> Option<(String, String)> {
        match self {
            Self::Northwind => Some((format!("{final_name}.done"), String::new())),
            Self::Meridian | Self::MeridianWest => {
                let (_, file) = final_name.rsplit_once('/')?;
                Some((final_name.replace(".csv", ".sha256"), format!("{sha256}  {file}\n")))
            }
            Self::Kestrel | Self::Harbor => None,
        }
    }

    /// The SQL script that computes a file of contacts in the partner's format.
    pub const fn file_script(self) -> Option<&'static str> {
        match self {
            Self::Northwind | Self::Kestrel => Some(include_str!("northwind.sql")),
            Self::Meridian | Self::MeridianWest => Some(include_str!("meridian.sql")),
            Self::Harbor => None,
        }
    }

    /// The folders that the partner has made in each destination's directory.
    const fn folders(self) -> &'static [&'static str] {
        match self {
            Self::Northwind | Self::Kestrel => &["inbox"],
            Self::Meridian | Self::MeridianWest => &["eingang", "tmp"],
            Self::Harbor => &[""],
        }
    }
}

/// The partners' OpenSSH servers on loopback, and the two proxies in front of Kestrel's.
pub struct PartnerServers {
    northwind: OpenSsh,
    meridian: OpenSsh,
    pub meridian_west: OpenSsh,
    pub kestrel: OpenSsh,
    harbor: OpenSsh,
    pub upload_proxy: StallingProxy,
    pub reply_proxy: StallingProxy,
}

impl PartnerServers {
    pub async fn start(directory: &Path) -> anyhow::Result<Self> {
        let start = async |site: PartnerSite| {
            let directory = directory.join(site.name());
            OpenSsh::start(&Settings { files: directory.join("files"), directory, port: None }).await
        };
        let [northwind, meridian, meridian_west, kestrel, harbor] = PartnerSite::ALL.map(start);
        let (northwind, meridian, meridian_west, kestrel, harbor) =
            tokio::try_join!(northwind, meridian, meridian_west, kestrel, harbor)?;
        let upload_proxy = StallingProxy::start(kestrel.port(), StallPoint::Upload).await?;
        let unanswered = kestrel.files().join(ALDER.name).join(PartnerSite::Kestrel.final_name(UNANSWERED_KEY, ""));
        let reply_proxy = StallingProxy::start(kestrel.port(), StallPoint::ReplyToPublish(unanswered)).await?;
        Ok(Self { northwind, meridian, meridian_west, kestrel, harbor, upload_proxy, reply_proxy })
    }

    pub const fn at(&self, site: PartnerSite) -> &OpenSsh {
        match site {
            PartnerSite::Northwind => &self.northwind,
            PartnerSite::Meridian => &self.meridian,
            PartnerSite::MeridianWest => &self.meridian_west,
            PartnerSite::Kestrel => &self.kestrel,
            PartnerSite::Harbor => &self.harbor,
        }
    }

    /// Writes all bundles into the partners directory, and returns the ids of their destinations.
    pub fn write_bundles(
        &self,
        partners: &Path,
        plugins: Option<&PluginFiles>,
        crm_url: &str,
    ) -> anyhow::Result<Vec<Uuid>> {
        let mut ids = Vec::new();
        for (name, manifest, destinations) in BUNDLES {
            let bundle = partners.join(name);
            fs::create_dir_all(&bundle)?;
            let manifest = match plugins {
                Some(plugins) => use_plugins(plugins, &bundle, manifest)?,
                None => manifest.to_owned(),
            };
            fs::write(bundle.join("partner.toml"), manifest)?;

            let mut destinations: Table = destinations.parse()?;
            let entries = destinations.get_mut("destination").and_then(Value::as_array_mut);
            for destination in entries.into_iter().flatten().filter_map(Value::as_table_mut) {
                self.connect(destination, crm_url)?;
                ids.push(destination.get("id").and_then(Value::as_str).unwrap_or_default().parse()?);
            }
            fs::write(bundle.join("destinations.toml"), destinations.to_string())?;
        }
        Ok(ids)
    }

    /// Points an example destination at its private server and at the customer database, and makes its folders.
    fn connect(&self, destination: &mut Table, crm_url: &str) -> anyhow::Result<()> {
        let text = |key| destination.get(key).and_then(Value::as_str).unwrap_or_default();
        let (site, proxy) = match text("host") {
            "sftp.northwind.example" => (PartnerSite::Northwind, None),
            "sftp.meridian.example" | "slow.meridian.example" => (PartnerSite::Meridian, None),
            "west.meridian.example" => (PartnerSite::MeridianWest, None),
            "stalls-uploads.kestrel.example" => (PartnerSite::Kestrel, Some(&self.upload_proxy)),
            "loses-replies.kestrel.example" => (PartnerSite::Kestrel, Some(&self.reply_proxy)),
            "sftp.harbor.example" => (PartnerSite::Harbor, None),
            other => bail!("the demo has no server for {other}"),
        };
        let server = self.at(site);
        for folder in site.folders() {
            fs::create_dir_all(server.files().join(text("directory")).join(folder))?;
        }
        let tenant = TENANTS.iter().find(|tenant| tenant.id.to_string() == text("tenant"));
        destination.extend(toml::toml! {
            tenant_name = (tenant.context("a destination has an unknown tenant")?.name)
            host = "127.0.0.1"
            port = (proxy.map_or(server.port(), |proxy| proxy.port))
            user = (server.user())
            host_keys = [(server.host_key()?)]
            key_file = (server.client_key().display().to_string())
        });
        let queries = destination.get_mut("queries").and_then(Value::as_table_mut);
        for query in queries.into_iter().flat_map(Table::iter_mut).filter_map(|(_, query)| query.as_table_mut()) {
            query.remove("url_env");
            query.insert("url".to_owned(), crm_url.into());
        }
        Ok(())
    }
}

/// The builder and the destination plugin that `--plugins` names.
pub type PluginFiles = [PathBuf; 2];

pub fn plugin_files(directory: &Path) -> anyhow::Result<PluginFiles> {
    let files = ["csv-builder.wasm", "sftp-destination.wasm"].map(|file| directory.join(file));
    if let Some(missing) = files.iter().find(|file| !file.is_file()) {
        bail!("the plugin {} does not exist; build it with `make plugins`, or leave out --plugins", missing.display());
    }
    Ok(files)
}

/// Copies the plugins into a bundle, and returns its manifest without the built-in ones.
fn use_plugins(plugins: &PluginFiles, bundle: &Path, manifest: &str) -> anyhow::Result<String> {
    let mut manifest: Table = manifest.parse()?;
    for (file, role) in plugins.iter().zip(["builder", "destination"]) {
        let copy = bundle.join(format!("{role}.wasm"));
        fs::copy(file, copy).with_context(|| format!("{} cannot be copied", file.display()))?;
        if let Some(Value::Table(plugin)) = manifest.get_mut(role) {
            plugin.remove("builtin");
        }
    }
    Ok(manifest.to_string())
}
