//! Tries whether a store refuses a taken name when it joins the parts of a large file.
//!
//! The server check shows that only for a single PUT, and a store may honour the condition there and ignore it here.
//! This trial is small beside an upload in parts, so it is made before each one, and its result is not stored.

use waybill_rules::job::contract::Contract;
use waybill_rules::job::facts::{Entry, Found};

use crate::check::findings::{Finding, FindingStatus};
use crate::check::proof::{ScratchNames, remove_scratch_file};
use crate::error::{Refusal, RemoteError};
use crate::session::Session;
use crate::transport::new_file::{Content, NewFile, UploadVisibility};

// The lengths differ, so that the files can be told apart without reading them.
const FIRST: &[u8] = b"scratch 1\n";
const SECOND: &[u8] = b"a scratch file in parts\n";

/// Uploads one part onto the name of a scratch file, and removes that file again. An error means that the store gave
/// no clear reply.
pub async fn check_parts(
    session: &Session,
    scratch: &ScratchNames,
    contract: &Contract,
) -> Result<Finding, RemoteError> {
    use FindingStatus::{Agrees, Contradicts, Noted};
    let name = &scratch.parts;
    let refuses = refuses_taken_name(session, name).await;
    if let Some(name) = remove_scratch_file(session, name).await {
        tracing::warn!(name, "a scratch file could not be removed");
    }
    let replaces = "the store does not refuse an existing name when it joins the parts of a large file";
    let smaller = "keep files small enough for one request, which `part_mib` in destinations.toml may lower";
    let (stands, sentence, next) = match refuses {
        Ok(true) => (Agrees, "a large file is sent in parts; joining them refused an existing name".to_owned(), None),
        // If names are both hidden and reused, we could replace our own previous file without noticing.
        Ok(false) if contract.sole_writer.is_some() && !(contract.is_hidden() && contract.names_reused) => {
            (Noted, format!("{replaces}, so such a file relies on `sole_writer`"), None)
        }
        Ok(false) => {
            let next = format!(
                "if the partner confirms that nobody else writes files with these names, cite that agreement in \
                 `sole_writer`; or {smaller}"
            );
            (Contradicts, replaces.to_owned(), Some(next))
        }
        Err(RemoteError::Refused { text, .. }) => {
            let next = format!("ask the partner to allow uploads in parts, or {smaller}");
            (Contradicts, format!("the store refused a scratch file in the multipart upload test: {text}"), Some(next))
        }
        Err(error) => return Err(error),
    };
    Ok(Finding { about: "parts".to_owned(), stands, sentence, next })
}

async fn refuses_taken_name(session: &Session, name: &str) -> Result<bool, RemoteError> {
    session.create(name, FIRST.to_vec()).await.map_err(|failed| failed.error)?;
    let file = NewFile { content: Content::Small(SECOND.into()), visibility: UploadVisibility::AtOnce };
    match session.transport.create_in_parts(name, file).await {
        Ok(()) => return Ok(false),
        Err(failed) if failed.error.refusal() == Some(Refusal::Exists) => {}
        Err(failed) => return Err(failed.error),
    }
    let found = session.stat(name).await?;
    Ok(!matches!(found, Found::Present(Entry { bytes: Some(bytes), .. }) if bytes != FIRST.len() as u64))
}
