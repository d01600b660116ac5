//! The changes that the registrar reports.

/// What happened to one bundle, which is identified by the name of its directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BundleChange {
    Added {
        bundle: String,
        revision: u32,
    },
    Replaced {
        bundle: String,
        revision: u32,
    },
    /// The bundle is served, but the database has a newer revision and keeps it.
    Older {
        bundle: String,
        revision: u32,
        in_database: u32,
    },
    Removed {
        bundle: String,
    },
    /// The bundle, or one of its destinations, was refused. If `serving` is true, its previous version stays in service.
    Refused {
        bundle: String,
        why: String,
        serving: bool,
    },
}

impl BundleChange {
    pub(super) fn bundle(&self) -> &str {
        match self {
            Self::Added { bundle, .. }
            | Self::Replaced { bundle, .. }
            | Self::Older { bundle, .. }
            | Self::Removed { bundle }
            | Self::Refused { bundle, .. } => bundle,
        }
    }

    pub(super) fn log(&self) {
        match self {
            Self::Added { bundle, revision } => tracing::info!(bundle, revision, "the bundle is served"),
            Self::Replaced { bundle, revision } => {
                tracing::info!(
                    bundle,
                    revision,
                    "the changed bundle is served; attempts in progress keep the version they started with"
                );
            }
            Self::Older { bundle, revision, in_database } => tracing::warn!(
                bundle,
                revision,
                in_database,
                "the bundle is served, but the database has a newer revision of it: this host delivers under the older contract and options; restore the newer bundle, or raise this one's `revision` above it"
            ),
            Self::Removed { bundle } => {
                tracing::info!(bundle, "the bundle was removed and is no longer served; its jobs wait in the queue");
            }
            Self::Refused { bundle, why, serving: false } => tracing::error!(bundle, "{why}"),
            Self::Refused { bundle, why, serving: true } => {
                tracing::error!(bundle, "{why}; the previous version stays in service");
            }
        }
    }
}
