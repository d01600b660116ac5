//! The types of records, and the places of fields.
//!
//! | setting | meaning | default |
//! | --- | --- | --- |
//! | `trailer` | the type of the record that must end the file, or `none` if the file only has to end with a line break | required |
//! | `other_records` | the record types to ignore, such as headers. A type that no setting lists makes the file unreadable | none |
//! | `record_length` | the length of a record. With it, the file needs no line breaks | each line is a record |
//! | `positions` | the unit of positions and lengths in a UTF-8 file: `bytes` or `characters` | a character of several bytes before a field's end makes the file unreadable, except for a reason |

use std::ops::Range;

use answer_fields::{Field, Options, invalid, items};
use waybill_guest::answers::Settings;
use waybill_guest::{Declaration, Failure};

pub const MOST_RECORD_BYTES: usize = 64 << 10;
pub const TRAILER: &str = "trailer";
pub const OTHER_RECORDS: &str = "other_records";

pub struct Layout<'a> {
    /// Each with the setting that lists it. The most specific ones come first.
    pub types: Vec<(RecordType<'a>, &'static str)>,
    pub record_length: Option<usize>,
    pub counts_characters: Option<bool>,
    pub record_fields: Vec<FieldPlace<'a>>,
    pub file_fields: Vec<FieldPlace<'a>>,
}

/// The text with which a record begins, in which `?` stands for any character.
#[derive(Clone, Copy)]
pub struct RecordType<'a>(pub &'a str);

pub struct FieldPlace<'a> {
    /// The type of the record that has it, unless that is the list's own.
    pub within: Option<RecordType<'a>>,
    pub range: Range<usize>,
    pub is_reason: bool,
    pub is_key: bool,
}

impl<'a> Layout<'a> {
    pub fn declared() -> [Declaration; 4] {
        [
            Declaration::text(TRAILER).required(),
            Declaration::text(OTHER_RECORDS),
            Declaration::number("record_length"),
            Declaration::choice("positions", &["bytes", "characters"]),
        ]
    }

    pub fn read(settings: &'a Settings, options: &'a Options) -> Result<Self, Failure> {
        let trailer = Some((settings.required(TRAILER)?, TRAILER)).filter(|(text, _)| *text != "none");
        let lists = options.lists.iter().map(|list| (list.place.as_str(), list.setting));
        let mut types: Vec<(RecordType<'_>, _)> = Vec::new();
        for (text, setting) in lists.chain(trailer).chain([(settings.setting_or(OTHER_RECORDS, ""), OTHER_RECORDS)]) {
            for new in items(text).map(RecordType) {
                // It would also take the records of a list whose type is misspelt.
                let covers = |known: RecordType<'_>| {
                    known.0 == new.0 || (setting == OTHER_RECORDS && new.fits(known.0.as_bytes()))
                };
                if let Some((_, other)) = types.iter().find(|(known, _)| covers(*known)) {
                    return Err(invalid(
                        setting,
                        &format!("has {:?}, which also fits records of `{other}`: write more of its beginning", new.0),
                    ));
                }
                let later = types.partition_point(|(known, _)| known.letters() >= new.letters());
                types.insert(later, (new, setting));
            }
        }
        if !options.record_fields.iter().any(|field| field.setting == "result_field") {
            // The type stands in for the result, which must not be a row's content.
            if let Some(list) =
                options.lists.iter().find(|list| items(&list.place).any(|text| RecordType(text).letters() == 0))
            {
                return Err(invalid(list.setting, "fits every record, so it needs `result_field`"));
            }
        }
        let record_length = settings.parsed("record_length")?;
        if record_length.is_some_and(|length| !(1..=MOST_RECORD_BYTES).contains(&length)) {
            return Err(invalid("record_length", "must be from 1 to 65536"));
        }
        let places = |fields: &'a [Field], needs_type| {
            fields
                .iter()
                .map(|field| FieldPlace::parse(field, needs_type, record_length.unwrap_or(MOST_RECORD_BYTES)))
                .collect::<Result<Vec<_>, _>>()
        };
        Ok(Self {
            types,
            record_length,
            counts_characters: settings
                .setting("positions")
                .map(|_| settings.one_of("positions", &[("bytes", false), ("characters", true)]))
                .transpose()?,
            record_fields: places(&options.record_fields, false)?,
            file_fields: places(&options.file_fields, true)?,
        })
    }

    pub fn has_trailer(&self) -> bool {
        self.types.iter().any(|(_, setting)| *setting == TRAILER)
    }

    /// Returns where the record has the first run of characters that the type spells out, if it has that type.
    pub fn type_in(&self, record: &[u8], record_type: RecordType<'_>) -> Option<Range<usize>> {
        let is_ascii = record.iter().take(record_type.0.len()).all(u8::is_ascii);
        if is_ascii || self.counts_characters != Some(true) {
            return record_type.fits(record).then(|| record_type.spelt());
        }
        // Each `?` is repeated for the bytes of the character that it stands for.
        let mut characters = str::from_utf8(record).ok()?.chars();
        let widen = |ours: char| {
            let theirs = characters.next()?;
            Some(ours.to_string().repeat(if ours == '?' { theirs.len_utf8() } else { 1 }))
        };
        let widened = record_type.0.chars().map(widen).collect::<Option<String>>()?;
        Some(RecordType(&widened)).filter(|widened| widened.fits(record)).map(RecordType::spelt)
    }
}

impl RecordType<'_> {
    fn fits(self, record: &[u8]) -> bool {
        record.len() >= self.0.len() && self.0.bytes().zip(record).all(|(ours, theirs)| ours == b'?' || ours == *theirs)
    }

    fn spelt(self) -> Range<usize> {
        let rest = self.0.trim_start_matches('?');
        let start = self.0.len() - rest.len();
        start..start + rest.find('?').unwrap_or(rest.len())
    }

    fn letters(self) -> usize {
        self.0.bytes().filter(|byte| *byte != b'?').count()
    }
}

impl<'a> FieldPlace<'a> {
    fn parse(field: &'a Field, needs_type: bool, length: usize) -> Result<Self, Failure> {
        let place = field.place.as_str();
        let (within, range) =
            place.rsplit_once(':').map_or((None, place), |(text, range)| (Some(RecordType(text.trim())), range));
        let ends = <[&str; 2]>::from(range.split_once('-').unwrap_or((range, range)));
        let [first, last] = ends.map(|end| end.trim().parse().unwrap_or(0));
        if first == 0 || last < first || last > length {
            return Err(invalid(
                field.setting,
                &format!(
                    "has {place:?}: write the first and the last position within the record, from 1, as in `7-21`"
                ),
            ));
        }
        if needs_type && within.is_none() {
            return Err(invalid(field.setting, &format!("must name the type of its record, as in `T:{range}`")));
        }
        Ok(Self {
            within,
            range: first - 1..last,
            is_reason: field.setting.ends_with("reason_fields"),
            is_key: field.setting == "row_fields",
        })
    }
}
