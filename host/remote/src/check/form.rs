//! Which form of publishing a server and a contract allow together, and which terms would allow one.

use waybill_rules::job::contract::{Contract, PublishBy};
use waybill_rules::job::evidence::PublishForm;

use crate::check::proof::{ServerProof, TrialResult};

/// The form in which this server publishes, or none if it offers no form that is safe under the contract.
pub fn choose_form(proof: &ServerProof, contract: &Contract, overwrite: bool) -> Option<PublishForm> {
    choose_form_in(false, proof, contract, overwrite)
}

/// The same, knowing whether the place is a directory of this machine.
pub fn choose_form_in(
    is_directory: bool,
    proof: &ServerProof,
    contract: &Contract,
    overwrite: bool,
) -> Option<PublishForm> {
    let first = |forms: &[(PublishForm, bool)]| forms.iter().find(|(_, allowed)| *allowed).map(|(form, _)| *form);
    let shows_nothing = !proof.size_after_close.shown;
    if shows_nothing && (contract.drop_box.is_none() || overwrite) {
        return None;
    }
    if overwrite {
        return first(&[
            (PublishForm::PosixRename, proof.posix_rename_replaces.shown),
            (PublishForm::RenameOver, proof.rename_replaces.shown),
        ]);
    }
    // Where nothing can be seen, the contract has the server's answers count.
    let refuses = |tried: &TrialResult| {
        tried.shown || (shows_nothing && tried.code.is_some_and(|code| code != crate::error::NO_SUCH_FILE))
    };
    let moves = proof.rename_moves.shown || (shows_nothing && proof.rename_moves.was_confirmed());
    // Under a name that is hidden and reused, our own last file could be replaced unseen.
    let observation_suffices = contract.sole_writer.is_some() && !(contract.is_hidden() && contract.names_reused);
    let (may_create, may_rename) =
        (contract.publish_by.is_none(), moves && contract.publish_by != Some(PublishBy::Link));
    let links = proof.link_creates.shown
        && proof.link_refuses.shown
        && contract.publish_by != Some(PublishBy::Rename)
        && contract.drop_box.is_none();
    // A link counts only once it was seen, leaves a name to remove, and is not noticed by those who watch a directory.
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

/// The terms that open a server, each with what the partner confirms by it.
pub const OPENING_TERMS: [(&str, &str); 3] = [
    ("sole_writer", "only we write these names"),
    ("whole_at_close", "they get a file only once we have closed it"),
    ("drop_box", "the folder shows nothing, and their server's yes counts as delivery"),
];

/// The fewest of [`OPENING_TERMS`] under which the server, as it was seen, has a form.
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
