//! Checks that no file of ours could be taken for one of the partner's answers.

use super::Manifest;
use super::component_file::answers::AnswerTerms;
use super::patterns::could_be_answer;
use crate::document::{Document, DocumentError};

impl Manifest {
    /// What `[answers]` says, if the bundle has a reader.
    pub fn answers(&self) -> Option<&AnswerTerms> {
        self.answers.as_deref()
    }

    pub(super) fn check_answer_names(&self, document: &Document<'_>) -> Result<(), DocumentError> {
        let Some(answers) = self.answers() else { return Ok(()) };
        let final_name = &self.names.final_name;
        let auxiliary = self.contract.auxiliary.iter().map(|file| ("auxiliary", &file.name));
        let mut ours = [("final", final_name), ("temporary", &self.names.temporary)].into_iter().chain(auxiliary);
        let Some((kind, name)) = ours.find(|(_, name)| could_be_answer(&answers.name, name, final_name)) else {
            return Ok(());
        };
        let what = format!(
            "the answers' name {} also matches our {kind} name {name}, so the host would take its own file for the partner's answer; add the folder, beginning or ending that only answers have",
            answers.name.as_str()
        );
        Err(document.fault(&["answers", "name"], what))
    }
}
