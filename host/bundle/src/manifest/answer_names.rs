//! Checks that no file that Waybill sends could be mistaken for one of the partner's answers.

use super::Manifest;
use super::component_file::answers::AnswerTerms;
use super::patterns::could_be_answer;
use crate::document::{Document, DocumentError};

impl Manifest {
    /// The bundle's readers, in the order in which they try a file.
    pub fn answers(&self) -> &[AnswerTerms] {
        &self.answers
    }

    pub(super) fn check_answer_names(&self, document: &Document<'_>) -> Result<(), DocumentError> {
        self.answers
            .iter()
            .enumerate()
            .filter(|(_, answers)| answers.route.is_none())
            .try_for_each(|(at, answers)| self.check_answer_name(at, answers, document))
    }

    fn check_answer_name(
        &self,
        at: usize,
        answers: &AnswerTerms,
        document: &Document<'_>,
    ) -> Result<(), DocumentError> {
        let final_name = &self.names.final_name;
        let auxiliary = self.contract.auxiliary.iter().map(|file| ("auxiliary", &file.name));
        let mut ours = [("final", final_name), ("temporary", &self.names.temporary)].into_iter().chain(auxiliary);
        let Some((kind, name)) = ours.find(|(_, name)| could_be_answer(&answers.name, name, final_name)) else {
            return Ok(());
        };
        let what = format!(
            "the answers' name {} also matches our {kind} name {name}, so the host would mistake its own file for the \
             partner's answer; add the folder, prefix or suffix that only answers have",
            answers.name.as_str()
        );
        Err(document.fault(&["answers", &at.to_string(), "name"], what))
    }
}
