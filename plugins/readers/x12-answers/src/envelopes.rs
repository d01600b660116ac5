//! Follows interchanges, groups and transaction sets, each of which must end with its trailer.

use waybill_guest::Failure;
use waybill_guest::answers::{Answer, FileKind, Findings};

use crate::acknowledgment::{Acknowledgment, Sets, of_interchange};
use crate::advice::{Advice, RowPlace};
use crate::segments::{Segment, Segments};

/// The innermost envelope that is open.
enum Within {
    Nothing,
    Interchange,
    Group,
    Acknowledgment(Acknowledgment),
    Advice(Box<Advice>),
    OtherSet,
}

impl Within {
    const fn trailer(&self) -> &'static str {
        match self {
            Self::Nothing | Self::Interchange => "IEA",
            Self::Group => "GE",
            Self::Acknowledgment(_) | Self::Advice(_) | Self::OtherSet => "SE",
        }
    }

    fn after(
        self,
        segment: &Segment,
        sets: Sets,
        advice: Option<&RowPlace>,
        findings: &mut Findings,
    ) -> Result<Self, Failure> {
        let trailer = self.trailer();
        let misplaced = || format!("the trailer {trailer} is missing, or this segment is out of place").into();
        Ok(match (self, segment.id.as_str()) {
            (Self::Interchange, "IEA") => Self::Nothing,
            (Self::Interchange, "TA1") => {
                findings.report(of_interchange(segment)?)?;
                Self::Interchange
            }
            (Self::Interchange, "GS") | (Self::OtherSet, "SE") => Self::Group,
            (Self::Group, "GE") | (Self::Interchange, "ISB" | "ISE") => Self::Interchange,
            (Self::Group, "ST") if ["997", "999"].contains(&segment.text(1).as_str()) => {
                Self::Acknowledgment(Acknowledgment::new(sets))
            }
            (Self::Group, "ST") => match advice {
                Some(rows) if segment.text(1) == "824" => Self::Advice(Box::new(Advice::new(sets, rows.clone()))),
                _ => Self::OtherSet,
            },
            (Self::Advice(advice), "SE") => {
                advice.finish(findings)?;
                Self::Group
            }
            (Self::Acknowledgment(acknowledgment), "SE") => {
                acknowledgment.finish()?;
                Self::Group
            }
            (Self::Nothing | Self::Interchange | Self::Group, _) | (_, "ISA" | "IEA" | "GS" | "GE" | "ST") => {
                return Err(misplaced());
            }
            (Self::Acknowledgment(mut acknowledgment), _) => {
                acknowledgment.take(segment, findings)?;
                Self::Acknowledgment(acknowledgment)
            }
            (Self::Advice(mut advice), _) => {
                advice.take(segment, findings)?;
                Self::Advice(advice)
            }
            (Self::OtherSet, _) if is_rejection(segment) => {
                return Err("the partner rejects something here, in an 824 or a 277, which is not read: for an 824, set \"advice\" under [answers.options]; otherwise look it up in the file, and use `waybill row resend` for rows that must be sent again".into());
            }
            (Self::OtherSet, _) => Self::OtherSet,
        })
    }
}

/// True for the segments in which an 824 rejects all or a part of something, and in which a 277 rejects a claim.
fn is_rejection(segment: &Segment) -> bool {
    match segment.id.as_str() {
        "OTI" => segment.text(1).ends_with(['R', 'P']),
        "STC" => {
            segment.text(3) == "U"
                || ["A3", "A4", "A6", "A7", "A8"].iter().any(|category| segment.text(1).starts_with(category))
        }
        _ => false,
    }
}

pub fn read(
    answer: &mut Answer,
    sets: Sets,
    advice: Option<&RowPlace>,
    findings: &mut Findings,
) -> Result<FileKind, Failure> {
    let mut segments = Segments::new(answer);
    let (mut kind, mut number) = (FileKind::Other, 0_u64);
    while segments.begin_interchange()? {
        number += 1;
        let mut within = Within::Interchange;
        while !matches!(within, Within::Nothing) {
            let Some(segment) = segments.next_segment()? else {
                let trailer = within.trailer();
                return Err(
                    format!("the file is cut off before the trailer {trailer}: ask the partner for all of it").into()
                );
            };
            number += 1;
            if matches!(
                (&within, segment.id.as_str()),
                (Within::Acknowledgment(_) | Within::Advice(_), _) | (Within::Interchange, "TA1")
            ) {
                kind = FileKind::Answer;
            }
            within = within
                .after(&segment, sets, advice, findings)
                .map_err(|why| why.about(&format!("segment {number}")))?;
        }
    }
    if number == 0 { Err("the file is empty: ask the partner for the acknowledgment".into()) } else { Ok(kind) }
}
