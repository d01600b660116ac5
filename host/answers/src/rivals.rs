//! Finds the destinations that share an answer's folder, but will not read the answer. Their rows are looked up for
//! them, so that a refusal of theirs does not count for a row with the same key at another destination.

use uuid::Uuid;
use waybill_rules::answers::AnswerResult;
use waybill_rules::answers::identifiers::with_hyphens;
use waybill_rules::ids::TenantId;
use waybill_source::{RowLabel, RowSecret};
use waybill_store::Pool;
use waybill_store::answers::downloads;
use waybill_store::answers::fetching::Round;
use waybill_store::answers::reading::{RecordIdentifiers, RecordedFinding, UnreadAnswer};
use waybill_store::rows::ledgers;

use crate::error::RoundError;

/// One reader of such a destination.
pub(crate) struct AbsentRival {
    pub destination: Uuid,
    /// The secret of the ledger whose rows the partner quotes, if there is one.
    secret: Option<RowSecret>,
    quotes_labels: bool,
    expects_answers: bool,
}

impl AbsentRival {
    /// The digests that a finding's row would have here. After the period for answers, only a refusal may be meant.
    pub fn identifiers_of(&self, finding: &RecordedFinding) -> Option<RecordIdentifiers> {
        let may_be_meant = self.expects_answers || finding.result == AnswerResult::Refused.code();
        let (secret, words) = self.secret.as_ref().zip(finding.words.as_ref()).filter(|_| may_be_meant)?;
        let whole: Vec<_> = words.iter().map(|word| with_hyphens(word).unwrap_or_else(|| word.clone())).collect();
        let key = |words: &[String]| secret.key(words.iter().map(String::as_str));
        let digest = if self.quotes_labels { RowLabel::Word(&words.join(" ")).digest(secret) } else { key(words) };
        Some(RecordIdentifiers { digest: Some(digest), key: Some(key(&whole)), quote: None })
    }
}

/// A destination is absent if no host serves it, or if a person has added the answer.
pub(crate) async fn absent(
    pool: &Pool,
    round: Round,
    answer: &UnreadAnswer,
    path: &str,
) -> Result<Vec<AbsentRival>, RoundError> {
    let mut rivals = Vec::new();
    for neighbor in downloads::neighbors(pool, round).await? {
        for (rules, _) in neighbor.readers_of(path).filter(|_| answer.was_added || !neighbor.is_served) {
            let ledgers = ledgers::of_tenant(pool, TenantId(neighbor.tenant), Some(neighbor.id)).await?;
            let ledger =
                ledgers.iter().find(|ledger| !ledger.is_retired && Some(&ledger.query) == rules.query.as_ref());
            rivals.push(AbsentRival {
                destination: neighbor.id,
                secret: ledger.map(|ledger| RowSecret::new(&ledger.secret.0)),
                quotes_labels: rules.quotes_labels,
                expects_answers: neighbor.expects_answers,
            });
        }
    }
    Ok(rivals)
}
