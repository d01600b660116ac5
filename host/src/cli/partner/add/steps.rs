//! The steps of `partner add`, and what a person can choose when one of them fails.

/// In the order in which they are taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step {
    Address,
    Login,
    Format,
    Database,
    Query,
    Encryption,
    Settings,
    Name,
    Schedule,
    Agreement,
    DoneFile,
    ServerCheck,
    Finish,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Choice {
    /// Answer this step's questions anew.
    Change(Step),
    /// Check the same answers again.
    Retry,
    /// Keep the answers, and go on without checking them.
    Later,
}

impl Step {
    pub const ALL: [Self; 13] = [
        Self::Address,
        Self::Login,
        Self::Format,
        Self::Database,
        Self::Query,
        Self::Encryption,
        Self::Settings,
        Self::Name,
        Self::Schedule,
        Self::Agreement,
        Self::DoneFile,
        Self::ServerCheck,
        Self::Finish,
    ];

    /// What a person can do when this step fails. If there is only one choice, nobody is asked.
    pub fn choices(self) -> Vec<Choice> {
        let (changes, others): (&[Self], &[Choice]) = match self {
            Self::Address
            | Self::Format
            | Self::Query
            | Self::Encryption
            | Self::Name
            | Self::Agreement
            | Self::DoneFile => (&[self], &[]),
            Self::Login => (&[Self::Address, Self::Login], &[Choice::Retry, Choice::Later]),
            Self::Database => (&[Self::Database], &[Choice::Retry, Choice::Later]),
            Self::Settings => (&[Self::Settings, Self::Format, Self::Query, Self::Encryption], &[]),
            Self::Schedule => (&[Self::Schedule, Self::Name], &[]),
            Self::ServerCheck => {
                (&[Self::Address, Self::Login, Self::Name, Self::Agreement], &[Choice::Retry, Choice::Later])
            }
            Self::Finish => (Self::ALL.split_last_chunk::<2>().map_or(&[], |(asking, _)| asking), &[Choice::Retry]),
        };
        changes.iter().copied().map(Choice::Change).chain(others.iter().copied()).collect()
    }

    /// The later steps whose results depend on this step's answers.
    pub const fn dependents(self) -> &'static [Self] {
        match self {
            Self::Address => &[Self::Login, Self::ServerCheck],
            Self::Login | Self::Encryption | Self::Agreement | Self::DoneFile => &[Self::ServerCheck],
            Self::Format => &[Self::Database, Self::Query, Self::Settings, Self::Schedule],
            Self::Database => &[Self::Query],
            Self::Query => &[Self::Schedule],
            Self::Name => &[Self::Schedule, Self::ServerCheck],
            Self::Settings | Self::Schedule | Self::ServerCheck | Self::Finish => &[],
        }
    }
}

impl Choice {
    /// What a person types to choose it.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Change(Step::Address) => "address",
            Self::Change(Step::Login) => "login",
            Self::Change(Step::Format) => "format",
            Self::Change(Step::Database) => "database",
            Self::Change(Step::Query) => "query",
            Self::Change(Step::Encryption) => "encryption",
            Self::Change(Step::Settings) => "settings",
            Self::Change(Step::Name) => "name",
            Self::Change(Step::Schedule) => "schedule",
            Self::Change(Step::Agreement) => "agreement",
            Self::Change(Step::DoneFile) => "trigger",
            Self::Change(Step::ServerCheck | Step::Finish) | Self::Retry => "retry",
            Self::Later => "later",
        }
    }

    /// Lists the choices for a question.
    pub fn menu(all: &[Self]) -> String {
        let changes: Vec<_> = all.iter().filter(|one| matches!(one, Self::Change(_))).map(|one| one.word()).collect();
        let retry = if all.contains(&Self::Retry) { "; `retry` tries again" } else { "" };
        let later = if all.contains(&Self::Later) { "; `later` goes on without this check" } else { "" };
        format!("{}{retry}{later}", changes.join(", "))
    }

    pub fn parse(all: &[Self], text: &str) -> Result<Self, String> {
        all.iter()
            .copied()
            .find(|one| one.word().eq_ignore_ascii_case(text))
            .ok_or_else(|| "enter one of the listed choices".to_owned())
    }
}
