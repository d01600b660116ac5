//! A problem with a delivery stays open until the file is delivered or given up, and people are notified of it.

mod announcements;
mod expected;
pub(crate) mod messages;
mod problems;
mod silence;
mod snoozes;

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use waybill_tests::SftpPartner;

/// Sets acme's only `cron` to a time of day that is a few seconds away, and returns that time. If the host loads the change
/// only after that time, this tries again with a later one.
async fn daily_at_once(acme: &SftpPartner) -> anyhow::Result<OffsetDateTime> {
    for seconds in [6, 15, 45] {
        let soon = acme.ok(&format!("/usr/bin/date -u +%FT%TZ -d '{seconds} seconds'")).stdout;
        let soon = OffsetDateTime::parse(soon.trim(), &Rfc3339)?;
        let cron = format!("{} {} {} * * *", soon.second(), soon.minute(), soon.hour());
        acme.ok(&format!("sed -i \"s/^cron = .*/cron = '{cron}'/\" partners/acme/destinations.toml"));
        let audit = acme.until("waybill audit --action destination.change --limit 1 --json", &cron).await?.json();
        if OffsetDateTime::parse(audit["items"][0]["recorded_at"].as_str().unwrap(), &Rfc3339)? < soon {
            return Ok(soon);
        }
    }
    anyhow::bail!("no host took the change in within 45 seconds")
}
