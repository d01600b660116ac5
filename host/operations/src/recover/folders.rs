//! Lists the files in the partners' folders that have names like ours. If no journal mentions such a file, a journal is
//! missing.

use std::time::Duration;

use futures::{FutureExt as _, StreamExt as _};
use waybill_bundle::Manifest;
use waybill_plugin::Destination;
use waybill_rules::job::names::{NamePattern, Parts};
use waybill_store::recover::ListedFile;
use waybill_store::{self as store, Pool};

use crate::bundles::Bundles;
use crate::error::OperationError;

const AT_ONCE: usize = 8;
const MOST_FILES: usize = 20_000;
const WITHIN: Duration = Duration::from_secs(20);

/// Returns the files, and a sentence for each folder that was not read.
pub(super) async fn read(pool: &Pool, bundles: &Bundles) -> Result<(Vec<ListedFile>, Vec<String>), OperationError> {
    // Another login with a refused password could lock the account.
    let halted = store::halted_destinations(pool).await?;
    let (mut listings, mut files) = (Vec::new(), Vec::new());
    let mut unread: Vec<_> =
        bundles.without_bundle().map(|one| format!("{}: its bundle is not here", one.name)).collect();
    for bundle in &bundles.all {
        for destination in &bundle.destinations {
            let name = &destination.name;
            match &bundle.manifest {
                Some(manifest) if manifest.api().is_some() => {}
                Some(manifest) if !halted.contains(&destination.id) => {
                    listings.push(
                        list(pool, manifest, destination)
                            .map(move |listed| listed.map_err(|why| format!("{name}: {why}")))
                            .boxed(),
                    );
                }
                _ => unread.push(format!("{name}: it is not ready")),
            }
        }
    }
    for listed in futures::stream::iter(listings).buffer_unordered(AT_ONCE).collect::<Vec<_>>().await {
        match listed {
            Ok(listed) => files.extend(listed),
            Err(why) => unread.push(why),
        }
    }
    unread.sort_unstable();
    Ok((files, unread))
}

async fn list(pool: &Pool, manifest: &Manifest, destination: &Destination) -> Result<Vec<ListedFile>, String> {
    let of_any_job = manifest.names.final_name.to_string().replace("{key}", "*").replace("{attempt}", "*");
    let pattern = NamePattern::parse(&of_any_job).map_err(|error| error.to_string())?;
    let folder = pattern.folder(Parts::default()).to_string();
    if folder.contains('*') {
        return Err("its files go to many folders".to_owned());
    }
    let listing = async {
        let session = waybill_upkeep::open_mounted(pool, destination.id, &destination.account())
            .await
            .map_err(|error| error.to_string())?;
        let listed = session.list(&folder, "", MOST_FILES, move |name| pattern.matches(name, Parts::default())).await;
        session.close().await;
        listed.or_else(|error| if error.says_absent() { Ok(Vec::new()) } else { Err(error.to_string()) })
    };
    let listed =
        tokio::time::timeout(WITHIN, listing).await.map_err(|_| "its server did not reply in time".to_owned())??;
    if listed.len() >= MOST_FILES {
        return Err(format!("it has {MOST_FILES} files or more"));
    }
    let files = listed.into_iter().filter(|entry| entry.kind == "file");
    Ok(files.map(|file| ListedFile { destination: destination.id, name: file.name, modified: file.modified }).collect())
}
