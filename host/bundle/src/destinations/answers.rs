//! Joins the manifest's `[answers]` with one destination: its queries, its serial numbers and its key for decrypting.

use std::num::NonZeroUsize;

use waybill_remote::{Account, SecretRef};
use waybill_rules::answers::x12::functional_group_in;
use waybill_rules::answers::{AnswerRules, TieBy};
use waybill_rules::rows::RowRules;

use super::check_digest::canonical_digest;
use super::version::BundleFacts;
use super::written::{Position, PrivateKey, WrittenDestination};
use crate::document::DocumentError;
use crate::manifest::component_file::answers::AnswerTerms;

pub(super) fn decryption_key(
    written: &WrittenDestination,
    shared: &BundleFacts<'_>,
    at: &Position<'_>,
) -> Result<Option<PrivateKey>, DocumentError> {
    let key = at.secret(
        "decryption_key",
        written.decryption_key_file.as_ref().map(|file| SecretRef::KeyFile(shared.directory.join(file))),
        written.decryption_key_env.clone().map(SecretRef::KeyEnv),
    )?;
    let passphrase = at.password(
        "decryption_passphrase",
        written.decryption_passphrase_file.as_deref(),
        written.decryption_passphrase_env.as_deref(),
        shared.directory,
    )?;
    if key.is_none() && passphrase.is_some() {
        let what = "there is a passphrase for decrypting, but no decryption_key_file or decryption_key_env";
        return Err(at.fault(&[], what));
    }
    if key.is_some() && shared.manifest.answers().is_empty() {
        let name = if written.decryption_key_file.is_some() { "decryption_key_file" } else { "decryption_key_env" };
        let what = format!(
            "`{name}` is for the partner's answers, but partner.toml has no [answers]; add that table, or remove the key"
        );
        return Err(at.fault(&[name], what));
    }
    Ok(key.map(|key| PrivateKey { key, passphrase }))
}

pub(super) fn rules(
    written: &WrittenDestination,
    shared: &BundleFacts<'_>,
    rows: &RowRules,
    has_serial: bool,
    at: &Position<'_>,
) -> Result<Vec<AnswerRules>, DocumentError> {
    let each = shared.manifest.answers().iter().enumerate();
    let mut all: Vec<_> =
        each.map(|reader| of_reader(reader, written, shared, rows, has_serial, at)).collect::<Result<_, _>>()?;
    // Which reader gets a file depends on the settings of all readers, so they share one digest.
    if all.len() > 1 {
        let digest = canonical_digest(&all.iter().map(|one| &one.digest).collect::<Vec<_>>())
            .map_err(|error| at.fault(&[], format!("its digest could not be computed: {error}")))?;
        for one in &mut all {
            one.digest.clone_from(&digest);
        }
    }
    Ok(all)
}

/// Returns the value for [`AnswerRules::root`].
pub(super) fn root_of(account: &Account) -> String {
    let facts = account.facts();
    let server = match (&facts.address, &facts.server_as_written) {
        (Some(address), Some(written)) => address.replace(written, &facts.server),
        (address, _) => address.clone().unwrap_or_default(),
    };
    let folders = facts.folder.split('/').filter(|part| !["", "."].contains(part));
    folders.fold(server + "/", |root, folder| root + folder + "/")
}

fn of_reader(
    (index, terms): (usize, &AnswerTerms),
    written: &WrittenDestination,
    shared: &BundleFacts<'_>,
    rows: &RowRules,
    has_serial: bool,
    at: &Position<'_>,
) -> Result<AnswerRules, DocumentError> {
    let query = keyed_query(terms, rows).map_err(|what| at.fault(&["queries"], what))?;
    let is_asked = |way| terms.name.quotes() == Some(way) || terms.tie_by.iter().flatten().any(|one| *one == way);
    if is_asked(TieBy::Serial) && !has_serial {
        let what = "[answers] in partner.toml matches answers by the serial number, and this destination has none; \
            add `serial = { first = 1 }` under [destination.rules]";
        return Err(at.fault(&["rules"], what));
    }
    if is_asked(TieBy::Rows) && query.is_none() {
        let what = "[answers] in partner.toml matches answers by their rows, and no query has a `row_key`; add one \
            with the columns that the partner quotes";
        return Err(at.fault(&["queries"], what));
    }
    // A built-in reader is identified by its name instead of its bytes, so that hosts of different versions get the same
    // digest.
    let reader = shared.readers.get(index).filter(|_| terms.reader.builtin().is_none());
    let key = (&written.decryption_key_file, &written.decryption_key_env);
    let passphrase = (&written.decryption_passphrase_file, &written.decryption_passphrase_env);
    // With another `row_key`, a host would not recognize the rows that an answer names.
    let row_key = query.as_ref().and_then(|name| Some((name, &rows.queries.get(name)?.row_key)));
    let digest = canonical_digest(&(terms, &terms.public_keys, reader, key, passphrase, row_key))
        .map_err(|error| at.fault(&[], format!("its digest could not be computed: {error}")))?;
    let earlier = shared.manifest.answers().iter().take(index);
    let twins = earlier.filter(|other| other.reader.file == terms.reader.file && other.name == terms.name);
    let template = written.settings.get("template").or_else(|| shared.manifest.options.get("template"));
    let has_one_template = terms.reads_x12() && shared.manifest.members().is_empty();
    let of_template = template.filter(|_| has_one_template).and_then(|text| functional_group_in(text));
    let result = shared.manifest.api().zip(terms.route.as_deref()).filter(|_| terms.accepts_by_default());
    Ok(AnswerRules {
        name: terms.name.clone(),
        root: None,
        unchanged_seconds: terms.unchanged_seconds,
        functional_group: terms.functional_group.clone().or_else(|| of_template.map(str::to_owned)),
        period_seconds: terms.period_seconds,
        every_seconds: terms.every_seconds,
        keep_seconds: terms.keep_seconds,
        most_bytes: terms.most_bytes(),
        tie_by: terms.ways_to_tie().to_vec(),
        query,
        accepts_unnamed_rows: terms.accepts_unnamed_rows,
        finished_values: result.map_or_default(|(api, route)| api.several_finished_values(route)),
        quotes_labels: terms.quotes_labels,
        reads_returns: terms.reads_returns,
        reader: terms.reader_name().to_owned(),
        twin: NonZeroUsize::new(twins.count()),
        accepts_by_silence: terms.accepts_by_silence,
        digest,
    })
}

/// The query whose `row_key` the partner quotes.
fn keyed_query(terms: &AnswerTerms, rows: &RowRules) -> Result<Option<String>, String> {
    let keyed: Vec<&str> = rows.queries.keys().map(String::as_str).collect();
    match (&terms.query, &keyed[..]) {
        (Some(query), _) if rows.queries.contains_key(query) => Ok(Some(query.clone())),
        (Some(query), _) => Err(format!(
            "[answers] in partner.toml names the query {query:?}, and this destination has no such query with a `row_key`; add it, or correct `query` there"
        )),
        (None, []) => Ok(None),
        (None, [only]) => Ok(Some((*only).to_owned())),
        (None, several) => Err(format!(
            "several queries have a `row_key` ({}), so it is not clear whose rows the partner's answers are about; name one with `query` under [answers] in partner.toml",
            several.join(", ")
        )),
    }
}
