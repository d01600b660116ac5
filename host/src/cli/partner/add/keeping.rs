//! Whether a new partner's files are kept and approved, and what becomes of a file with the content of an earlier one.

use toml::Value;
use waybill_rules::keeping::KeepingRules;

use super::prompt::{InputEnded, Prompt, yes_or_no};

const NO: &str = "no";

#[derive(Debug, clap::Args)]
pub(super) struct KeepingOptions {
    /// Keep each file for this long after it was sent, such as 30d, so that it can be seen and sent again [default: no].
    #[arg(long, value_name = "TIME", value_parser = how_long)]
    keep_files: Option<String>,
    /// What to do with a file that has the same content as an earlier delivery. With `wait`, it needs an approval
    /// [default: deliver].
    #[arg(long, value_parser = ["deliver", "wait"])]
    same_content: Option<String>,
    /// Require a second person to approve each file.
    #[arg(long)]
    approval: bool,
}

impl KeepingOptions {
    /// These questions come last, and the input may end before them. A script that has no answers for them still works.
    pub fn ask(&mut self, gets_finished_files: bool, has_payments: bool, prompt: Prompt) -> anyhow::Result<()> {
        let mut ask = || {
            if has_payments && !self.approval && prompt.is_interactive() {
                let question = "Should a second person approve each file before it is sent? [yes]";
                // It stays on if the input ends here.
                self.approval = true;
                self.approval = prompt.ask(question, yes_or_no)?.unwrap_or(true);
            }
            if self.keep_files.is_none() {
                prompt.say(
                    "A kept file can be seen and sent again. Its data then stays in Waybill's database or bucket.",
                );
            }
            prompt.fill(&mut self.keep_files, "How long should each file be kept? (such as 30d) [no]", how_long)?;
            if gets_finished_files && self.same_content.is_none() && prompt.is_interactive() {
                let question = "Should a file wait for an approval if the same content was sent before? [yes]";
                let waits = prompt.ask(question, yes_or_no)?.unwrap_or(true);
                self.same_content = Some(if waits { "wait" } else { "deliver" }.to_owned());
            }
            anyhow::Ok(())
        };
        ask().or_else(|error| if error.is::<InputEnded>() { Ok(()) } else { Err(error) })
    }

    /// Lines for `[destination.rules]`. A rule that is not chosen is proposed in a comment.
    pub fn rules(&self, gets_finished_files: bool) -> String {
        let keep = self
            .kept_for()
            .map_or_else(|| "# keep_files = \"30d\"".to_owned(), |time| format!("keep_files = {}", Value::from(time)));
        let mut lines = format!("# A kept file can be seen and sent again.\n{keep}\n");
        lines += "# Each file waits until a second person has approved it.\n";
        lines += if self.approval { "approval = true\n" } else { "# approval = true\n" };
        if self.waits() || gets_finished_files {
            lines += "# A file with the content of an earlier delivery waits for an approval.\n";
            lines += if self.waits() { "same_content = \"wait\"\n" } else { "# same_content = \"wait\"\n" };
        }
        lines
    }

    pub fn summary(&self, gets_finished_files: bool) -> String {
        let kept = self.kept_for().map_or_else(|| "no files".to_owned(), |time| format!("each file for {time}"));
        let kept = if self.approval { kept + "; a second person approves each file" } else { kept };
        if self.waits() {
            format!("{kept}; a file with the same content as an earlier one needs approval")
        } else if gets_finished_files && self.same_content.is_none() {
            format!("{kept}; to stop a file that is uploaded twice, set same_content = \"wait\" in destinations.toml")
        } else {
            kept
        }
    }

    fn kept_for(&self) -> Option<&str> {
        self.keep_files.as_deref().filter(|time| *time != NO)
    }

    fn waits(&self) -> bool {
        self.same_content.as_deref() == Some("wait")
    }
}

fn how_long(text: &str) -> Result<String, String> {
    if yes_or_no(text) == Ok(false) {
        return Ok(NO.to_owned());
    }
    // A lone `m` could mean minutes or months.
    match KeepingRules::seconds_of(text) {
        Ok(_) if !text.trim_end().ends_with(['m', 'M']) => Ok(text.trim().to_owned()),
        _ => Err("write a time of up to ten years, such as 30d or 6months, or `no`".to_owned()),
    }
}
