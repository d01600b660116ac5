//! Where the demo's lines go.

/// Prints for people or for scripts.
#[derive(Debug, Clone, Copy)]
pub struct Output {
    /// The reader is a script, which gets only the summary.
    pub json: bool,
    /// Prints one line.
    pub print: fn(&str) -> anyhow::Result<()>,
}

impl Output {
    /// Prints text for people only.
    pub(crate) fn say(self, text: &str) -> anyhow::Result<()> {
        if self.json { Ok(()) } else { (self.print)(text) }
    }

    /// Tells people of one step of the demo.
    pub(crate) fn step(self, text: &str) -> anyhow::Result<()> {
        self.say(&format!("  {text}"))
    }
}
