//! The settings of a destination that is a directory, and what the rest of the host may know about it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use serde::Deserialize;
use waybill_rules::job::names::check_name;

use super::session::Session;
use crate::account::access::Access;
use crate::account::endpoint::{DirectoryEndpoint, Endpoint};
use crate::account::written::SettingError;
use crate::error::ConnectError;
use crate::transport::connector::{AccountFacts, Connector};
use crate::transport::limits::SessionLimits;
use crate::transport::requests::Transport;
use crate::transport::settings::Settings;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct WrittenDirectory {
    path: PathBuf,
    marker: Option<String>,
}

impl Settings for WrittenDirectory {
    const CHOSEN_BY: &'static str = "path";
    const IN_WORDS: &'static str = "a directory on this machine";

    fn check(self, _: &Path) -> Result<Arc<dyn Connector>, SettingError> {
        let Self { path, marker } = self;
        if !path.is_absolute() {
            return Err(SettingError::new(
                "path",
                "`path` must be absolute, and lead to the same directory on every host that serves this destination",
            ));
        }
        if marker.as_ref().is_some_and(|marker| check_name(marker).is_err()) {
            return Err(SettingError::new("marker", "`marker` must be the name of a file in the directory"));
        }
        Ok(Arc::new(DirectoryEndpoint { path, marker }))
    }
}

#[async_trait]
impl Connector for DirectoryEndpoint {
    fn facts(&self) -> AccountFacts {
        let path = self.path.display().to_string();
        AccountFacts {
            digested: serde_json::json!({ "path": path, "marker": self.marker }),
            in_words: path.clone(),
            folder: path,
            server: Endpoint::Directory(self.clone()).server(),
            ..AccountFacts::default()
        }
    }

    async fn open(&self, limits: &SessionLimits) -> Result<Arc<dyn Transport>, ConnectError> {
        Ok(Arc::new(Session::open(self, limits).await?))
    }

    fn local_directory(&self) -> Option<PathBuf> {
        Some(self.path.clone())
    }

    fn as_endpoint(&self) -> Option<(Endpoint, Access)> {
        Some((Endpoint::Directory(self.clone()), Access::default()))
    }
}
