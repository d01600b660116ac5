//! Decides which rows each file has, with the key and the query that this needs.

use waybill_rules::rows::MOST_SEARCH_COLUMNS;
use waybill_rules::schedule::PERIOD;
use waybill_source::{Column, Layout};

use super::prompt::{Prompt, yes_or_no};
use super::query::{Query, ask_for_key};

pub(super) fn ask_which_rows(prompt: Prompt) -> anyhow::Result<String> {
    let question = "Should each file contain all rows, only new rows, or new and changed rows? [all/new/changes]";
    prompt.require(question, "", |text| match text.to_lowercase().as_str() {
        "all" => Ok("all".to_owned()),
        "new" | "once" => Ok("once".to_owned()),
        "changes" | "changed" => Ok("changes".to_owned()),
        _ => Err("answer all, new or changes".to_owned()),
    })
}

impl Query {
    /// True if later files leave out the rows that were already sent.
    pub fn skips_sent_rows(&self) -> bool {
        self.keyed.as_ref().is_some_and(|(_, send)| send != "all")
    }

    /// Takes the primary key of a whole table. For any other query it is only proposed, because a join can repeat it.
    pub fn choose_key(&mut self, send: String, columns: Option<&[Column]>, prompt: Prompt) -> anyhow::Result<()> {
        let missing = "no primary key is known for these rows; name the columns that identify one, as in --row-key id";
        let key = match self.layout.as_ref().and_then(Layout::key) {
            Some(key) if self.whole_table.is_some() => key,
            proposed => ask_for_key(proposed, columns, missing, prompt)?,
        };
        self.keyed = Some((key, send));
        Ok(())
    }

    /// Lets people find a row by its table's other unique columns, unless the person declines.
    pub fn offer_search_columns(&mut self, prompt: Prompt) -> anyhow::Result<()> {
        let Some((layout, (key, _))) = self.layout.as_ref().zip(self.keyed.as_ref()) else { return Ok(()) };
        let is_once = |name: &&str| layout.columns.iter().filter(|column| column.name == *name).count() == 1;
        let others = layout.unique_columns().filter(|name| *key != [*name]).filter(is_once);
        let offered: Vec<_> = others.take(MOST_SEARCH_COLUMNS).map(str::to_owned).collect();
        let question =
            format!("Should people also be able to find a row by {}? [yes/no, default yes]", offered.join(" or "));
        let is_wanted = !offered.is_empty() && prompt.ask(&question, yes_or_no)?.unwrap_or(true);
        self.find_by = if is_wanted { offered } else { Vec::new() };
        Ok(())
    }

    /// Changed rows get no watermark, because nothing proves that every update sets a column such as `updated_at`.
    /// Neither does a key that may not be unique: only a run that reads both rows notices a repeated one.
    pub fn with_watermark(&self) -> Option<String> {
        let (layout, (key, send)) = self.layout.as_ref().zip(self.keyed.as_ref())?;
        let table = self.whole_table.as_ref().filter(|_| send == "once" && layout.key().as_ref() == Some(key))?;
        table.with_watermark(layout, self.dialect)
    }

    /// Says in a few words which rows are sent.
    pub fn which_rows(&self) -> String {
        match &self.keyed {
            Some((key, send)) if send == "once" => format!("each row once, by {}", key.join(", ")),
            Some((key, send)) if send == "changes" => format!("new and changed rows, by {}", key.join(", ")),
            _ => "all that the query returns, in every file".to_owned(),
        }
    }

    /// True if the first file has the old rows too, and later files do not.
    pub fn begins_with_history(&self) -> bool {
        let [start, _] = PERIOD;
        self.skips_sent_rows() && !self.parameters().contains(start)
    }

    /// Shows the query, and says how it finds late rows.
    pub fn explanation(&self) -> String {
        let reading = if self.has_proposed_watermark {
            "\nEach run looks back two days for rows that were committed late. A daily check reports any \
             older missed rows."
        } else if self.begins_with_history() && !self.reads_delivered_until() {
            "\nEach run reads all rows of this query, and leaves out those that were already sent."
        } else {
            ""
        };
        format!("The query is:\n  {}{reading}", self.sql.trim().replace('\n', "\n  "))
    }

    /// Says whether a reused key would be noticed, if each key is sent only once.
    pub fn about_reused_keys(&self) -> Option<String> {
        self.keyed.as_ref().filter(|(_, send)| send == "once")?;
        Some(match self.created() {
            Some(column) => format!(
                "The setting `created` names the column {column}, so a row with an old key and a later time is \
                 reported as a reused key. Remove it from destinations.toml if edits change that column."
            ),
            None => {
                "A reused key would go unnoticed, because no column is known to keep a row's creation time.".to_owned()
            }
        })
    }
}
