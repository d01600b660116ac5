//! Names the rows that a correction has shown to be at the partner twice.

use waybill_store::rows::of_job::{RowNumbers, RowsOfJob, SharedRows};

use crate::text::words::{counted, grouped, quoted};

/// The most rows that are named in words.
const MOST_NAMED: usize = 20;
/// The most characters of a name or a key.
const NAME: usize = 200;

/// A sentence with the count, and one for each other file. It is empty if no row has arrived twice.
pub fn arrived_twice(rows: &RowsOfJob) -> Vec<String> {
    if rows.arrived_twice == 0 {
        return Vec::new();
    }
    let mut sentences = vec![format!("{} arrived twice; tell the partner.", counted(rows.arrived_twice, "row"))];
    let mut named = 0;
    for shared in &rows.also_in {
        let numbers: Vec<_> = shared.rows.iter().take(MOST_NAMED - named).copied().collect();
        named += numbers.len();
        sentences.extend((!numbers.is_empty()).then(|| in_both(shared, &numbers)));
    }
    let others = rows.arrived_twice.saturating_sub(named as u64);
    sentences.extend(
        (others > 0)
            .then(|| format!("This list omits {} of them. The job's JSON lists up to 100 per file.", grouped(others))),
    );
    sentences
}

fn in_both(shared: &SharedRows, numbers: &[RowNumbers]) -> String {
    let list = |number: fn(&RowNumbers) -> u64| {
        numbers.iter().map(|one| number(one).to_string()).collect::<Vec<_>>().join(", ")
    };
    let name = |file: &Option<String>| quoted(file.as_deref().unwrap_or("its file"), NAME);
    let (subject, verb) = if numbers.len() == 1 { ("Row", "is also row") } else { ("Rows", "are also rows") };
    format!(
        "{subject} {} of {} {verb} {} of {}, in the delivery “{}”.",
        list(|one| one.row),
        name(&shared.file),
        list(|one| one.other_row),
        name(&shared.other_file),
        quoted(&shared.other_delivery_key, NAME)
    )
}
