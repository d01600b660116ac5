//! Turns recorded evidence into the facts that a verdict weighs.
//!
//! Only what the host itself saw counts, so fields named `reported` are never read here. Where observations differ, the
//! one that says most about a file of ours counts. An observation before the end of the contract's `settle` time may
//! show a file, but proves neither that a file is absent nor that it is unchanged.

use std::time::Duration;

use super::before_sending::{BeforeFacts, FinalNameState, Intent, Likeness};
use super::facts::{
    Acceptance, Baseline, Compared, CompetingAttempts, FinalName, Form, Promises, Publish, SinceBaseline, Temporary,
    Trigger, VerdictFacts,
};
use super::temporary_fence::Removal;
use crate::job::contract::Contract;
use crate::job::evidence::{Acknowledged, Answer, AuxiliaryPut, Evidence, PublishForm, Receipt};
use crate::job::facts::{Entry, FileFacts, Found, Listing, Sha256};
use crate::job::names::Parts;
use crate::job::read_back::unconfirmed_read;

/// The status of SFTP, which other protocols are translated to.
const ALREADY_EXISTS: u32 = 11;

/// Everything that the host and the database have recorded about one attempt.
#[derive(Debug, Clone, Copy)]
pub struct OnRecord<'a> {
    /// The file that is to be delivered, as recorded at cutoff 2.
    pub expected: &'a FileFacts,
    pub key: &'a str,
    /// The attempt's id, in the form that patterns carry.
    pub attempt: &'a str,
    /// The stricter of the contract that the claim recorded and the active one.
    pub contract: &'a Contract,
    pub publish: Publish,
    /// The attempt's evidence in the order of its recording, the newest last.
    pub evidence: &'a [Evidence],
    /// The expected file of every other authorized attempt of the key or of the reused name, or `None` where that is
    /// unknown.
    pub others: &'a [Option<FileFacts>],
    /// Attempts of the key with `publish_intended_at` set, this one included.
    pub attempts_past_the_fence: u32,
    /// The time from `publish_intended_at` to the end of the newest observation, by the database's clock.
    pub looked_after: Duration,
    /// The time from the recording of the publish's reply, the takeover or our removal of the temporary file, whichever
    /// came last, to the start of the newest observation, by the database's clock.
    pub looked_since_answer: Duration,
}

/// Derives the facts of a verdict from the recorded evidence.
pub fn facts(record: &OnRecord<'_>) -> VerdictFacts {
    let receipts: Vec<&Receipt> = record.evidence.iter().filter_map(Evidence::look).collect();
    let recorded = record.evidence.iter().find_map(|evidence| match evidence {
        Evidence::Baseline { look, temporary, .. } => Some((look, temporary.as_deref())),
        Evidence::Publish { .. }
        | Evidence::Receipt(_)
        | Evidence::Observation(_)
        | Evidence::RemovalIntended { .. }
        | Evidence::RemovalAnswered { .. } => None,
    });
    let settled = record.contract.settle.is_none_or(|settle| record.looked_since_answer >= settle);
    let looks: Vec<&Listing> = receipts.iter().filter_map(|receipt| receipt.look.as_ref()).collect();
    let (final_name, baseline) = names(record.expected, recorded.map(|(look, _)| look), &looks, settled);
    // Our own read-back may have removed the file. Then it does not count that the file was seen earlier, and no
    // promise of the contract applies.
    let may_be_taken_by_us = unconfirmed_read(looks.iter().copied());
    let final_name = match (may_be_taken_by_us.map(|look| &look.found), record.publish) {
        (None, _) => final_name,
        (Some(Found::Absent), Publish::Acknowledged(form)) if form != Form::Dropped => FinalName::Absent,
        (Some(_), _) => FinalName::Unknown,
    };
    let acknowledged: Vec<&Acknowledged> = receipts.iter().flat_map(|receipt| &receipt.acknowledgments).collect();
    let contract = record.contract;
    let facts = VerdictFacts {
        publish: record.publish,
        acceptance: acceptance(record, &acknowledged),
        final_name,
        trigger: trigger(record, &receipts),
        baseline,
        others: others(record.expected, record.others),
        temporary: temporary(record, recorded.and_then(|(_, name)| name), &receipts, settled),
        promises: Promises {
            publishes_whole: contract.publishes_whole,
            name_and_size_identify: contract.name_and_size_identify,
            time_proves_overwrite: contract.time_proves_overwrite,
            collects: contract.collects && may_be_taken_by_us.is_none(),
            keeps_covers: !contract.collects
                && may_be_taken_by_us.is_none()
                && contract.keeps.is_some_and(|keeps| record.looked_after <= keeps),
        },
    };
    super::api::weigh(
        facts,
        record.evidence,
        recorded.map(|(look, _)| look),
        &looks,
        record.attempts_past_the_fence == 1,
    )
}

/// The state of the publish, from what the running attempt remembers. Once the publish fence is committed, only the
/// attempt itself can know that the request was never sent.
pub fn publish_of_the_attempt(publish: Option<(PublishForm, &Answer)>, contract: &Contract) -> Publish {
    match publish {
        None => Publish::NeverSent,
        Some((publish_form, answer)) => answered(form(publish_form, contract), answer),
    }
}

/// The state of the publish, from what the database has recorded. `intended` is the form that the publish fence
/// recorded. Without a fence this returns `None`, and [`without_fence`](super::without_fence) applies.
pub fn publish_on_record(intended: Option<PublishForm>, evidence: &[Evidence], contract: &Contract) -> Option<Publish> {
    let intended = form(intended?, contract);
    let mut answers = evidence.iter().filter_map(|evidence| match evidence {
        Evidence::Publish { form: publish_form, answer } => Some(answered(form(*publish_form, contract), answer)),
        Evidence::Baseline { .. }
        | Evidence::Receipt(_)
        | Evidence::Observation(_)
        | Evidence::RemovalIntended { .. }
        | Evidence::RemovalAnswered { .. } => None,
    });
    // The same reply may be recorded twice, if it was unclear whether the first write had committed. Two different
    // replies, or one for another form, cannot be trusted.
    match answers.next() {
        Some(publish @ (Publish::Acknowledged(form) | Publish::Refused(form)))
            if form == intended && answers.all(|again| again == publish) =>
        {
            Some(publish)
        }
        _ => Some(Publish::Unanswered(intended)),
    }
}

fn answered(form: Form, answer: &Answer) -> Publish {
    match answer {
        Answer::Acknowledged => Publish::Acknowledged(form),
        // A proxy may have repeated the request, and the refusal may be about the object that its first try created.
        Answer::Refused { code: Some(ALREADY_EXISTS), .. } if form == Form::CreateWhole => Publish::Unanswered(form),
        Answer::Refused { .. } => Publish::Refused(form),
        Answer::Unanswered { .. } => Publish::Unanswered(form),
    }
}

/// Classifies a publish form by what it means for evidence.
pub fn form(form: PublishForm, contract: &Contract) -> Form {
    match form {
        PublishForm::Link => Form::Link,
        _ if contract.drop_box.is_some() && !form.overwrites() => Form::Dropped,
        PublishForm::LocalRename => Form::Rename { one_step: true },
        PublishForm::Rename | PublishForm::LookThenRename => Form::Rename { one_step: contract.rename_one_step },
        PublishForm::ExclusiveCreate => Form::ExclusiveCreate,
        PublishForm::CreateWhole | PublishForm::LookThenCreate => Form::CreateWhole,
        PublishForm::PosixRename | PublishForm::RenameOver => Form::Over { one_step: contract.rename_one_step },
    }
}

/// Gathers the facts for the decision before sending. `original` is what the original job was to deliver, with its
/// acknowledgments and its recorded evidence. `last` is what we delivered last under a reused name.
pub fn before(
    look: &Listing,
    intent: Intent,
    original: Option<&FileFacts>,
    original_acknowledged: Acceptance,
    last: Option<&FileFacts>,
    contract: &Contract,
) -> BeforeFacts {
    // A status route knows a delivery by its key, so what it finds is the original's.
    let api_has_it = matches!(&look.found, Found::Present(entry) if entry.kind == crate::api::DELIVERY);
    BeforeFacts {
        standing: match look.found {
            Found::Absent => FinalNameState::Absent,
            Found::Present(_) => FinalNameState::Present,
            Found::NotVisible { .. } => FinalNameState::NotVisible,
            Found::Unknown { .. } => FinalNameState::Unknown,
        },
        intent,
        original_acknowledged: original_acknowledged.is_of_the_delivery() || (api_has_it && original.is_some()),
        like_original: original.map_or(Likeness::NOTHING, |file| likeness(file, look)),
        like_last: last.map_or(Likeness::NOTHING, |file| likeness(file, look)),
        overwrites_last: contract.names_reused && contract.overwrites_last.is_some(),
        name_and_size_identify: contract.name_and_size_identify,
        listing_hidden: contract.is_hidden(),
    }
}

/// Compares an observed file with a known one. A file with another name is not compared, and a directory never matches.
pub fn likeness(known: &FileFacts, look: &Listing) -> Likeness {
    match &look.found {
        Found::Present(entry) if look.at == known.name => {
            Likeness { size: size(known.bytes, entry), checksum: checksum(known.sha256, look.sha256) }
        }
        Found::Present(_) | Found::Absent | Found::NotVisible { .. } | Found::Unknown { .. } => Likeness::NOTHING,
    }
}

fn size(expected: u64, entry: &Entry) -> Compared {
    // Some servers do not report an entry's kind. An entry that was read back for its checksum must be a file.
    if !matches!(entry.kind.as_str(), "file" | "unknown" | crate::api::DELIVERY | crate::api::COMPLETE_UPLOAD) {
        return Compared::Different;
    }
    entry.bytes.map_or(Compared::NotShown, |bytes| compared(bytes == expected))
}

fn checksum(expected: Sha256, shown: Option<Sha256>) -> Compared {
    shown.map_or(Compared::NotShown, |shown| compared(shown == expected))
}

const fn compared(same: bool) -> Compared {
    if same { Compared::Same } else { Compared::Different }
}

/// Compares the final name now and at the baseline. The newest observation that shows a file other than the baseline's
/// counts, so that a file which the partner has taken since is not forgotten. If there is none, the newest observation
/// counts.
fn names(expected: &FileFacts, baseline: Option<&Listing>, looks: &[&Listing], settled: bool) -> (FinalName, Baseline) {
    let ours = |look: &&&Listing| look.at == expected.name;
    let baseline = baseline.filter(|look| look.at == expected.name);
    let changed = |look: &&&Listing| {
        matches!(look.found, Found::Present(_))
            && baseline.is_none_or(|baseline| since(baseline, look) != SinceBaseline::Unchanged)
    };
    let newest = looks.iter().rev().find(ours);
    let Some(look) = looks.iter().rev().filter(ours).find(changed).or(newest) else {
        return (FinalName::Unknown, at_baseline(baseline, SinceBaseline::NotShown));
    };
    let since = baseline.map_or(SinceBaseline::NotShown, |baseline| since(baseline, look));
    let final_name = match &look.found {
        Found::Absent if settled => FinalName::Absent,
        Found::Present(_) if settled || since != SinceBaseline::Unchanged => {
            let Likeness { size, checksum } = likeness(expected, look);
            FinalName::Present { size, checksum }
        }
        Found::NotVisible { .. } => FinalName::NotVisible,
        Found::Absent | Found::Present(_) | Found::Unknown { .. } => FinalName::Unknown,
    };
    (final_name, at_baseline(baseline, since))
}

fn at_baseline(baseline: Option<&Listing>, since: SinceBaseline) -> Baseline {
    match baseline.map(|look| &look.found) {
        Some(Found::Absent) => Baseline::Absent,
        Some(Found::Present(_)) => Baseline::Present(since),
        Some(Found::NotVisible { .. }) => Baseline::NotVisible,
        Some(Found::Unknown { .. }) | None => Baseline::Unknown,
    }
}

/// What became of a file that the baseline showed.
///
/// It is unchanged only if both observations show the same size, and also the same time or checksum. Times are by the
/// partner's clock, and only a strictly greater one counts as newer.
pub fn since(baseline: &Listing, now: &Listing) -> SinceBaseline {
    let (Found::Present(then), Found::Present(entry)) = (&baseline.found, &now.found) else {
        return match (&baseline.found, &now.found) {
            (Found::Present(_), Found::Absent) => SinceBaseline::Changed,
            _ => SinceBaseline::NotShown,
        };
    };
    let size = then.bytes.zip(entry.bytes).map(|(then, now)| then == now);
    let time = then.modified.zip(entry.modified).map(|(then, now)| now.cmp(&then));
    let checksum = baseline.sha256.zip(now.sha256).map(|(then, now)| then == now);
    match (time, size, checksum) {
        (Some(std::cmp::Ordering::Greater), ..) => SinceBaseline::Newer,
        (Some(std::cmp::Ordering::Less), ..) | (_, Some(false), _) | (.., Some(false)) => SinceBaseline::Changed,
        (Some(std::cmp::Ordering::Equal), Some(true), _) | (_, Some(true), Some(true)) => SinceBaseline::Unchanged,
        (Some(std::cmp::Ordering::Equal) | None, Some(true) | None, Some(true) | None) if then.kind != entry.kind => {
            SinceBaseline::Changed
        }
        (Some(std::cmp::Ordering::Equal) | None, Some(true) | None, Some(true) | None) => SinceBaseline::NotShown,
    }
}

/// Returns the state of the temporary name, by its newest observation.
fn temporary(record: &OnRecord<'_>, name: Option<&str>, receipts: &[&Receipt], settled: bool) -> Temporary {
    let expected = record.expected;
    let Some(name) = name else { return Temporary::NotShown };
    let newest = receipts.iter().rev().filter_map(|receipt| receipt.temporary.as_ref()).find(|look| look.at == name);
    let removed_by_us = removal(record.evidence) != Removal::NotByUs;
    match newest.map(|look| &look.found) {
        Some(Found::Absent) if !removed_by_us => {
            let mut read_back = receipts.iter().filter_map(|receipt| receipt.bytes_read_back).peekable();
            Temporary::Gone { read_back: read_back.peek().is_some() && read_back.all(|bytes| bytes == expected.bytes) }
        }
        Some(Found::Present(entry)) if settled => match size(expected.bytes, entry) {
            Compared::Same => Temporary::Whole,
            Compared::Different | Compared::NotShown => Temporary::There,
        },
        Some(Found::Absent | Found::Present(_) | Found::NotVisible { .. } | Found::Unknown { .. }) | None => {
            Temporary::NotShown
        }
    }
}

/// Whether we have removed the temporary file ourselves, in the attempt or in a reconciler.
///
/// A refused removal cancels one earlier `RemovalIntended` that has no reply yet. If there is none, that removal was
/// requested when nothing could be published any more, and it is ignored.
pub fn removal(evidence: &[Evidence]) -> Removal {
    let (mut intended, mut answered) = (0_usize, 0_usize);
    let mut unclear = false;
    for one in evidence {
        match one {
            Evidence::RemovalIntended { .. } => intended += 1,
            Evidence::RemovalAnswered { answer: Answer::Acknowledged, .. } => return Removal::Confirmed,
            Evidence::RemovalAnswered { answer: Answer::Refused { .. }, .. } => answered = intended.min(answered + 1),
            Evidence::RemovalAnswered { answer: Answer::Unanswered { .. }, .. } => unclear = true,
            Evidence::Receipt(receipt) | Evidence::Observation(receipt) => match receipt.temporary_removed {
                Some(true) => return Removal::Confirmed,
                Some(false) => unclear = true,
                None => {}
            },
            Evidence::Baseline { .. } | Evidence::Publish { .. } => {}
        }
    }
    if unclear || intended > answered { Removal::Unclear } else { Removal::NotByUs }
}

/// Every trigger that the contract names must have been uploaded, and the server must have confirmed that. If the
/// worker ended before it recorded an upload, an observation of the trigger is enough, because nothing is sent while a
/// trigger is there.
fn trigger(record: &OnRecord<'_>, receipts: &[&Receipt]) -> Trigger {
    let parts = Parts { key: record.key, attempt: record.attempt, final_name: &record.expected.name };
    let puts: Vec<&AuxiliaryPut> = receipts.iter().flat_map(|receipt| &receipt.auxiliary).collect();
    let mut triggers = record.contract.auxiliary.iter().filter(|auxiliary| auxiliary.trigger).peekable();
    if triggers.peek().is_none() {
        return Trigger::NoneAgreed;
    }
    let confirmed = triggers.all(|trigger| {
        let mut puts = puts.iter().filter(|put| trigger.name.matches(&put.name, parts)).peekable();
        if puts.peek().is_some() {
            return puts.any(|put| put.answer == Answer::Acknowledged);
        }
        let mut looks = receipts.iter().flat_map(|receipt| &receipt.triggers);
        looks.any(|look| matches!(look.found, Found::Present(_)) && trigger.name.matches(&look.at, parts))
    });
    if confirmed { Trigger::Confirmed } else { Trigger::NotConfirmed }
}

/// Other authorized attempts, by whether a checksum tells them apart from this one.
pub fn others(expected: &FileFacts, others: &[Option<FileFacts>]) -> CompetingAttempts {
    let same = |other: &Option<FileFacts>| other.as_ref().is_none_or(|other| other.sha256 == expected.sha256);
    if others.is_empty() {
        CompetingAttempts::None
    } else if others.iter().any(same) {
        CompetingAttempts::SameContent
    } else {
        CompetingAttempts::OtherContent
    }
}

/// What the partner said, according to the acknowledgments that the host read with a
/// [`Reader`](super::acknowledgment::Reader). A replacement also uses this for its original. What speaks against the
/// delivery outweighs what speaks for it.
pub fn acceptance(record: &OnRecord<'_>, acknowledged: &[&Acknowledged]) -> Acceptance {
    let mut strongest = Acceptance::None;
    for one in acknowledged {
        let said = said(record, one);
        if weight(said) > weight(strongest) {
            strongest = said;
        }
    }
    strongest
}

fn said(record: &OnRecord<'_>, acknowledged: &Acknowledged) -> Acceptance {
    let for_key = acknowledged.key.as_deref();
    let for_attempt = acknowledged.attempt.as_deref();
    if for_key.is_some_and(|key| key != record.key)
        || for_attempt.is_some_and(|attempt| !attempt.eq_ignore_ascii_case(record.attempt))
    {
        return Acceptance::None;
    }
    let content = acknowledged.sha256.as_deref().map(|digest| Sha256::try_from(digest.to_ascii_lowercase()).ok());
    let ours = content.map(|content| content == Some(record.expected.sha256));
    let anothers = content.flatten().is_some_and(|content| {
        record.others.iter().flatten().any(|other| other.sha256 == content && content != record.expected.sha256)
    });
    if anothers && for_attempt.is_none() {
        return Acceptance::None;
    }
    match acknowledged.says.as_str() {
        "refused" => Acceptance::Refused,
        "duplicate" => Acceptance::Duplicate,
        _ if !acknowledged.proves_arrival() => Acceptance::None,
        _ if ours == Some(false) => Acceptance::OtherContent,
        _ if for_attempt.is_some() => Acceptance::Tied,
        _ if ours == Some(true) && others(record.expected, record.others) != CompetingAttempts::SameContent => {
            Acceptance::Tied
        }
        _ if for_key.is_some() => Acceptance::KeyOnly { sole: record.attempts_past_the_fence == 1 },
        _ => Acceptance::None,
    }
}

const fn weight(said: Acceptance) -> u8 {
    match said {
        Acceptance::None => 0,
        Acceptance::KeyOnly { sole: false } => 1,
        Acceptance::KeyOnly { sole: true } => 2,
        Acceptance::Tied => 3,
        Acceptance::OtherContent => 4,
        Acceptance::Duplicate => 5,
        Acceptance::Refused => 6,
    }
}

#[cfg(test)]
mod tests;
