//! The step to recommend if it depends on the rows of a delivery, and not on its file.

use waybill_rules::job::status::FailureReason;
use waybill_rules::verbs::Refusal;
use waybill_store::rows::owed::WhyOwed;

use super::plans::Plans;
use super::recommendation::advise;
use crate::actions::action::{Action, Outcome};
use crate::answers::standing::ACCEPTED_THEN_REFUSED;
use crate::explain::file_set::REFUSED_MANIFEST;
use crate::explain::situation::AboutRows;
use crate::explain::step::Step;
use crate::text::row_words::ADVICE_ON_MISSING_ROWS;

impl Plans<'_> {
    pub(super) fn advise_on_rows(&self, about: AboutRows<'_>) -> Step {
        let (record, job) = (self.record, &self.record.job);
        match about {
            AboutRows::AcceptedLate(why) if record.refusal() == Some(Refusal::SomeRows) => self.advise_retry(&format!(
                "{why} They have also refused or returned rows. Correct those in your database and retry them, before \
                 you give this job up."
            )),
            AboutRows::AcceptedLate(why) => {
                let resend = if record.withholds_rows() { ", and resend by key only the rows that they lack" } else { "" };
                self.advise_giving_up(&format!(
                    "{why} Ask the partner what they have processed{resend}. Then give this job up, which sends nothing."
                ))
            }
            AboutRows::RefusedManifest => advise(REFUSED_MANIFEST, self.settle(Outcome::NotDelivered)),
            AboutRows::OtherCopy(copy) => self.advise_giving_up(&format!(
                "The same file went to the partner in the delivery “{copy}”, which they have not refused. Send none of \
                 its rows again. Once they have accepted that copy, give this one up."
            )),
            AboutRows::RefusedFile if self.facts.named.ending.is_before_loss => Step::elsewhere(
                "Its rows may have been resent during the period lost in a database restore. Ask the partner which rows \
                 are missing, and resend those by key. Once those are delivered, give this job up and write off the rest.",
            ),
            AboutRows::RefusedFile if record.was_accepted() => self.advise_retry(ACCEPTED_THEN_REFUSED),
            AboutRows::RefusedFile => {
                self.advise_retry("Correct the data, then retry this file's rows. They go into the next file.")
            }
            AboutRows::Decided => self.advise_giving_up(
                "Each row of this file has been retried or written off. Correct the data of the retried ones, and give \
                 this file up.",
            ),
            AboutRows::StuckPiece if job.failure_reason == Some(FailureReason::FinalNameOccupied) => self.advise_giving_up(
                "The file name is already in use, which happens when a piece's rows are added or changed after its file \
                 was sent. Notify the partner another way, then give this piece up and write off its rows. If they \
                 accept a second file, add {key} to the name template, then give the piece up and keep its rows owed. \
                 Also keep them owed if the conflicting file was not yours and is gone.",
            ),
            AboutRows::StuckPiece => self.advise_giving_up(
                "This file can no longer be sent. Give it up and keep its rows owed, so that the next run includes them.",
            ),
            AboutRows::InLaterFile if record.was_not_approved() => {
                Step::elsewhere("These rows are now in a later file. Review and approve that file.")
            }
            AboutRows::InLaterFile => Step::elsewhere("These rows are now in a later file. Wait for its outcome."),
            AboutRows::NextFile if self.facts.is_retired => self.advise_retired(),
            AboutRows::NextFile => {
                let in_pieces = record.conditions.keyed.are_in_pieces();
                let waits = if in_pieces { " A row waits while another row of its piece needs a decision." } else { "" };
                Step::new(
                    Action::RunNow { tenant: job.tenant, destination: job.destination },
                    &format!(
                        "Wait for the next file, or send one now.{waits} Do not send its rows another way: they would \
                         arrive twice."
                    ),
                )
            }
            AboutRows::Owed => self.advise_on_owed_rows(),
        }
    }

    pub(super) fn hint_on_invalid_rows(&self) -> Option<&'static str> {
        let has_any = self.record.rows.as_ref().is_some_and(|rows| rows.owed.counts.contains_key(&WhyOwed::Bad));
        has_any.then_some("`waybill row owed` lists the invalid rows and their errors.")
    }

    fn advise_on_owed_rows(&self) -> Step {
        let (record, job, keyed) = (self.record, &self.record.job, &self.record.conditions.keyed);
        let has = |why| record.rows.as_ref().is_some_and(|rows| rows.owed.counts.contains_key(&why));
        let has_purged_rows = record.rows.as_ref().is_some_and(|rows| rows.has_purged_rows);
        let list =
            |advice| Step::new(Action::ListOwedRows { tenant: job.tenant, destination: job.destination }, advice);
        let reasons = [WhyOwed::Bad, WhyOwed::Held, WhyOwed::Late, WhyOwed::Unsure, WhyOwed::Missing];
        match reasons.into_iter().find(|why| has(*why)) {
            _ if has(WhyOwed::Held) && record.was_not_approved() => self.advise_retry(
                "Correct the data, then retry. The file is rebuilt with the rows that are on hold, and needs a new \
                 approval.",
            ),
            Some(WhyOwed::Bad) => list(
                "Correct the invalid rows in your database, and they go into the next file. If the partner has no \
                 schedule, create a job to send them.",
            ).with_hint(self.hint_on_invalid_rows()),
            Some(WhyOwed::Held) if keyed.filtered_queries() > 1 => self.advise_giving_up(
                "Correct the rows that are on hold in your database. They may belong together, so all of them wait \
                 until you choose whether to send them or write them off.",
            ),
            Some(WhyOwed::Held) if keyed.are_in_pieces() => self.advise_giving_up(
                "Correct the rows that are on hold in your database. Then choose whether to send them or write them \
                 off, because the rows of a piece wait for each other until all have changed.",
            ),
            Some(WhyOwed::Held) => self.advise_giving_up(
                "Correct the rows that are on hold in your database. Each goes into the next file once its values \
                 change. Then choose whether to send the rest unchanged or write them off.",
            ),
            Some(WhyOwed::Late) => list(
                "These rows are older than the query's lookback, so no run will pick them up. Use the partner's balance \
                 to send them or write them off.",
            ),
            Some(WhyOwed::Unsure) => list(
                "The partner may already have these rows. Ask them, and resend the missing rows by key. Once those are \
                 delivered, give this job up and write off the rest.",
            ),
            Some(_) if record.depends_on_period() => self.advise_giving_up(
                "If the partner still needs the missing rows, make the query return them again, and they go into the \
                 next file. Write them off only if they must never be sent.",
            ),
            Some(_) if has_purged_rows => self.advise_giving_up(
                "If the partner still needs the missing rows, give those rows a recent timestamp in your database. Do \
                 not extend the query's lookback: older rows were purged from the ledger and would be sent twice. If \
                 they were canceled or put on hold, give up with `--rows owed`, so that they are sent if they come back.",
            ),
            Some(_) => self.advise_giving_up(ADVICE_ON_MISSING_ROWS),
            None => self.advise_giving_up(
                "Compare the file with your database, and resend any missing rows by key. Once those are delivered, \
                 write off the difference. If the builder combines rows on purpose, set merges_rows = true under \
                 [builder] in partner.toml.",
            ),
        }
    }
}
