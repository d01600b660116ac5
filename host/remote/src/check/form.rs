//! Chooses the form of publishing that both the server and the contract allow, and finds the contract terms that would
//! allow one.

use waybill_rules::job::contract::{Contract, PublishBy};
use waybill_rules::job::evidence::PublishForm;

use crate::check::proof::{ServerProof, TrialResult};
use crate::error::Refusal;

/// Calls [`choose_form_in`] for a destination that is not a local directory.
pub fn choose_form(proof: &ServerProof, contract: &Contract, overwrite: bool) -> Option<PublishForm> {
    choose_form_in(false, proof, contract, overwrite)
}

/// The best form of publishing that is safe on this server under the contract, if there is one. `is_directory` is true
/// for a directory of this machine.
pub fn choose_form_in(
    is_directory: bool,
    proof: &ServerProof,
    contract: &Contract,
    overwrite: bool,
) -> Option<PublishForm> {
    if proof.is_of_api() {
        return (!overwrite).then_some(PublishForm::CreateWhole);
    }
    let first = |forms: &[(PublishForm, bool)]| forms.iter().find(|(_, allowed)| *allowed).map(|(form, _)| *form);
    let shows_nothing = !proof.size_after_close.shown;
    if shows_nothing && (contract.drop_box.is_none() || overwrite || !proof.has_reliable_create()) {
        return None;
    }
    if overwrite {
        return first(&[
            (PublishForm::PosixRename, proof.posix_rename_replaces.shown),
            (PublishForm::RenameOver, proof.rename_replaces.shown),
        ]);
    }
    // On a server that shows nothing, the term `drop_box` lets its replies count as evidence.
    let refuses = |tried: &TrialResult| tried.shown || (shows_nothing && tried.was_refused_unless(Refusal::Absent));
    let moves = proof.rename_moves.shown || (shows_nothing && proof.rename_moves.was_confirmed());
    // If names are both hidden and reused, we could replace our own previous file without noticing.
    let observation_suffices = contract.sole_writer.is_some() && !(contract.is_hidden() && contract.names_reused);
    let (may_create, may_rename) = (
        contract.publish_by.is_none() && proof.has_reliable_create(),
        moves && contract.publish_by != Some(PublishBy::Link),
    );
    let links = proof.link_creates.shown
        && proof.link_refuses.shown
        && contract.publish_by != Some(PublishBy::Rename)
        && contract.drop_box.is_none();
    // A link has drawbacks: it counts only once it was observed, it leaves a name to remove, and programs that watch a
    // directory miss it.
    let prefers_rename = contract.is_hidden() || contract.collects || !proof.left_behind.is_empty() || is_directory;
    first(&[
        (PublishForm::CreateWhole, may_create && proof.creates_whole && refuses(&proof.create_refuses)),
        (
            PublishForm::LookThenCreate,
            may_create
                && (contract.whole_at_close.is_some() || proof.creates_whole)
                && (refuses(&proof.create_refuses) || observation_suffices),
        ),
        (PublishForm::Link, links && !prefers_rename),
        (
            if is_directory { PublishForm::LocalRename } else { PublishForm::Rename },
            may_rename && refuses(&proof.rename_refuses),
        ),
        (PublishForm::Link, links),
        (PublishForm::ExclusiveCreate, may_create && contract.exclusive_create && refuses(&proof.create_refuses)),
        (PublishForm::LookThenRename, may_rename && observation_suffices),
    ])
}

/// The contract terms that can make an otherwise unsafe server usable, each with what the partner confirms by it.
pub const OPENING_TERMS: [(&str, &str); 3] = [
    ("sole_writer", "nobody else writes files with these names"),
    ("whole_at_close", "they see a file only after its upload is complete"),
    ("drop_box", "the folder cannot be listed, and their server's confirmation counts as delivery"),
];

/// The fewest of [`OPENING_TERMS`] that would allow a form of publishing on this server.
pub(crate) fn missing_terms(proof: &ServerProof, contract: &Contract) -> Vec<(&'static str, &'static str)> {
    let allows_form = |set: &u8| {
        let mut wider = contract.clone();
        for (index, term) in
            [&mut wider.sole_writer, &mut wider.whole_at_close, &mut wider.drop_box].into_iter().enumerate()
        {
            if set & (1 << index) != 0 {
                *term = Some(String::new());
            }
        }
        choose_form(proof, &wider, false).is_some()
    };
    let set = (1..8).find(allows_form).unwrap_or(0);
    OPENING_TERMS.into_iter().enumerate().filter(|(index, _)| set & (1 << index) != 0).map(|(_, term)| term).collect()
}
