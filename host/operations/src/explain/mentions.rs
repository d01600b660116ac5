//! The jobs and answers that an explanation refers to, so that a page can link to them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_rules::stored_text::split_at_job;
use waybill_store::answers::summaries::Standing;

use super::{Record, conditions};

/// Something that a text may name by its id or its delivery key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Mention {
    Job {
        job: Uuid,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        delivery_key: Option<String>,
    },
    Answer {
        answer: Uuid,
    },
}

impl Mention {
    pub const fn job(job: Uuid) -> Self {
        Self::Job { job, delivery_key: None }
    }

    pub const fn answer(answer: Uuid) -> Self {
        Self::Answer { answer }
    }

    /// The answers that need a person's attention.
    pub fn of_standing(standing: Option<&Standing>) -> impl Iterator<Item = Self> + use<> {
        let all = standing.map(|one| [one.unmatched_answer, one.answer_with_notices, one.answer_with_differences]);
        all.into_iter().flatten().flatten().map(Self::answer)
    }

    /// The earlier delivery that a stored warning about a file names.
    pub fn in_warning(warning: &str) -> Option<Self> {
        let (before, job, _) = split_at_job(warning)?;
        Some(Self::Job { job, delivery_key: before.rsplit(' ').next().map(str::to_owned) })
    }
}

impl Record {
    pub(super) fn mentions(&self) -> Vec<Mention> {
        let Self { family, conditions, .. } = self;
        let delivery = |job, key: &String| Mention::Job { job, delivery_key: Some(key.clone()) };
        (family.jobs().iter().filter(|other| other.id != self.job.id).map(|other| Mention::job(other.id)))
            .chain(conditions::job_before(conditions).map(|ahead| delivery(ahead.job, &ahead.delivery_key)))
            .chain(conditions.resends.iter().map(|first| delivery(first.job, &first.delivery_key)))
            .chain(conditions.resent_by.iter().map(|resend| delivery(resend.job, &resend.delivery_key)))
            .chain(conditions.kept.as_ref().and_then(|kept| Mention::in_warning(kept.waits_because.as_ref()?)))
            .chain(conditions.open_result.map(Mention::answer))
            .chain(Mention::of_standing(self.standing()))
            .chain(self.member_in_the_way.iter().flat_map(|member| member.mentions()))
            .collect()
    }
}
