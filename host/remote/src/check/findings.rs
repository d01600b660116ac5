//! Compares the result of a server check with a contract. The comparison is a pure function, so a stored result can be
//! compared with a contract that has changed since.
//!
//! A contradiction is a term of the contract that the server was observed to break, or a need of every delivery that it
//! does not meet. A term that cannot be tested from outside relies on the partner's assurance.

mod api;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use waybill_rules::job::contract::Contract;
use waybill_rules::job::evidence::PublishForm;

use crate::check::form::{choose_form, choose_form_in, missing_terms};
use crate::check::proof::ServerProof;
use crate::check::run::{ServerVisibility, TAKEN_BY_READING};
use crate::error::Refusal;
use crate::transport::server_facts::DIRECTORY_BANNER;

/// Whether the server meets one term or need.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "Standing")]
pub enum FindingStatus {
    Agrees,
    Contradicts,
    /// It cannot be tested from outside, or was not tested.
    NotShown,
    /// It is worth knowing, but the contract says nothing about it.
    Noted,
}

/// What a server check found about one term of the contract, or one need of every delivery.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Finding {
    /// The term or need that the finding is about.
    pub about: String,
    pub stands: FindingStatus,
    pub sentence: String,
    /// What to do, where something has to be done.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// What [`findings`] compares.
#[derive(Debug, Clone, Copy)]
pub struct FindingInputs<'a> {
    /// The server's identification string.
    pub banner: &'a str,
    pub proof: &'a ServerProof,
    /// What the server lets us see of its files. It is `None` if only the ways of publishing were tested, as in a
    /// rehearsal.
    pub seen: Option<&'a ServerVisibility>,
    pub contract: &'a Contract,
    /// Temporary and final names lie in the same folder.
    pub one_folder: bool,
}

/// All findings, in the order in which they matter to a delivery.
pub fn findings(inputs: &FindingInputs<'_>) -> Vec<Finding> {
    if inputs.proof.is_of_api() {
        return inputs.about_api();
    }
    let mut found = publishing(inputs);
    found.extend(overwriting(inputs));
    found.extend(temporaries(inputs));
    found.extend(inputs.seen.map(|seen| visibility(inputs, seen)).into_iter().flatten());
    found.extend(assurances(inputs.contract));
    found
}

/// The findings that forbid delivering to this server under this contract.
pub fn contradictions(findings: &[Finding]) -> impl Iterator<Item = &Finding> {
    findings.iter().filter(|finding| finding.stands == FindingStatus::Contradicts)
}

fn agrees(about: &str, sentence: impl Into<String>) -> Finding {
    Finding { about: about.to_owned(), stands: FindingStatus::Agrees, sentence: sentence.into(), next: None }
}

fn contradicts(about: &str, sentence: impl Into<String>, next: impl Into<String>) -> Finding {
    let (sentence, next) = (sentence.into(), Some(next.into()));
    Finding { about: about.to_owned(), stands: FindingStatus::Contradicts, sentence, next }
}

fn not_shown(about: &str, sentence: impl Into<String>) -> Finding {
    Finding { about: about.to_owned(), stands: FindingStatus::NotShown, sentence: sentence.into(), next: None }
}

fn noted(about: &str, sentence: impl Into<String>) -> Finding {
    Finding { about: about.to_owned(), stands: FindingStatus::Noted, sentence: sentence.into(), next: None }
}

fn publish_finding(inputs: &FindingInputs<'_>, form: Option<PublishForm>) -> Finding {
    match form {
        Some(PublishForm::LookThenRename) => agrees(
            "publish",
            "the host checks that the name is free, then renames; this server would replace an existing file",
        ),
        Some(PublishForm::LookThenCreate) => {
            agrees("publish", "the host checks that the name is free, then writes the file under it")
        }
        Some(_) if !inputs.proof.size_after_close.shown => not_shown(
            "publish",
            "the server accepted a new file name and refused an existing one, but listed neither file",
        ),
        Some(PublishForm::Link) => agrees(
            "publish",
            "files get their final name by a hard link; a test showed that it does not overwrite an existing file",
        ),
        Some(PublishForm::Rename | PublishForm::LocalRename) => agrees(
            "publish",
            "files get their final name by RENAME; a test showed that it does not overwrite an existing file",
        ),
        Some(PublishForm::ExclusiveCreate) => agrees(
            "publish",
            "files are created exclusively under their final name, followed by a trigger file, as the contract allows",
        ),
        Some(PublishForm::CreateWhole) => agrees(
            "publish",
            "one request creates the complete file under its final name; it refused an existing name and left that file unchanged",
        ),
        None if inputs.seen.is_some_and(|seen| seen.is_outdated(inputs.proof)) => contradicts(
            "publish",
            "an earlier version found no safe way to publish here, but its own reads may have removed its scratch files",
            "check the server again",
        ),
        Some(PublishForm::PosixRename | PublishForm::RenameOver) | None => contradicts(
            "publish",
            format!(
                "this server has no way to publish a file without the risk of overwriting an existing one: {}",
                why_no_form(inputs)
            ),
            publish_remedy(inputs),
        ),
    }
}

fn publishing(inputs: &FindingInputs<'_>) -> Vec<Finding> {
    let FindingInputs { banner, proof, contract, .. } = inputs;
    let form = choose_form_in(banner.starts_with(DIRECTORY_BANNER), proof, contract, false);
    let mut found = vec![publish_finding(inputs, form)];
    if confirms_links_without_effect(proof) {
        found.push(noted(
            "publish",
            "the server confirms hard links but does not create them, so they are never used here",
        ));
    }
    if proof.rename_replaces.shown && form.is_some_and(|form| form != PublishForm::LookThenRename) {
        found.push(noted(
            "publish",
            "RENAME replaces existing files on this server, so it is never used to publish here",
        ));
    }
    if contract.publishes_whole {
        match form {
            Some(PublishForm::Link | PublishForm::Rename | PublishForm::LocalRename | PublishForm::LookThenRename) => {
                found.push(agrees("publishes_whole", "final names appear by linking or renaming a complete file"));
            }
            Some(PublishForm::CreateWhole) => {
                found.push(agrees("publishes_whole", "an object appears complete or not at all"));
            }
            Some(PublishForm::ExclusiveCreate) => found.push(contradicts(
                "publishes_whole",
                "the only way to publish here is to create the file under its final name, where it is visible while it is being written",
                "remove `publishes_whole` from the contract, or ask the partner for hard links",
            )),
            Some(PublishForm::PosixRename | PublishForm::RenameOver | PublishForm::LookThenCreate) | None => {}
        }
    }
    if contract.rename_one_step {
        found.push(match form {
            Some(PublishForm::Rename) if banner.contains("OpenSSH") => contradicts(
                "rename_one_step",
                "OpenSSH's RENAME is a hard link followed by a removal: for a moment both names exist, and if the removal fails, the final name is removed again",
                "remove `rename_one_step` from the contract",
            ),
            Some(PublishForm::LocalRename) => agrees("rename_one_step", "renames in a directory are atomic"),
            Some(PublishForm::Rename | PublishForm::LookThenRename) => not_shown("rename_one_step",
                "the contract says that RENAME is atomic, which Waybill cannot test"),
            _ => not_shown("rename_one_step", "it is not needed: RENAME is not used to publish here"),
        });
    }
    if contract.whole_at_close.is_some() && !proof.has_reliable_create() {
        found.push(contradicts(
            "whole_at_close",
            "most FTP servers treat an interrupted upload as complete, so the partner could get half a file",
            "remove `whole_at_close` from the contract, and ask the partner for permission to rename",
        ));
    }
    if contract.exclusive_create {
        found.push(if proof.create_refuses.shown || form == Some(PublishForm::ExclusiveCreate) {
            agrees("exclusive_create", "creating an existing name was refused, and that file was left unchanged")
        } else {
            contradicts(
                "exclusive_create",
                format!("creating an existing name exclusively was not refused ({})", proof.create_refuses.seen),
                "remove `exclusive_create` from the contract: on this server it would overwrite",
            )
        });
    }
    found
}

fn confirms_links_without_effect(proof: &ServerProof) -> bool {
    proof.size_after_close.shown && !proof.link_creates.shown && proof.link_creates.was_confirmed()
}

/// Says what would allow a form of publishing. It suggests only what the check has seen work.
fn publish_remedy(FindingInputs { proof, contract, .. }: &FindingInputs<'_>) -> String {
    let (mut ways, allows_form) = (Vec::new(), |other: Contract| choose_form(proof, &other, false).is_some());
    if allows_form(Contract { publish_by: None, ..(*contract).clone() }) {
        return "remove `publish_by` from the contract: another method works".to_owned();
    }
    if proof.rename_moves.refusal() == Some(Refusal::Absent) {
        return "files vanish as they appear, so the partner may now have scratch files of ours: agree on a staging folder, and set `temporary` under [names]".to_owned();
    }
    if proof.size_after_close.shown && proof.rename_moves.was_refused_unless(Refusal::Unsupported) {
        ways.push("ask whether the partner locks new files to scan them (`wait_before_publish_seconds`)".to_owned());
    }
    let (terms, facts): (Vec<_>, Vec<_>) = missing_terms(proof, contract).into_iter().unzip();
    if !terms.is_empty() {
        ways.push(format!(
            "if the partner confirms that {}, cite that agreement in `{}`",
            facts.join(", and that "),
            terms.join("` and `")
        ));
    }
    if allows_form(Contract { exclusive_create: true, ..(*contract).clone() }) {
        ways.push("agree on exclusive create with a trigger file (`exclusive_create`)".to_owned());
    }
    let better = if proof.creates_whole {
        "a store that supports `If-None-Match: *`"
    } else if !proof.has_reliable_create() && !proof.rename_moves.shown {
        "permission to rename files and to ask for their size"
    } else {
        "a server that refuses existing names"
    };
    ways.push(format!("ask the partner for {better}; until then, every delivery ends before anything is sent"));
    ways.join("; or ")
}

fn why_no_form(inputs: &FindingInputs<'_>) -> String {
    let proof = inputs.proof;
    if !proof.size_after_close.shown {
        return "a file does not appear complete after it was written and closed".to_owned();
    }
    if inputs.contract.publish_by.is_some() {
        return "the method that `publish_by` names is not safe here".to_owned();
    }
    if proof.creates_whole {
        return format!("existing objects are not protected from being replaced ({})", proof.create_refuses.seen);
    }
    let link = if confirms_links_without_effect(proof) {
        "a hard link is confirmed but not created"
    } else if proof.link_creates.shown {
        "a hard link does not refuse an existing name"
    } else if proof.link_creates.code.is_some() {
        "hard links are refused"
    } else {
        "hard links are not offered"
    };
    let rename = if proof.rename_replaces.shown {
        "RENAME replaces an existing file"
    } else if proof.rename_moves.shown {
        "RENAME does not leave both files unchanged"
    } else {
        "RENAME fails even for a free name"
    };
    format!("{link}, and {rename}")
}

fn overwriting(inputs: &FindingInputs<'_>) -> Option<Finding> {
    let reference = inputs.contract.overwrites_last.as_ref()?;
    Some(match choose_form(inputs.proof, inputs.contract, true) {
        Some(PublishForm::PosixRename) => {
            agrees("overwrites_last", "a POSIX rename replaced an existing file in one step")
        }
        Some(_) => agrees("overwrites_last", "RENAME replaced an existing file"),
        None => contradicts(
            "overwrites_last",
            format!("an overwrite is agreed ({reference}), but the server has no way to replace a file in one step"),
            if inputs.proof.creates_whole {
                "remove `overwrites_last` from the contract: this host never replaces objects"
            } else {
                "remove `overwrites_last` from the contract, or ask the partner for posix-rename@openssh.com"
            },
        ),
    })
}

fn temporaries(inputs: &FindingInputs<'_>) -> Vec<Finding> {
    let FindingInputs { proof, contract, .. } = inputs;
    let mut found = Vec::new();
    if contract.one_name_space {
        let moves = proof.link_creates.shown || proof.rename_moves.shown;
        found.push(if inputs.one_folder && moves {
            agrees("one_name_space",
                "temporary and final names are in the same folder, where a file could be renamed or linked")
        } else if moves {
            not_shown("one_name_space", "temporary and final names are in different folders; nothing was tested in the folder for final names, because the partner may act on any file there")
        } else {
            not_shown("one_name_space", "a file could be neither renamed nor linked")
        });
    }
    let left = &proof.left_behind;
    if left.is_empty() {
        if contract.may_remove_temporaries {
            found.push(agrees("may_remove_temporaries", "our scratch files could be removed"));
        }
    } else if contract.may_remove_temporaries {
        found.push(contradicts(
            "may_remove_temporaries",
            format!("our scratch files could not be removed: {}", left.join(", ")),
            "remove `may_remove_temporaries` from the contract, or ask the partner for permission to delete; and have these files removed",
        ));
    } else {
        let sentence = format!("our scratch files could not be removed and may still be there: {}", left.join(", "));
        let next = Some("have the partner remove them".to_owned());
        found.push(Finding { next, ..noted("temporaries", sentence) });
    }
    found
}

fn visibility(inputs: &FindingInputs<'_>, seen: &ServerVisibility) -> Vec<Finding> {
    let contract = inputs.contract;
    // Scratch files are in the folder of the temporary names, so they say nothing about another folder that is hidden.
    let hidden_elsewhere = contract.is_hidden() && !inputs.one_folder;
    let mut found = Vec::new();
    found.push(match (seen.shows.shown, contract.is_hidden()) {
        (true, false) if !seen.tells_size => contradicts(
            "looking",
            "the server does not report the size of a file, so no upload can be verified as complete",
            "ask the partner for permission to read file sizes (over FTPS, with SIZE or MLST)",
        ),
        (true, false) => agrees("looking", "an uploaded file is visible on the server"),
        (false, true) => agrees("listing_hidden", "an uploaded file is not visible on the server"),
        (true, true) if hidden_elsewhere => not_shown(
            "listing_hidden",
            "files are visible in the temporary folder; the contract says that the final folder is hidden, which was \
             not tested",
        ),
        (true, true) => {
            noted("listing_hidden", "the server shows our files, so the contract does not need `listing_hidden`")
        }
        (false, false) => contradicts(
            "looking",
            format!("an uploaded file is not visible on the server ({})", seen.shows.seen),
            if inputs.proof.has_reliable_create() {
                "ask the partner for permission to list files, or agree on `drop_box`, which includes `listing_hidden`"
            } else {
                "ask the partner for permission to list files and to ask for their size"
            },
        ),
    });
    if let (Some(acknowledgment), Some(lists)) = (&contract.acknowledgment, &seen.lists_answers) {
        let names = acknowledgment.names().map(|(_, name)| name.to_string()).collect::<Vec<_>>().join(" and ");
        found.push(if lists.shown {
            agrees("acknowledgment", format!("the folder of {names} can be listed"))
        } else {
            contradicts(
                "acknowledgment",
                format!("the folder of {names} cannot be listed ({}), so no answer would be found", lists.seen),
                "ask the partner to create it or to let us list it",
            )
        });
    }
    if inputs.banner.contains("NFS") && contract.settle.is_none() {
        found.push(noted(
            "settle_seconds",
            "an NFS share may show outdated, cached contents: set `settle_seconds`, or mount the share with lookupcache=none,noac",
        ));
    }
    if contract.name_and_size_identify {
        found.push(if seen.tells_size {
            agrees("name_and_size_identify", "the server reports file sizes")
        } else {
            contradicts(
                "name_and_size_identify",
                "the server does not report the size of a file that we wrote",
                "remove `name_and_size_identify` from the contract",
            )
        });
    }
    if contract.time_proves_overwrite {
        found.push(if seen.tells_time {
            not_shown(
                "time_proves_overwrite",
                "the contract says that an overwrite makes a file's modification time newer, which Waybill cannot test",
            )
        } else {
            contradicts(
                "time_proves_overwrite",
                "the server does not report modification times",
                "remove `time_proves_overwrite` from the contract",
            )
        });
    }
    let other_evidence = contract.acknowledgment_period().is_some()
        || contract.drop_box.is_some()
        || contract.publishes_whole
        || contract.name_and_size_identify;
    found.push(match (seen.reads_back.shown, other_evidence) {
        (true, _) if hidden_elsewhere => not_shown("reading back", "files can be read back in the folder of the temporary names; nothing was tried in the hidden folder of the final names"),
        (true, _) if contract.collects => noted("reading back", "our files can be read back, but a partner that \
            `collects` may collect a file at any moment, so a file is read only if the server's reply does not prove \
            the delivery"),
        (true, _) if !inputs.one_folder => not_shown("reading back", "files can be read back in the folder of the temporary names; if the server removes a file from the folder of the final names once it is read, set `read_back_mib = 0`"),
        (true, _) => agrees("reading back", "our files can be read back, so the checksum proves a delivery up to the size of `read_back_mib`"),
        (false, false) if seen.reading_takes_files() && contract.collects => noted("reading back", format!("our files cannot be read back ({}), so a delivery is proven by `collects` instead", seen.reads_back.seen)),
        (false, false) if seen.reading_takes_files() => contradicts(
            "reading back",
            format!("our files cannot be read back ({}), and the contract has nothing else that proves a delivery", seen.reads_back.seen),
            "agree on an acknowledgment, `publishes_whole` or `name_and_size_identify`",
        ),
        (false, true) => noted("reading back", format!("our files cannot be read back ({}), so Waybill relies \
             on the other proof of delivery in the contract", seen.reads_back.seen)),
        (false, false) => contradicts(
            "reading back",
            format!("our files cannot be read back ({}), and the contract has nothing else that proves a delivery", seen.reads_back.seen),
            "ask for permission to read, or agree on an acknowledgment, `publishes_whole` or `name_and_size_identify`; until then, every outcome stays unknown",
        ),
    });
    found
}

/// The terms that cannot be tested.
fn assurances(contract: &Contract) -> Vec<Finding> {
    let mut found = Vec::new();
    found.extend(contract.concessions().iter().map(|one| not_shown(one.term, one.to_string())));
    if let Some(keeps) = contract.keeps {
        found.push(not_shown(
            "keeps_seconds",
            format!(
                "the contract says that files stay for {}, which Waybill cannot test",
                waybill_rules::text::period(keeps)
            ),
        ));
    }
    if contract.collects {
        found.push(not_shown(
            "collects",
            "the contract says that the partner may collect files immediately, which Waybill cannot test",
        ));
    }
    if contract.auxiliary.iter().any(|file| file.removed_within().is_some()) {
        let sentence = "the contract says that the partner removes a trigger file only after collecting the data \
            file, which Waybill cannot test";
        found.push(not_shown("removed_within_seconds", sentence));
    }
    if let Some(settle) = contract.settle {
        found.push(not_shown(
            "settle_seconds",
            format!(
                "the contract says that the server shows a change within {}, which Waybill cannot test",
                waybill_rules::text::period(settle)
            ),
        ));
    }
    found
}

/// A period in the largest unit that divides it, such as `7 days`.
/// The contradiction between a server that removes what is read and a bundle that reads files of up to
/// `read_back_bytes` back.
pub fn contradicts_read_back(seen: &ServerVisibility, read_back_bytes: u64) -> Option<Finding> {
    (seen.reading_takes_files() && read_back_bytes > 0).then(|| {
        let sentence =
            format!("{TAKEN_BY_READING}, so reading a delivery back would use up the partner's only download");
        contradicts("read_back_mib", sentence, waybill_rules::job::read_back::REMEDY)
    })
}

#[cfg(test)]
mod tests;
