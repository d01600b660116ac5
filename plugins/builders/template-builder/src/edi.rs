//! The separators of X12 and EDIFACT, which no value may bring into a file.
//!
//! The setting `separators` says which they are. A file also declares them in its first segment, and that is compared with
//! the setting: otherwise the wrong characters would be guarded.

use waybill_guest::{Failure, Job};

const X12: &str = "*:^~";
const EDIFACT: &str = ":+.? '";
/// Version 4 of the syntax adds a separator for repetitions.
const EDIFACT_4: &str = ":+.?*'";

/// Enough of a file's characters for its ISA or UNA segment.
pub const HEAD_CHARACTERS: usize = 128;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Separators {
    /// The setting as it is written.
    setting: String,
    guarded: Vec<char>,
    is_edifact: bool,
    /// Written before a separator in a value. Without it, such a value fails the build.
    pub release: Option<char>,
}

impl Separators {
    pub fn x12(job: &Job) -> Result<Self, Failure> {
        let setting = job.setting_or("separators", X12);
        let own =
            Self { setting: setting.to_owned(), guarded: setting.chars().collect(), is_edifact: false, release: None };
        own.checked(&format!("all separators of the ISA segment, as in \"{X12}\""))
    }

    pub fn edifact(job: &Job) -> Result<Self, Failure> {
        let setting = job.setting_or("separators", EDIFACT);
        let form = format!("the six characters that follow UNA, as in \"{EDIFACT}\"");
        let [component, element, _decimal_mark, release, repetition, segment] = setting.chars().collect::<Vec<_>>()[..]
        else {
            return Err(invalid(&form));
        };
        // A blank stands for a character that is not used.
        let [release, repetition] = [release, repetition].map(|character| Some(character).filter(|one| *one != ' '));
        let guarded = [component, element, segment].into_iter().chain(release).chain(repetition).collect();
        Self { setting: setting.to_owned(), guarded, is_edifact: true, release }.checked(&form)
    }

    pub fn guards(&self, character: char) -> bool {
        self.guarded.contains(&character)
    }

    /// Fails if the beginning of the file declares other separators.
    pub fn check_head(&self, head: &str) -> Result<(), Failure> {
        let head = head.trim_start_matches(['\r', '\n']);
        let declared = if self.is_edifact { self.other_edifact(head) } else { self.other_x12(head) };
        declared.map_or(Ok(()), |declared| {
            Err(format!(
                "the file's first segment declares the separators {declared:?}, but values were guarded against {:?}: set `separators` to those of the file",
                self.setting
            )
            .into())
        })
    }

    fn other_x12(&self, head: &str) -> Option<String> {
        let rest = head.strip_prefix("ISA")?;
        let element = rest.chars().next()?;
        let fields: Vec<&str> = rest.splitn(17, element).collect();
        // Before version 4020, the eleventh element is a letter and no separator.
        let repetition = fields.get(11)?.chars().take(1).filter(|character| !character.is_alphanumeric());
        let declared = [element].into_iter().chain(repetition).chain(fields.get(16)?.chars().take(2));
        // Control characters are refused in every value.
        let declared: String = declared.filter(|character| !character.is_control()).collect();
        Some(declared).filter(|declared| !declared.chars().all(|character| self.guards(character)))
    }

    fn other_edifact(&self, head: &str) -> Option<String> {
        let declared: String = if let Some(rest) = head.strip_prefix("UNA") {
            rest.chars().take(6).collect()
        } else {
            let version = head.strip_prefix("UNB+")?.split([':', '+']).nth(1)?;
            if version == "4" { EDIFACT_4 } else { EDIFACT }.to_owned()
        };
        // The third character is the decimal mark, which separates nothing.
        let without_mark = |text: &str| text.chars().take(2).chain(text.chars().skip(3)).collect::<String>();
        Some(declared).filter(|declared| without_mark(declared) != without_mark(&self.setting))
    }

    /// Numbers are written without a look at their characters, so none of those can be a separator.
    fn checked(self, form: &str) -> Result<Self, Failure> {
        let is_unfit = |character: &char| character.is_alphanumeric() || matches!(character, ' ' | '.' | '-');
        if self.guarded.is_empty() || self.guarded.iter().any(is_unfit) { Err(invalid(form)) } else { Ok(self) }
    }
}

fn invalid(form: &str) -> Failure {
    Failure::Invalid(format!(
        "the setting \"separators\" must be {form}; no letter, digit, point or minus sign can be a separator"
    ))
}
