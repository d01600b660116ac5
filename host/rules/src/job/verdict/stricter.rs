//! Combines the contract that an attempt's claim recorded with the active one, taking the stricter of each term.
//!
//! A promise counts only if both make it. A demand on a delivery, such as a trigger or a settling time, counts if
//! either makes it. Acknowledgments are not combined: [`Reader`](super::acknowledgment::Reader) reads them by both
//! contracts.

use crate::job::contract::{Auxiliary, Contract};

/// Returns the stricter of two contracts, field by field. The result has an `acknowledgment` only if both have the
/// same, so acknowledgments must be read by the two contracts themselves.
pub fn stricter(then: &Contract, now: &Contract) -> Contract {
    if then == now {
        return now.clone();
    }
    let both = |word: fn(&Contract) -> bool| word(then) && word(now);
    let agreed_equally = then.overwrites_last == now.overwrites_last;
    Contract {
        empty: None,
        small: None,
        min_rows: None,
        min_percent: None,
        agreement: if then.agreement == now.agreement {
            now.agreement.clone()
        } else {
            format!("{}; {}", then.agreement, now.agreement)
        },
        publishes_whole: both(|contract| contract.publishes_whole),
        rename_one_step: both(|contract| contract.rename_one_step),
        one_name_space: both(|contract| contract.one_name_space),
        may_remove_temporaries: both(|contract| contract.may_remove_temporaries),
        // If one contract says that the partner collects files, the partner may have taken a file that the other says
        // is kept.
        keeps: if then.collects == now.collects {
            then.keeps.zip(now.keeps).map(|(then, now)| then.min(now))
        } else {
            None
        },
        collects: both(|contract| contract.collects),
        settle: then.settle.max(now.settle),
        name_and_size_identify: both(|contract| contract.name_and_size_identify),
        time_proves_overwrite: both(|contract| contract.time_proves_overwrite),
        listing_hidden: both(|contract| contract.listing_hidden),
        // A reused name is weaker evidence, because a file under it may belong to another key.
        names_reused: then.names_reused || now.names_reused,
        overwrites_last: now.overwrites_last.clone().filter(|_| agreed_equally),
        exclusive_create: both(|contract| contract.exclusive_create),
        sole_writer: now.sole_writer.as_ref().and(then.sole_writer.clone()),
        whole_at_close: now.whole_at_close.as_ref().and(then.whole_at_close.clone()),
        drop_box: now.drop_box.as_ref().and(then.drop_box.clone()),
        publish_by: None,
        wait_before_publish: None,
        any_names: both(|contract| contract.any_names),
        acknowledgment: now.acknowledgment.clone().filter(|_| then.acknowledgment == now.acknowledgment),
        auxiliary: demanded(&then.auxiliary, &now.auxiliary),
    }
}

/// Every auxiliary file that either contract names. It is a trigger if either says so. It is sent before the publish,
/// or its removal confirms receipt, only if both say so.
fn demanded(then: &[Auxiliary], now: &[Auxiliary]) -> Vec<Auxiliary> {
    let mut all: Vec<Auxiliary> = Vec::new();
    for (wanted, elsewhere) in then.iter().map(|one| (one, now)).chain(now.iter().map(|one| (one, then))) {
        if all.iter().any(|known| known.name.as_str() == wanted.name.as_str()) {
            continue;
        }
        let other = elsewhere.iter().find(|other| other.name.as_str() == wanted.name.as_str());
        let mut name = wanted.name.clone();
        let periods = wanted.removed_within().zip(other.and_then(Auxiliary::removed_within));
        name.removed_within = periods.map(|(one, other)| one.max(other));
        all.push(Auxiliary {
            name,
            trigger: wanted.trigger || other.is_some_and(|other| other.trigger),
            before_publish: wanted.before_publish && other.is_some_and(|other| other.before_publish),
        });
    }
    all
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::job::names::NamePattern;

    fn generous() -> Contract {
        Contract {
            sole_writer: Some("mail".to_owned()),
            whole_at_close: Some("mail".to_owned()),
            drop_box: Some("mail".to_owned()),
            publish_by: None,
            wait_before_publish: None,
            empty: None,
            small: None,
            min_rows: None,
            min_percent: None,
            any_names: true,
            agreement: "2026-01".to_owned(),
            publishes_whole: true,
            rename_one_step: true,
            one_name_space: true,
            may_remove_temporaries: true,
            keeps: Some(Duration::from_mins(15)),
            collects: false,
            settle: None,
            name_and_size_identify: true,
            time_proves_overwrite: true,
            listing_hidden: true,
            names_reused: false,
            overwrites_last: Some("mail 7".to_owned()),
            exclusive_create: true,
            acknowledgment: None,
            auxiliary: Vec::new(),
        }
    }

    #[test]
    fn a_promise_counts_only_if_both_make_it() {
        let silent = Contract { agreement: "2026-01".to_owned(), ..Contract::default() };
        assert_eq!(stricter(&generous(), &silent), silent);
        assert_eq!(stricter(&silent, &generous()), silent);
        assert_eq!(stricter(&generous(), &generous()), generous());
    }

    #[test]
    fn vrd_06_times_are_the_stricter_ones() {
        let (second, minute) = (Duration::from_secs(1), Duration::from_mins(1));
        let then = Contract { keeps: Some(minute), settle: Some(second), ..generous() };
        let now = Contract { keeps: Some(second), settle: Some(minute), ..generous() };
        let strict = stricter(&then, &now);
        assert_eq!((strict.keeps, strict.settle), (Some(second), Some(minute)));
        let collecting = Contract { collects: true, ..now };
        assert_eq!(stricter(&then, &collecting).keeps, None, "a file that may be taken at once is not kept");
    }

    #[test]
    fn a_trigger_of_either_is_demanded() {
        let auxiliary = |trigger, before_publish| Auxiliary {
            name: NamePattern::parse("{final}.done").unwrap(),
            trigger,
            before_publish,
        };
        let then = Contract { auxiliary: vec![auxiliary(true, false)], ..generous() };
        let now = Contract { auxiliary: vec![auxiliary(false, true)], ..generous() };
        assert_eq!(stricter(&then, &now).auxiliary, [auxiliary(true, false)]);
        assert_eq!(stricter(&generous(), &then).auxiliary, [auxiliary(true, false)]);
    }
}
