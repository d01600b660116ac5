//! `waybill status`: how a day went, and what needs a person.

use std::collections::BTreeMap;

use serde::Serialize;
use uuid::Uuid;
use waybill_api::requests::access::WhoAmI;
use waybill_api::requests::attention::{ShowAttention, ShowDay, ShowDayByTenant, ShowLastDays};
use waybill_api::requests::fields::Limit;
use waybill_api::requests::installation::ListTenants;
use waybill_operations::actions::names::Names;
use waybill_operations::attention::day::{Day, TenantDay};
use waybill_operations::attention::inbox::{self, About, Item};
use waybill_operations::attention::last_days::LastDays;
use waybill_operations::attention::overview::Attention;
use waybill_operations::attention::states::{Badge, FileState, Verdict, reason};
use waybill_operations::tenants;
use waybill_operations::text::titles;
use waybill_operations::text::words::with_times_in;
use waybill_rules::access::AccessRole;
use waybill_rules::job::status::Role;
use waybill_rules::zone::Zone;
use waybill_store::Timestamp;
use waybill_store::attention::days::DueFile;

use crate::cli::arguments::{Tenant, TimeZone};
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output, table};

/// The text lists this many things that need a person. `--json` has more.
const MOST_ITEMS: usize = 30;
const FILES_OF_ONE_TENANT: u16 = 50;
/// The text about several tenants lists this many files, and as many things that need a person, so that it fits a screen.
const LINES_OF_ALL_TENANTS: u16 = 10;

/// Show today's deliveries and anything that needs attention.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  waybill status\n  waybill status yesterday --destination acme --time-zone \
Europe/Berlin\n\nExit code 0: all is well; 4: a file of that day went wrong, or something needs attention.")]
pub(in crate::cli) struct Status {
    /// Another day: yesterday, tomorrow, tuesday or 2026-12-24.
    day: Option<String>,
    /// Only this destination, together with its last 30 days.
    #[arg(long, value_name = "NAME")]
    destination: Option<String>,
    /// The maximum number of files to list, up to 500: by default 50, or 10 with several tenants. Files with problems
    /// come first.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=500))]
    limit: Option<u16>,
    #[command(flatten)]
    time_zone: TimeZone,
    #[command(flatten)]
    tenant: Tenant,
}

#[derive(Serialize)]
struct Report {
    /// One for each tenant. The text about several tenants has one for all of them.
    days: Vec<DayOfTenant>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_days: Option<LastDays>,
    attention: Attention,
    /// The names of the tenants, if one day covers several.
    #[serde(skip)]
    joined: BTreeMap<Uuid, String>,
}

#[derive(Serialize)]
struct DayOfTenant {
    tenant: Uuid,
    tenant_name: String,
    #[serde(flatten)]
    day: Day,
}

/// What the text must take into account about its reader.
#[derive(Clone, Copy)]
struct Audience<'a> {
    tenants: &'a [waybill_api::requests::installation::Tenant],
    /// They see several tenants.
    names_tenants: bool,
    /// They may run `waybill doctor`, which a tenant's token may not.
    sees_installation: bool,
}

impl Status {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let mut session = backend.open(Role::Reader, &self.tenant, None).await?;
        let all = session.call(ListTenants {}).await?;
        let sees_installation = session.call(WhoAmI {}).await?.grants.allow(AccessRole::Reader, None);
        let audience = Audience { tenants: &all, names_tenants: all.len() > 1, sees_installation };
        let is_named = |typed: &str, id: Uuid, names: &[String]| {
            id.to_string().eq_ignore_ascii_case(typed) || names.iter().any(|name| name.eq_ignore_ascii_case(typed))
        };
        let request = |usual_limit| ShowDay {
            date: self.day.clone(),
            time_zone: self.time_zone.field(),
            destination: self.destination.clone(),
            limit: Limit(self.limit.unwrap_or(usual_limit)),
            cursor: None,
        };
        let (mut days, mut last_days, mut attention) = (Vec::new(), None, session.call(ShowAttention {}).await?);
        let named: Vec<_> = all
            .iter()
            .filter(|one| session.tenant().is_none_or(|typed| is_named(typed.trim(), one.tenant, &one.names)))
            .collect();
        if self.destination.is_some() || named.is_empty() {
            // The request says what is wrong if the tenant is missing or unclear.
            let request = ShowLastDays {
                destination: self.destination.clone(),
                destinations: Vec::new(),
                time_zone: self.time_zone.field(),
            };
            last_days = session.call(request).await?.pop();
        }
        let names =
            named.iter().map(|one| (one.tenant, one.names.first().cloned().unwrap_or_else(|| one.tenant.to_string())));
        let (mut joined, mut most_items) = (BTreeMap::new(), MOST_ITEMS);
        if named.len() > 1 && !output.is_json() {
            joined = names.collect();
            most_items = self.limit.unwrap_or_default().max(LINES_OF_ALL_TENANTS).into();
            let day = session.call(request(LINES_OF_ALL_TENANTS)).await?;
            days.push(DayOfTenant { tenant: Uuid::nil(), tenant_name: "All tenants".to_owned(), day });
        } else if named.len() > 1 && session.tenant().is_none() && self.destination.is_none() {
            let (ShowDay { date, time_zone, limit, .. }, mut names) =
                (request(FILES_OF_ONE_TENANT), names.collect::<BTreeMap<_, _>>());
            for TenantDay { tenant, day } in session.call(ShowDayByTenant { date, time_zone, limit }).await? {
                days.push(DayOfTenant { tenant, tenant_name: names.remove(&tenant).unwrap_or_default(), day });
            }
        } else {
            for (tenant, tenant_name) in names.collect::<Vec<_>>() {
                session.choose_tenant(tenant);
                let day = session.call(request(FILES_OF_ONE_TENANT)).await?;
                days.push(DayOfTenant { tenant, tenant_name, day });
            }
        }
        let is_wanted = |tenant| named.iter().any(|one| one.tenant == tenant);
        attention.problems.retain(|one| is_wanted(one.tenant));
        attention.concerns.retain(|one| is_wanted(one.tenant));
        if let Some(last) = &last_days {
            attention.narrow_to(last.destination);
        }
        let is_well =
            attention.is_empty() && days.iter().all(|one| one.day.verdict != Verdict::WentWrong && !one.day.held);
        let report = Report { days, last_days, attention, joined };
        output.answer(&report, || report.in_words(&self.time_zone.zone, audience, most_items))?;
        Ok(if is_well { Ended::Done } else { Ended::Refused })
    }
}

impl Report {
    fn in_words(&self, zone: &Zone, audience: Audience<'_>, most_items: usize) -> String {
        let now = waybill_telemetry::wall_clock();
        let mut paragraphs =
            vec![needs_in_words(&inbox::items(&self.attention, zone, now), zone, audience, most_items)];
        for DayOfTenant { tenant_name, day, .. } in &self.days {
            let tenant = if audience.names_tenants { format!("{tenant_name}, ") } else { String::new() };
            paragraphs.push(format!("{tenant}{} ({}): {}", day.date_in_words(), day.time_zone, day.headline));
            paragraphs.extend(day.held.then(|| {
                "The database was restored, so some delivered files may not be shown as delivered. See `waybill \
                 database show`."
                    .to_owned()
            }));
            if !day.files.is_empty() {
                let cells = |file: &DueFile| row(file, &day.date, zone, Timestamp(now));
                let with_tenant = |file: &DueFile| {
                    let [due, delivery, _, mut state] = cells(file);
                    // Each file gets one line. The list above has the causes that matter.
                    if file.state != FileState::Delivered {
                        Badge::of_file(file).word.clone_into(&mut state);
                    }
                    [due, self.joined.get(&file.tenant).cloned().unwrap_or_default(), delivery, state]
                };
                let (files, narrower) = if self.joined.is_empty() {
                    (table(["due", "delivery", "file", "state"], day.files.iter().map(cells)), "--destination")
                } else {
                    (table(["due", "tenant", "delivery", "state"], day.files.iter().map(with_tenant)), "--tenant")
                };
                let more =
                    day.next.as_ref().map(|_| format!("\nThere are more. Raise --limit, or choose a {narrower}."));
                paragraphs.push(format!("{files}{}", more.unwrap_or_default()));
            }
        }
        paragraphs.extend(self.last_days.as_ref().map(|last| strip(last, zone)));
        paragraphs.join("\n\n")
    }
}

fn row(file: &DueFile, date: &str, zone: &Zone, Timestamp(now): Timestamp) -> [String; 4] {
    let clock = |at: Timestamp| {
        let local = zone.at(at.0);
        local.strftime(if local.date().to_string() == date { "%R" } else { "%-d %b %R" }).to_string()
    };
    let word = Badge::of_file(file).word;
    let state = match (file.state, file.delivered_at, reason(file.state, file.why.as_deref())) {
        (FileState::Delivered, Some(at), _) => {
            // `job explain` and receipts give the time in the destination's zone.
            let theirs =
                file.time_zone.clone().and_then(|name| Zone::try_from(name).ok()).map(|theirs| theirs.at(at.0));
            let theirs = theirs.filter(|theirs| theirs.offset() != zone.at(at.0).offset());
            format!(
                "Delivered {}{}{}{}",
                clock(at),
                theirs.map_or_default(|theirs| theirs.strftime(" (%R %Z)").to_string()),
                if file.deadline.is_some_and(|deadline| at > deadline) { ", late" } else { "" },
                file.standing.as_ref().map_or_default(|standing| format!(", {}", standing.summary))
            )
        }
        (_, _, None) => word.to_owned(),
        (_, _, Some(why)) => format!("{word}. {}", with_times_in(&why, zone)),
    };
    let title = file.delivery_key.as_ref().map_or(file.destination_name.clone(), |key| {
        titles::title(&file.destination_name, key, file.created_at.unwrap_or(file.due_at).0, zone, now)
    });
    [clock(file.due_at), title, file.label().unwrap_or_default(), state]
}

fn needs_in_words(items: &[Item<'_>], zone: &Zone, audience: Audience<'_>, most: usize) -> String {
    let mut lines = vec![if items.is_empty() { "Nothing needs attention." } else { "Needs attention:" }.to_owned()];
    for item in items.iter().take(most) {
        lines.push(
            format!("  {}: {}. {}", item.badge.word, item.title, with_times_in(&item.why, zone)).trim_end().to_owned(),
        );
        lines.push(format!("    {}", next_command(item.about, audience)));
    }
    if items.len() > most {
        let narrower = if audience.names_tenants { "--tenant and a --destination" } else { "--destination" };
        lines.push(format!("  There is more. Choose a {narrower}, or add --json."));
    }
    lines.join("\n")
}

impl Audience<'_> {
    fn names(self, tenant: Uuid, destination: (Uuid, &str)) -> Names {
        let all: Vec<_> =
            self.tenants.iter().map(|one| tenants::Tenant { id: one.tenant, names: one.names.clone() }).collect();
        Names::new(self.names_tenants.then(|| tenants::unique_name(&all, tenant)).as_deref(), Some(destination))
    }
}

fn next_command(about: About<'_>, audience: Audience<'_>) -> String {
    let (tenant, destination) = about.place().zip(about.destination_name()).map_or_default(|((tenant, id), name)| {
        let names = audience.names(tenant, (id, name));
        (names.tenant_option(tenant), names.destination(id))
    });
    match (about.job(), about) {
        (Some(job), _) => format!("waybill job explain {job}"),
        (None, About::Concern(concern)) if !audience.sees_installation => concern.answer.as_ref().map_or_else(
            || format!("waybill partner show {destination}{tenant}"),
            |answer| format!("waybill answer show {answer}{tenant}"),
        ),
        (None, About::Hosts | About::Check(_)) if !audience.sees_installation => {
            "Pass this on to an administrator of the installation.".to_owned()
        }
        (None, About::Hosts) => "waybill serve".to_owned(),
        (None, About::File(missing)) => format!(
            "To send it late: waybill job create{tenant} --destination {destination} --deadline '{}' --as YOU\n    \
             If it will not come: waybill job give-up {}{tenant} --reason WHY --as YOU",
            missing.due_at.unwrap_or(missing.since),
            missing.id
        ),
        (None, About::Concern(_) | About::Check(_)) => "waybill doctor".to_owned(),
    }
}

fn strip(last: &LastDays, zone: &Zone) -> String {
    let mark = |verdict| match verdict {
        Verdict::WentWrong => 'X',
        Verdict::Unfinished => '~',
        Verdict::Delivered => '+',
        Verdict::NothingSent => '.',
    };
    let time =
        |at: Option<Timestamp>| at.map_or("none".to_owned(), |at| zone.at(at.0).strftime("%A %-d %B, %R").to_string());
    let punctual = last.punctuality.filter(|all| all.files > 0);
    let on_time = punctual.map_or_default(|all| format!("\nOn time:        {} of {}", all.on_time, all.files));
    format!(
        "Last 30 days:   {}  (+ delivered, X went wrong, ~ unfinished, . nothing sent){on_time}\nLast delivery:  {}\nNext due:       {}",
        last.days.iter().map(|day| mark(day.verdict)).collect::<String>(),
        time(last.last_delivered_at),
        time(last.next_due_at)
    )
}
