//! Sentences that refer to actions and inputs, which each front end shows in its own way.

use crate::actions::action::{Action, Input};

/// Text with references in it.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Message(pub Vec<Segment>);

/// A piece of a message. Text may quote people and servers, and is never markup.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Segment {
    Text(String),
    Action(Action),
    /// An action, and its command with names in place of ids.
    NamedAction(Action, String),
    Input(Input),
    /// The job's explanation as a terminal shows it. A page leaves it out, because it shows the job.
    Explanation(String),
}

impl Message {
    pub fn new(text: impl Into<String>) -> Self {
        Self(vec![Segment::Text(text.into())])
    }

    #[must_use]
    pub fn text(self, text: impl Into<String>) -> Self {
        self.with(Segment::Text(text.into()))
    }

    #[must_use]
    pub fn action(self, action: Action) -> Self {
        self.with(Segment::Action(action))
    }

    #[must_use]
    pub fn input(self, input: Input) -> Self {
        self.with(Segment::Input(input))
    }

    /// Ends the message with where to read more.
    #[must_use]
    pub fn see(self, action: Action) -> Self {
        self.text(" See: ").action(action)
    }

    #[must_use]
    pub fn with_explanation(self, text: &str) -> Self {
        self.with(Segment::Explanation(format!("\n\n{text}")))
    }

    /// Continues the message with another.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        other.0.into_iter().fold(self, Self::with)
    }

    fn with(mut self, segment: Segment) -> Self {
        self.0.push(segment);
        self
    }
}
