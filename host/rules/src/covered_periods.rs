//! Joins the periods that a ledger's files have covered into the spans that a balance reads again.

use jiff::civil::DateTime;
use time::OffsetDateTime;

/// The start or the end of a period.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bound {
    pub at: OffsetDateTime,
    /// The job's own spelling. A query that casts it to a date depends on its offset.
    pub text: String,
}

impl Bound {
    /// Reads a time or a date. One without an offset is ordered as if it were in UTC.
    pub fn parse(text: &str) -> Option<Self> {
        let in_utc = || jiff::tz::Offset::UTC.to_timestamp(text.parse::<DateTime>().ok()?).ok();
        let time = text.parse::<jiff::Timestamp>().ok().or_else(in_utc)?;
        Some(Self { at: OffsetDateTime::from_unix_timestamp_nanos(time.as_nanosecond()).ok()?, text: text.to_owned() })
    }
}

/// Periods that follow each other without a gap.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Span {
    pub start: Bound,
    pub end: Bound,
    /// Where one of its periods ends and another continues, oldest first.
    joints: Vec<Bound>,
}

impl Span {
    /// Joins periods, which may overlap and be in any order. The oldest span comes first.
    pub fn join(mut periods: Vec<[Bound; 2]>) -> Vec<Self> {
        periods.sort_by_key(|[start, end]| (start.at, end.at));
        let mut spans: Vec<Self> = Vec::new();
        for [start, end] in periods.into_iter().filter(|[start, end]| start.at <= end.at) {
            match spans.last_mut().filter(|last| start.at <= last.end.at) {
                Some(last) if end.at > last.end.at => last.joints.push(std::mem::replace(&mut last.end, end)),
                Some(_) => {}
                None => spans.push(Self { start, end, joints: Vec::new() }),
            }
        }
        spans
    }

    /// The bounds at which to cut it into parts, from its start to its end. The parts double in length towards the
    /// past, so that ten years need few of them. The last part is the empty period at its end.
    pub fn cuts(&self) -> Vec<&str> {
        let is_cut = |(place, _): &(usize, _)| (self.joints.len() - place).is_power_of_two();
        let joints = self.joints.iter().enumerate().filter(is_cut).map(|(_, joint)| joint);
        [&self.start].into_iter().chain(joints).chain([&self.end; 2]).map(|bound| bound.text.as_str()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spans(periods: &[(u8, u8)]) -> Vec<String> {
        let day = |day: u8| Bound::parse(&format!("2027-01-{day:02}")).unwrap();
        let joined = Span::join(periods.iter().map(|(start, end)| [day(*start), day(*end)]).collect());
        joined.iter().map(|span| span.cuts().join(" ").replace("2027-01-", "")).collect()
    }

    #[test]
    fn periods_are_joined_unless_there_is_a_gap() {
        assert_eq!(spans(&[(2, 3), (1, 2), (4, 5)]), ["01 02 03 03", "04 05 05"]);
        assert_eq!(spans(&[(1, 5), (2, 3), (1, 5), (4, 6), (9, 8)]), ["01 05 06 06"]);
        assert_eq!(spans(&Vec::from_iter((1..20).map(|day| (day, day + 1)))), ["01 04 12 16 18 19 20 20"]);
    }

    #[test]
    fn a_bound_is_ordered_by_its_instant_and_keeps_its_spelling() {
        let [local, utc] = ["2027-01-01T01:00:00+01:00", "2027-01-01"].map(|text| Bound::parse(text).unwrap());
        assert_eq!((local.at, local.text.as_str()), (utc.at, "2027-01-01T01:00:00+01:00"));
        assert_eq!(Bound::parse("week 3"), None);
    }
}
