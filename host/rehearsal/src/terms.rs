//! Finds the contract terms that would have settled an unknown outcome, by judging the same evidence under them.

use waybill_rules::job::contract::Contract;
use waybill_rules::job::verdict::Conclusion;

use super::fault::Fault;
use super::truth::{Judged, Truth};

/// A term's name in the manifest, and a function that adds it to a contract.
type Term = (&'static str, fn(&mut Contract));

/// The terms on which conclusions depend. Those that partners accept most readily come first.
const TERMS: [Term; 8] = [
    ("publishes_whole", |contract| contract.publishes_whole = true),
    ("one_name_space", |contract| contract.one_name_space = true),
    ("may_remove_temporaries", |contract| contract.may_remove_temporaries = true),
    ("keeps_seconds", |contract| contract.keeps = contract.keeps.or(Some(std::time::Duration::MAX))),
    ("rename_one_step", |contract| contract.rename_one_step = true),
    ("name_and_size_identify", |contract| contract.name_and_size_identify = true),
    ("time_proves_overwrite", |contract| contract.time_proves_overwrite = true),
    ("collects", |contract| contract.collects = true),
];

/// The most terms that are tried in combination.
const TOGETHER: u32 = 3;

/// What would be concluded if the partner promised more.
pub(super) struct Hypothesis {
    terms: Vec<&'static str>,
    contract: Contract,
    conclusion: Conclusion,
}

impl Hypothesis {
    /// An acknowledgment is not a promise, but it settles the outcome too.
    pub fn acknowledged(agreed: &Contract, conclusion: Conclusion) -> Self {
        Self { terms: vec!["acknowledgment"], contract: agreed.clone(), conclusion }
    }
}

/// What each set of terms that the contract lacks would lead to, the smallest sets first.
pub(super) fn promised(agreed: &Contract, conclude: impl Fn(&Contract) -> Conclusion) -> Vec<Hypothesis> {
    let lacks = |(_, promise): &&Term| {
        let mut contract = agreed.clone();
        promise(&mut contract);
        contract != *agreed
    };
    let missing: Vec<&Term> = TERMS.iter().filter(lacks).collect();
    let mut sets: Vec<u32> = (1..1 << missing.len()).filter(|set: &u32| set.count_ones() <= TOGETHER).collect();
    sets.sort_by_key(|set| set.count_ones());
    let promised = sets.into_iter().map(|set| {
        let mut contract = agreed.clone();
        let chosen = missing.iter().enumerate().filter(|(index, _)| set & (1 << index) != 0);
        let terms = chosen.map(|(_, (name, promise))| {
            promise(&mut contract);
            *name
        });
        let terms = terms.collect();
        let conclusion = conclude(&contract);
        Hypothesis { terms, contract, conclusion }
    });
    promised.collect()
}

/// The fewest terms that give a true conclusion and do not exclude this fault. Empty if there are none.
pub(super) fn settling(promised: &[Hypothesis], fault: Fault, truth: &Truth) -> Vec<&'static str> {
    let settles = |one: &&Hypothesis| {
        fault.excluded_by(&one.contract).is_none() && truth.judge_conclusion(one.conclusion) == Judged::True
    };
    promised.iter().find(settles).map_or_default(|one| one.terms.clone())
}

#[cfg(test)]
mod tests {
    use waybill_rules::job::verdict::{NotDeliveredProof, WhyUnknown};

    use super::*;
    use crate::fault::Oddity;

    #[test]
    fn plg_06_the_fewest_terms_are_named_that_lead_to_the_truth_and_can_be_kept() {
        let conclude = |contract: &Contract| {
            if contract.keeps.is_some() && contract.may_remove_temporaries {
                Conclusion::NotDelivered(NotDeliveredProof::TemporaryRemoved)
            } else {
                Conclusion::Unknown(WhyUnknown::UnansweredAndAbsent)
            }
        };
        let (never, whole) = (Truth::default(), Truth { created: 1, whole: true, ..Truth::default() });
        let lacking = Contract::default();
        let removable = Contract { may_remove_temporaries: true, ..Contract::default() };
        for (agreed, oddity, truth, terms) in [
            (&lacking, Oddity::NeverAnswers, &never, &["may_remove_temporaries", "keeps_seconds"][..]),
            (&removable, Oddity::NeverAnswers, &never, &["keeps_seconds"]),
            (&removable, Oddity::NeverAnswers, &whole, &[]),
            // A partner that takes files at once cannot promise to keep them.
            (&removable, Oddity::CollectsAtOnce, &never, &[]),
        ] {
            let promised = promised(agreed, conclude);
            assert_eq!(settling(&promised, Fault::Odd(oddity), truth), terms, "{oddity:?}");
        }
    }
}
