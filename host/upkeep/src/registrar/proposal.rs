//! Loads a partners directory that no host serves yet, for `waybill config plan`. A registrar applies it in a dry run,
//! as it would apply an edit.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use uuid::Uuid;
use waybill_bundle::{BundleError, MANIFEST_FILE, Manifest, read_text};
use waybill_plugin::{Bundle, PluginError, Plugins, Registry, Scanner, ServedDestination};
use waybill_rules::ids::{DestinationId, TenantId};
use waybill_rules::job::facts::Sha256;
use waybill_store::Pool;
use waybill_store::active_versions::ActiveVersion;

use super::joining::with_only;
use super::state::{Candidate, State};
use super::{Registrar, RegistrarError, RunReport};

pub struct Proposal {
    plugins: Plugins,
    partners: PathBuf,
    loaded: Vec<(PathBuf, Sha256, Arc<Bundle>)>,
    /// The bundles that could not be loaded, each with the partner that it seems to be for.
    unread: Vec<(String, BundleError)>,
    /// Why hosts would refuse the signatures of bundles that were loaded all the same.
    unsigned: Vec<BundleError>,
}

impl Proposal {
    /// Loads and compiles every bundle, also one that lacks signatures, because people read the plan before they sign.
    /// It blocks to read files.
    pub async fn load(plugins: &Plugins, partners: &Path) -> Result<Self, PluginError> {
        let (mut loaded, mut unread, mut unsigned) = (Vec::new(), Vec::new(), Vec::new());
        for (directory, contents) in Scanner::default().scan(partners)? {
            let bundle = match plugins.load_one(&directory).await {
                Err(refused) if plugins.signature_policy().is_some() => {
                    plugins.requiring(None).load_one(&directory).await.inspect(|_| unsigned.push(refused))
                }
                bundle => bundle,
            };
            match bundle {
                Ok(bundle) => loaded.push((directory, contents, Arc::new(bundle))),
                Err(refused) => {
                    let manifest =
                        read_text(&directory, MANIFEST_FILE).ok().and_then(|text| Manifest::parse(&text).ok());
                    unread.push((manifest.map_or_else(|| refused.bundle.clone(), |one| one.partner), refused));
                }
            }
        }
        Ok(Self { plugins: plugins.clone(), partners: partners.to_owned(), loaded, unread, unsigned })
    }

    /// The destinations that were loaded. The database may still refuse some.
    pub fn destinations(&self) -> impl Iterator<Item = ServedDestination> {
        self.bundles().flat_map(destinations_of)
    }

    /// False if the directory certainly lacks this destination, even among those that it cannot load.
    pub fn may_have(&self, known: &ActiveVersion) -> bool {
        self.unread.iter().any(|(partner, _)| *partner == known.partner)
            || self.bundles().any(|bundle| {
                bundle.destination(known.id).is_some()
                    || bundle.refused.iter().any(|one| {
                        one.may_be(DestinationId(known.id), TenantId(known.tenant), &known.name)
                            || (one.id.is_none() && bundle.partner == known.partner)
                    })
            })
    }

    /// Returns what a host would serve, and why it would refuse the rest. The pool must be that of [`Pool::dry_run`].
    /// Only the `differing` destinations are written, so that the others are not locked.
    pub async fn admit(
        &self,
        dry: &Pool,
        differing: &[Uuid],
    ) -> Result<(Vec<ServedDestination>, Vec<String>), RegistrarError> {
        let unchanged = self.bundles().filter_map(|bundle| with_only(bundle, |one| !differing.contains(&one.id)));
        let registry = Registry::new(unchanged.collect());
        let registrar = Registrar::new(dry.clone(), self.plugins.clone(), self.partners.clone(), registry);
        let outranked = registrar.outranked(self.loaded.iter().map(|(path, ..)| path.clone()).collect()).await?;
        let (mut state, mut run) = (State { outranked, ..State::default() }, RunReport::default());
        state.signing.exchange(dry).await?;
        let mut candidates: Vec<_> = (self.loaded.iter().cloned())
            .map(|(directory, contents, bundle)| Candidate { directory, contents, loaded: Arc::clone(&bundle), bundle })
            .collect();
        // In a conflict, a host keeps the bundle that it serves already.
        candidates.sort_by_key(|one| one.bundle.destinations.iter().any(|one| differing.contains(&one.id)));
        registrar.admit(&mut state, &mut run, candidates).await;
        run.into_result()?;
        let served = state.known.values().filter_map(|known| known.served.as_ref()).flat_map(destinations_of);
        let unread = self.unread.iter().map(|(_, refused)| refused).chain(&self.unsigned).map(ToString::to_string);
        Ok((
            served.collect(),
            unread.chain(state.known.values().flat_map(|known| known.refusals.keys().cloned())).collect(),
        ))
    }

    fn bundles(&self) -> impl Iterator<Item = &Arc<Bundle>> {
        self.loaded.iter().map(|(.., bundle)| bundle)
    }
}

fn destinations_of(bundle: &Arc<Bundle>) -> impl Iterator<Item = ServedDestination> {
    bundle.destinations.iter().map(|one| ServedDestination { bundle: Arc::clone(bundle), destination: Arc::clone(one) })
}
