//! Says which case's delivery a sample answer refers to, by the identifiers that it quotes. A host matches answers in its
//! database, by the same identifiers.

use std::collections::BTreeSet;

use waybill_bundle::AnswerTerms;
use waybill_plugin::build_preview;
use waybill_rules::answers::TieBy;
use waybill_rules::job::quotes::stems;

use super::runner::{self, CaseRunner};

/// How many of a sample's distinct identifiers are explained.
const EXPLAINED: usize = 5;

/// What a partner could quote of one delivered file.
pub(super) struct Quotable {
    case: String,
    key: String,
    name: String,
    serial: Option<i64>,
    reference: Option<String>,
}

/// Builds and names the files of a case. One that cannot be built has none, and its own checks say why.
pub(super) async fn of_case(runner: &CaseRunner) -> Vec<Quotable> {
    let CaseRunner { bundle, case, spool, .. } = runner;
    let (destination, job) = (runner.destination(0, "", runner.meter()), runner::job(case, runner::FIRST_ATTEMPT));
    let Ok(built) = build_preview(bundle, &destination, &job, spool, bundle.manifest.limits.output_bytes()).await
    else {
        return Vec::new();
    };
    let files = built.single.map_or(built.members, |single| vec![single]);
    let quotable = files.into_iter().map(|file| Quotable {
        case: case.name.clone(),
        key: file.piece.as_ref().map_or(&case.key, |piece| &piece.key).clone(),
        serial: case.inputs.serial,
        reference: file.reference().map(str::to_owned),
        name: file.name.unwrap_or_default(),
    });
    quotable.collect()
}

impl Quotable {
    fn is_named(&self, word: &str, way: TieBy) -> bool {
        let base = self.name.rsplit('/').next().unwrap_or_default();
        match way {
            TieBy::Key => word == self.key,
            TieBy::Name => word == self.name || word == base,
            TieBy::Stem => stems(base).contains(&word),
            TieBy::Serial => self.serial.is_some() && word.parse().ok() == self.serial,
            TieBy::Reference => self.reference.as_deref() == Some(word),
            TieBy::Rows => false,
        }
    }
}

/// Describes the matches. `quoted` has the identifiers by which the findings name their deliveries, and `None` if a finding
/// names none.
pub(super) fn in_words(quoted: &BTreeSet<Option<&str>>, terms: &AnswerTerms, deliveries: &[Quotable]) -> String {
    let ways = terms.ways_to_tie();
    let explain = |word: Option<&str>| {
        let Some(word) = word else {
            return if ways.contains(&TieBy::Rows) {
                "findings that name no delivery are matched by their rows, if the destination has a `row_key`"
            } else {
                "findings that name no delivery would have to be matched by hand, because `tie_by` lacks \"rows\""
            }
            .to_owned();
        };
        let named = deliveries.iter().filter_map(|one| {
            let way = ways.iter().find(|way| one.is_named(word, **way))?;
            Some(format!("the {} of {} in the case {}", way.code(), one.name, one.case))
        });
        match &named.collect::<Vec<_>>()[..] {
            [] => format!(
                "{word:?} matches no delivery in the test cases, so such an answer would have to be matched by hand"
            ),
            named => format!("{word:?} is {}", named.join(", and ")),
        }
    };
    let said: Vec<String> = quoted.iter().take(EXPLAINED).copied().map(explain).collect();
    if said.is_empty() { "the sample has no findings to match".to_owned() } else { said.join("; ") }
}
