//! Makes a sample long by repeating one of its lines, in order to detect a reader that reads only the beginning of its
//! input.

use waybill_plugin::CallMeasurement;
use waybill_rules::answers::{Finding, Subject};

use super::{Read, SampleRunner};
use crate::RehearsalError;
use crate::report::Check;

/// More than the usual buffer of 64 KiB. A megabyte would take a reader in JavaScript half a minute.
const LONG_BYTES: usize = 70_000;

impl SampleRunner<'_> {
    /// `None` if the format lets no line be repeated, as when a trailer counts the lines.
    pub(super) async fn long_answer(
        &self,
        name: &str,
        bytes: &[u8],
        whole: &[Finding],
        calls: &mut Vec<CallMeasurement>,
    ) -> Result<Option<Check>, RehearsalError> {
        let lines: Vec<&[u8]> = bytes.split_inclusive(|byte| *byte == b'\n').collect();
        let Some(at) = whole.iter().find_map(|finding| lines.iter().position(|line| states(line, finding))) else {
            return Ok(None);
        };
        let (before, rest) = lines.split_at(at);
        let line = rest.first().copied().unwrap_or_default();
        let with_copies = |copies: usize| [before.concat(), line.repeat(copies), rest.concat()].concat();
        let Read::Findings(found) = self.read(name, &with_copies(1), calls).await? else { return Ok(None) };
        let each = found.len().saturating_sub(whole.len());
        let room = usize::try_from(self.terms.most_mib << 20).unwrap_or(usize::MAX).saturating_sub(bytes.len());
        let copies = LONG_BYTES.min(room) / line.len().max(1);
        if each == 0 || found.iter().any(|one| whole.iter().all(|known| known.kind != one.kind)) {
            return Ok(None);
        }
        let (long, expected) = (with_copies(copies), whole.len() + each * copies);
        let what = match self.read(name, &long, calls).await? {
            Read::Findings(found) if found.len() >= expected => {
                return Ok(Some(Check::good("long answer", format!("{expected} findings in {} bytes", long.len()))));
            }
            Read::Findings(found) => format!("there are only {} of {expected} findings", found.len()),
            Read::NoAnswer => "the reader says that it is not an answer".to_owned(),
            Read::Unreadable { why, .. } | Read::Crashed(why) => why,
        };
        Ok(Some(Check::warning(format!(
            "check that the reader reads its input to the end: with line {} repeated until the sample has {} bytes, {what}",
            at + 1,
            long.len()
        ))))
    }
}

/// True if the finding is about one row, and this line contains its identifiers.
fn states(line: &[u8], finding: &Finding) -> bool {
    let line = String::from_utf8_lossy(line);
    line.contains(&finding.code)
        && match &finding.subject {
            Subject::Row(key) => key.iter().all(|word| line.contains(word.as_str())),
            Subject::Line(number) => line.contains(&number.to_string()),
            Subject::Position { .. } => true,
            Subject::File | Subject::Group(_) | Subject::Count(_) | Subject::Total(_) => false,
        }
}
