//! Where the demo's lines go.

#[derive(Debug, Clone, Copy)]
pub struct Output {
    /// The reader is a script, which gets only the result.
    pub json: bool,
    /// Prints one line.
    pub print: fn(&str) -> anyhow::Result<()>,
}

impl Output {
    /// Prints a line for people only.
    pub(crate) fn say(self, text: &str) -> anyhow::Result<()> {
        if self.json { Ok(()) } else { (self.print)(text) }
    }
}
