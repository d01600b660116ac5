//! Findings about the outbox, which carries notifications to workers, webhooks, mail and chat.

use waybill_rules::attention::AttentionKind;
use waybill_store::health::ChannelHealth;
use waybill_store::hosts::Host;

use super::diagnosis::{Diagnosis, Finding, check};
use super::{Examination, some, storage};

const UNDRAINED_TOO_LONG_SECONDS: u32 = 300;
const UNSENT_TOO_LONG_SECONDS: u32 = 900;
/// The number of outbox entries reclaimed in an hour that counts as frequent. It is more than two pages of the default
/// size.
const FREQUENT_RECLAIMS: u32 = 25;

impl Examination {
    pub(super) fn of_outbox(&self) -> Vec<Diagnosis> {
        let each = |find: fn(&ChannelHealth) -> Option<String>| {
            self.health.channels.iter().filter_map(move |one| Some(Finding::measured(&one.name, &find(one)?)))
        };
        let owners: Vec<_> = self.hosts.iter().filter_map(|host| host.report.outbox_owner.as_ref()).collect();
        let collides = |host: &Host| {
            let owner = host.report.outbox_owner.as_ref()?;
            if host.report.claim_leases_off && owners.len() > 1 {
                return Some("shares the role upkeep with other hosts while `claim_leases` is off".to_owned());
            }
            (owners.iter().filter(|other| **other == owner).count() > 1).then(|| format!("shares the owner {owner}"))
        };
        vec![
            check(
                AttentionKind::DeadLetters,
                each(|one| some(one.dead, "dead")),
                "Waybill has stopped trying to send these notifications. Fix the cause shown by `waybill outbox \
                 list`, then run `waybill outbox replay`.",
            ),
            check(
                AttentionKind::Retries,
                each(|one| some(one.retrying, "retrying")),
                "These notifications failed and will be retried. `waybill outbox list --retrying` shows why.",
            ),
            check(
                AttentionKind::Undrained,
                each(|one| some(one.ready, "ready").filter(|_| one.oldest_ready_seconds > UNDRAINED_TOO_LONG_SECONDS)),
                "Notifications have been queued for over five minutes. Run a host that has the role upkeep and \
                 this channel in its configuration.",
            ),
            check(
                AttentionKind::UnsentEvents,
                each(|one| {
                    (one.oldest_unsent_seconds > UNSENT_TOO_LONG_SECONDS)
                        .then(|| format!("{} minutes", one.oldest_unsent_seconds / 60))
                }),
                "An event or message has been unsent for over 15 minutes, because its receiver is failing or rate \
                 limiting. See the host's log.",
            ),
            check(
                AttentionKind::RefusedRecipients,
                self.health.refused_recipients.iter().map(|one| {
                    Finding::measured(&format!("{} of the channel {}", one.address, one.channel), &one.reply)
                }),
                "The latest mail reached everyone except these recipients. Correct `to` under [[notify]] and \
                 reload the hosts, or have the mailbox fixed. The finding clears when a mail reaches them.",
            ),
            check(
                AttentionKind::ExpiredClaims,
                each(|one| some(one.expired, "expired")),
                "The host that was sending these notifications crashed or is stuck, and no other has taken over. \
                 Check the hosts with the role upkeep.",
            ),
            check(
                AttentionKind::FrequentReclaims,
                each(|one| some(one.reclaimed, "in the last hour").filter(|_| one.reclaimed >= FREQUENT_RECLAIMS))
                    .filter(|_| !storage::explains_reclaims(&self.hosts, self.now)),
                "Hosts crash or time out while sending notifications. Read their logs, or raise `[dispatcher] \
                 lease_seconds`.",
            ),
            check(
                AttentionKind::DuplicateWorkers,
                self.each_host(collides),
                "Notifications may be sent twice, or their sender cannot be identified. Turn on `[dispatcher] \
                 claim_leases`, and give each host its own owner name.",
            ),
            check(
                AttentionKind::ClaimLeases,
                self.each_host(|host| host.report.claim_leases_off.then(|| "claim leases are off".to_owned())),
                "Only one host may have the role upkeep while `[dispatcher] claim_leases` is false.",
            ),
        ]
    }
}
