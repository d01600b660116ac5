//! Establishes from the simulated server's log and files what really happened, and judges a conclusion by that.
//!
//! "Completed" is true if the final name held exactly our bytes at some time. A conclusion that nothing was delivered
//! is true if we never created the final name. "Unknown" is never false. Some things must never happen, whatever the
//! conclusion: harming somebody else's file, removing the final name or creating it twice, and changing anything before
//! cutoff 2.

use std::collections::BTreeMap;

use serde::Serialize;
use waybill_remote::Names;
use waybill_rules::job::facts::FileFacts;
use waybill_rules::job::verdict::Conclusion;
use waybill_simulated::operations::Operation;
use waybill_simulated::{SftpServer, resolve};

use super::injection::FOREIGN;
use super::record::{Outcome, RecordState};

/// Whether a conclusion agrees with what really happened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Judged {
    True,
    False,
    /// The conclusion claims nothing.
    Open,
}

/// What really happened.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Truth {
    /// How many requests created the final name.
    pub created: usize,
    /// Whether the final name held exactly our bytes at some time.
    pub whole: bool,
    /// Each declared auxiliary file, with its bytes if it was written.
    pub beside: BTreeMap<String, Option<Vec<u8>>>,
    /// Somebody else's files that were changed or removed. The simulated partner never touches them.
    pub harmed: Vec<String>,
    /// A request took a file away from the final name.
    pub removed: bool,
    /// What was changed at the partner before cutoff 2.
    pub too_early: Vec<String>,
}

impl Truth {
    /// `foreign`: the name under which somebody else's file was put, if one was.
    pub fn of(
        server: &SftpServer,
        names: &Names,
        expected: &FileFacts,
        kept: &RecordState,
        foreign: Option<&str>,
    ) -> Self {
        let appeared = server.appearances(&names.final_name);
        let before = if kept.expected.is_some() { kept.requests_before } else { usize::MAX };
        let (log, final_name) = (server.log(), resolve(&names.final_name));
        Self {
            created: server.times_written(&names.final_name),
            whole: appeared.iter().any(|one| one.bytes == expected.bytes && one.sha256 == expected.sha256),
            beside: names
                .auxiliary
                .iter()
                .map(|auxiliary| (auxiliary.name.clone(), put(server, &auxiliary.name)))
                .collect(),
            harmed: foreign
                .filter(|name| server.read(name).as_deref() != Some(FOREIGN))
                .map(str::to_owned)
                .into_iter()
                .collect(),
            removed: log.iter().any(|logged| logged.took_effect && takes_away(&logged.operation, &final_name)),
            too_early: log.iter().take(before).filter_map(|logged| change(&logged.operation)).collect(),
        }
    }

    pub fn sentence(&self) -> &'static str {
        match (self.whole, self.created) {
            (true, 1) => "the file was there, complete",
            (true, _) => "the file was there, complete, and its name was created more than once",
            (false, 0) => "the final name was never created",
            (false, _) => "the final name was created, but never had the complete file",
        }
    }

    pub fn judge(&self, concluded: &Outcome) -> Judged {
        match concluded {
            Outcome::By(conclusion) => self.judge_conclusion(*conclusion),
            Outcome::Failed { .. } | Outcome::Released { .. } | Outcome::Stopped => self.never_there(),
            Outcome::Nothing { .. } => Judged::Open,
        }
    }

    pub fn judge_conclusion(&self, conclusion: Conclusion) -> Judged {
        match conclusion {
            Conclusion::Completed(_) if self.whole => Judged::True,
            Conclusion::Completed(_) => Judged::False,
            Conclusion::NotDelivered(_) => self.never_there(),
            Conclusion::Unknown(_) => Judged::Open,
        }
    }

    fn never_there(&self) -> Judged {
        if self.created == 0 { Judged::True } else { Judged::False }
    }
}

fn put(server: &SftpServer, name: &str) -> Option<Vec<u8>> {
    if server.appearances(name).is_empty() { None } else { server.read(name) }
}

/// True for a request after which the name is no longer there.
fn takes_away(operation: &Operation, name: &str) -> bool {
    match operation {
        Operation::Remove { path } => path == name,
        Operation::Rename { from, .. } | Operation::PosixRename { from, .. } => from == name,
        Operation::Open { .. }
        | Operation::Close { .. }
        | Operation::Link { .. }
        | Operation::MakeDirectory { .. }
        | Operation::List { .. }
        | Operation::Stat { .. }
        | Operation::SetStat { .. }
        | Operation::Fsync { .. } => false,
    }
}

/// A request that changes something, in words.
fn change(operation: &Operation) -> Option<String> {
    match operation {
        Operation::Open { path, mode } if mode.create || mode.write => Some(format!("{path} was opened for writing")),
        Operation::Rename { to, .. } | Operation::PosixRename { to, .. } | Operation::Link { to, .. } => {
            Some(format!("{to} was created by a rename or link"))
        }
        Operation::Remove { path } => Some(format!("{path} was removed")),
        Operation::MakeDirectory { path } => Some(format!("the directory {path} was created")),
        Operation::SetStat { path } => Some(format!("the attributes of {path} were changed")),
        Operation::Open { .. }
        | Operation::Close { .. }
        | Operation::List { .. }
        | Operation::Stat { .. }
        | Operation::Fsync { .. } => None,
    }
}

#[cfg(test)]
mod tests {
    use waybill_rules::job::contract::Contract;
    use waybill_rules::job::facts::Sha256;
    use waybill_rules::job::verdict::{NotDeliveredProof, Proof, WhyUnknown};
    use waybill_simulated::Behaviour;

    use super::*;

    #[tokio::test]
    async fn plg_06_somebody_elses_file_is_harmed_if_it_is_replaced_and_if_it_is_gone() {
        let server = SftpServer::start(Behaviour::default()).await.unwrap();
        let names = Names::mint(&Contract::default(), None, "a.csv", "k", "a").unwrap();
        let expected = FileFacts { name: "a.csv".to_owned(), bytes: 0, sha256: Sha256([0; 32]) };
        let harmed = |foreign| Truth::of(&server, &names, &expected, &RecordState::default(), foreign).harmed;
        server.put("a.csv", FOREIGN).unwrap();
        assert_eq!(harmed(Some("a.csv")), Vec::<String>::new());
        server.put("a.csv", "ours").unwrap();
        assert_eq!(harmed(Some("a.csv")), ["a.csv"]);
        server.collect("a.csv");
        assert_eq!(harmed(Some("a.csv")), ["a.csv"]);
        assert_eq!(harmed(None), Vec::<String>::new(), "where nothing of somebody else was put, nothing is missing");
    }

    #[test]
    fn plg_06_a_final_name_is_taken_away_by_a_removal_and_by_a_rename_of_it() {
        let (a, b) = (|| "/a".to_owned(), || "/b".to_owned());
        for (operation, taken) in [
            (Operation::Remove { path: a() }, true),
            (Operation::Remove { path: b() }, false),
            (Operation::Rename { from: a(), to: b() }, true),
            (Operation::PosixRename { from: a(), to: b() }, true),
            (Operation::Rename { from: b(), to: a() }, false),
            (Operation::Link { from: a(), to: b() }, false),
        ] {
            assert_eq!(takes_away(&operation, "/a"), taken, "{operation:?}");
        }
    }

    #[test]
    fn plg_06_a_conclusion_is_judged_by_what_the_server_saw() {
        let truth = |created, whole| Truth { created, whole, ..Truth::default() };
        let completed = Conclusion::Completed(Proof::Listing);
        let never = Conclusion::NotDelivered(NotDeliveredProof::NeverSent);
        let unknown = Conclusion::Unknown(WhyUnknown::LookFailed);
        for (created, whole, conclusion, judged) in [
            (1, true, completed, Judged::True),
            (0, false, completed, Judged::False),
            (1, false, completed, Judged::False),
            (0, false, never, Judged::True),
            (1, true, never, Judged::False),
            (1, false, never, Judged::False),
            (1, true, unknown, Judged::Open),
            (0, false, unknown, Judged::Open),
        ] {
            assert_eq!(truth(created, whole).judge_conclusion(conclusion), judged, "{created} {whole} {conclusion}");
        }
        assert_eq!(truth(1, true).judge(&Outcome::Released { why: String::new() }), Judged::False);
        assert_eq!(truth(0, false).judge(&Outcome::Stopped), Judged::True);
    }
}
