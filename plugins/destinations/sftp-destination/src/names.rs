//! The final name, from the setting `name`.
//!
//! | placeholder | stands for |
//! | --- | --- |
//! | `{key}` | the delivery key |
//! | `{date}` | the day on which the original job was created or scheduled, in the destination's `time_zone` or else UTC, as `20260302` |
//! | `{time}` | its time of day, as `081500` |
//! | `{date:%d%m%y}` | the same in a format with `%Y`, `%y`, `%m`, `%d`, `%j` (day of the year), `%H`, `%M`, `%S`, `%3f` (milliseconds), `%s` (seconds since 1970) |
//! | `{period_start}`, `{period_end}` | the bounds of a scheduled job's period, in the schedule's zone, as `20260302` or in a format |
//! | `{date-1}`, `{period_end-1:%Y%m}` | so many days earlier, or with `+` later |
//! | `{date+1wd}`, `{date-2wd:%d%m}` | so many working days later or earlier; `+0wd` and `-0wd` move only a day off, to the working day after or before |
//! | `{scope.NAME}` | the job's parameter `NAME`: letters and digits, with `-`, `_` and `.` between them, of at most 100 bytes; another value fails the job |
//! | `{serial}`, `{serial:6}` | the serial number; with so many digits, and a longer one fails the job |
//! | `{day_serial}`, `{day_serial:3}`, `{day_serial:A}` | beside a serial number, the file's number within its day; with so many digits; as a letter |
//! | `{tenant}` | the tenant's id |
//!
//! All stay the same for every attempt and for a replacement, unless the calendar or the scope is changed; the host
//! then keeps the name of a file that may have arrived. Whether a name may do without `{key}` is agreed
//! in the manifest (`names_reused`), and the host holds it.

use waybill_guest::{Failure, Job, Template};

const PLACEHOLDERS: [&str; 2] = ["key", "tenant"];

pub fn final_name(job: &Job) -> Result<String, Failure> {
    let template = Template::parse_for(job, "name", job.required("name")?, &PLACEHOLDERS)?;

    Ok(template.fill(|placeholder| match placeholder {
        "key" => &job.delivery_key,

        _ => &job.tenant,
    }))
}

/// The directories that a name lies in, outermost first: `a` and `a/b` of `a/b/c.csv`.
pub fn directories(name: &str) -> impl Iterator<Item = &str> {
    name.match_indices('/').filter_map(|(at, _)| name.get(..at)).filter(|directory| !directory.is_empty())
}

#[cfg(test)]
mod tests {
    use waybill_guest::testing::job;

    use super::*;

    #[test]
    fn the_name_is_made_of_what_never_changes() {
        let name = |attempt: &str| {
            let job = job(&[("name", "{tenant}/contacts-{date}-{key}.csv")]);
            final_name(&Job { id: attempt.into(), attempt: attempt.into(), version: 9, ..job })
        };
        assert_eq!(name("a-1").unwrap(), "t-1/contacts-20260302-k-1.csv");
        assert_eq!(name("a-1"), name("a-2"));
    }

    #[test]
    fn a_wrong_template_is_refused_with_what_is_known() {
        assert!(final_name(&job(&[])).unwrap_err().reason().contains("\"name\" is missing"));
        let failure = final_name(&job(&[("name", "{attempt}.csv")])).unwrap_err();
        assert!(
            failure.reason().ends_with(
                "known are {key}, {tenant}, {date}, {time}, {period_start}, {period_end}, {scope.NAME}, {serial}"
            ),
            "{failure:?}"
        );
    }

    #[test]
    fn directories_come_outermost_first() {
        assert_eq!(directories("a/b/c.csv").collect::<Vec<_>>(), ["a", "a/b"]);
        assert_eq!(directories("c.csv").count(), 0);
    }
}
