//! Checks each reader of a bundle when it is loaded: its settings, the partner's public keys, and the meanings of the
//! partner's result codes.

use std::sync::Arc;
use std::time::Duration;

use time::OffsetDateTime;
use uuid::Uuid;
use waybill_bundle::{BundleFault, DocumentTexts};
use waybill_envelope::SenderKeys;

use crate::bundle::Bundle;
use crate::sandbox::call::{Bounds, run};
use crate::sandbox::call_error::CallError;
use crate::sandbox::declarations::reader_fault;
use crate::sandbox::meanings::Meanings;
use crate::sandbox::measure::Usage;
use crate::sandbox::worlds::{CallIdentity, State, reader_settings};

/// The timeout is short, because other bundles wait to be loaded.
pub(super) const BOUNDS: Bounds<'static> =
    Bounds { timeout: Duration::from_secs(20), limit: "at load, whatever call_seconds says", stop: None };

/// Gives each reader its table of result codes, or refuses the bundle.
pub(super) async fn check(bundle: &mut Bundle, texts: &DocumentTexts) -> Result<(), BundleFault> {
    for index in 0..bundle.prepared.readers.len() {
        check_one(bundle, index, texts).await?;
    }
    Ok(())
}

async fn check_one(bundle: &mut Bundle, index: usize, texts: &DocumentTexts) -> Result<(), BundleFault> {
    let Some((terms, reader)) = bundle.manifest.answers().get(index).zip(bundle.prepared.readers.get(index)) else {
        return Ok(());
    };
    // A key that has expired does not refuse the bundle, whose deliveries can go on.
    if let Some(Err(error)) = terms.public_keys.as_ref().map(|keys| SenderKeys::read(keys, OffsetDateTime::UNIX_EPOCH))
    {
        return Err(texts.answers_fault(index, &["signed_by"], format!("`signed_by`: {error}")));
    }
    let (file, world) = (terms.reader.file.clone(), Arc::clone(&reader.world));
    let declared = run(store(bundle, "settings"), BOUNDS, |mut store| async move {
        let answer = world.settings(&mut store).await;
        (store, answer.map(Ok))
    });
    let failed =
        |error| BundleFault::Component { file: file.clone(), what: format!("could not declare its settings: {error}") };
    let declared = declared.await.map_err(failed)?.1;
    if let Some((name, what)) = declared.as_ref().and_then(|declared| reader_fault(declared, &terms.options)) {
        return Err(texts.answers_fault(index, &["options", &name], what));
    }
    let (world, options) = (Arc::clone(&reader.world), reader_settings(&terms.options));
    let called = run(store(bundle, "meanings"), BOUNDS, |mut store| async move {
        let answer = world.meanings(&mut store, &options).await;
        (store, answer)
    });
    let (_, of_reader) = called.await.map_err(|error| {
        let what = if let CallError::Failed { text, .. } = error { text } else { error.to_string() };
        let named = terms.options.keys().filter_map(|name| Some((what.find(&format!("{name:?}"))?, name.as_str())));
        texts.answers_fault(
            index,
            &["options", named.min().map_or("", |(_, name)| name)],
            format!("for the reader, {what}"),
        )
    })?;
    let meanings = Meanings::join(of_reader, &terms.meanings).map_err(|what| texts.answers_fault(index, &[], what))?;
    let meanings = meanings.with_terms(terms);
    if declared.is_none() {
        bundle
            .prepared_mut()
            .warnings
            .push(format!("{file} does not declare its settings, so a misspelled one goes unnoticed"));
    }
    if let Some(reader) = bundle.prepared_mut().readers.get_mut(index) {
        reader.meanings = Arc::new(meanings);
    }
    Ok(())
}

/// A store for a call that is made while the bundle is loaded.
pub(super) fn store(bundle: &Bundle, call: &'static str) -> wasmtime::Store<State> {
    let identity =
        CallIdentity { partner: bundle.partner.as_str().into(), call, job: Uuid::nil(), attempt: Uuid::nil() };
    let memory_bytes = bundle.manifest.limits.memory_bytes();
    bundle.store(State::new(identity, OffsetDateTime::UNIX_EPOCH, memory_bytes, Usage::new(call, None)))
}
