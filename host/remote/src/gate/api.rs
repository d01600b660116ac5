//! The gate's rules for a destination that is an API. Any number of requests may prepare the delivery, and those that
//! carry the file are its `send`. The commit is its `publish`, and nothing follows that.
//!
//! The chunks of the file are sent in order and once each. A file that is sent whole is one chunk. The commit is allowed
//! only if the partner has accepted every chunk that the commit does not carry itself.

use std::collections::{BTreeMap, BTreeSet};

use waybill_rules::api::{ApiTerms, Chunks};

use super::{Gate, GateStep, Grant, quoted};
use crate::error::RemoteError;
use crate::transport::api::{ApiRequest, BodyPiece};

/// What the requests of one attempt have established so far.
#[derive(Debug, Clone, Default)]
pub(super) struct Upload {
    accepted_chunks: u32,
    used_stages: BTreeSet<String>,
    /// The plugin's arguments for the chunks, which name the upload.
    arguments: BTreeMap<String, String>,
}

/// A request that a plugin wants to send.
#[derive(Clone, Copy)]
pub(crate) struct ApiWrite<'a> {
    pub terms: &'a ApiTerms,
    pub chunks: Chunks,
    pub request: &'a ApiRequest,
    /// The index of the chunk that it carries.
    pub chunk: Option<u32>,
}

impl Gate {
    /// The index of the only chunk that a request may carry now.
    pub(crate) const fn next_chunk(&self) -> u32 {
        self.upload.accepted_chunks
    }

    /// Allows a request that prepares the commit. The caller must report its end with [`Self::staged`] if it carries a
    /// chunk, and otherwise with [`Self::ended`].
    pub(crate) fn ask_to_stage(&mut self, stage: &str, write: ApiWrite<'_>) -> Result<(), RemoteError> {
        self.may_request(write)?;
        if write.chunk.is_some_and(|index| index >= write.chunks.stageable) {
            return Err(RemoteError::forbidden("the last chunk completes the upload, so only the commit can carry it"));
        }
        if let Some((chunk_stage, _)) = write.terms.chunk_stage() {
            check_chunked(write, stage == chunk_stage)?;
            if stage == chunk_stage {
                self.upload.fix_arguments(write.request)?;
            } else if !self.upload.used_stages.insert(stage.to_owned()) {
                let why = format!("an attempt makes one upload, so the stage {} is sent only once", quoted(stage));
                return Err(RemoteError::forbidden(why));
            }
        }
        if write.chunk.is_some() {
            self.step = GateStep::Sending;
        }
        self.busy = true;
        Ok(())
    }

    /// Reports the end of a stage that has carried a chunk. Returns true if the partner now has the whole file.
    pub(crate) fn staged(&mut self, chunks: Chunks, is_accepted: bool) -> bool {
        self.upload.accepted_chunks += u32::from(is_accepted);
        self.sent(is_accepted, true);
        if is_accepted && self.next_chunk() < chunks.count {
            self.step = GateStep::Ready;
        }
        self.step == GateStep::Sent
    }

    /// Allows the one irreversible request. The caller must report its end with [`Self::published`] or [`Self::lost`].
    pub(crate) fn ask_to_commit(&mut self, write: ApiWrite<'_>) -> Result<Grant, RemoteError> {
        self.may_request(write)?;
        match (self.next_chunk() + u32::from(write.chunk.is_some()), write.chunks.count) {
            (carried, count) if carried == count => {}
            (0, _) => {
                let why = "neither the commit nor an accepted request before it carries the file";
                return Err(RemoteError::forbidden(why));
            }
            (carried, count) => {
                let why = format!("with this commit, the partner would have only {carried} of {count} chunks");
                return Err(RemoteError::forbidden(why));
            }
        }
        if write.terms.chunk_stage().is_some() {
            check_chunked(write, write.terms.commits_last_chunk())?;
            self.upload.fix_arguments(write.request)?;
        }
        (self.step, self.busy) = (GateStep::Publishing, true);
        Ok(self.fence())
    }

    fn may_request(&self, write: ApiWrite<'_>) -> Result<(), RemoteError> {
        self.require_open()?;
        let why = match self.step {
            GateStep::Ready if write.chunk.is_none_or(|index| index == self.next_chunk()) => return Ok(()),
            GateStep::Sent | GateStep::NotSent | GateStep::NotMade if write.chunk.is_none() => return Ok(()),
            GateStep::Ready | GateStep::Sending | GateStep::Sent | GateStep::NotSent | GateStep::NotMade => {
                "the file can be sent only once per attempt"
            }
            GateStep::Publishing
            | GateStep::Published
            | GateStep::Refused
            | GateStep::Unanswered
            | GateStep::Withheld
            | GateStep::Lost => {
                "the commit is sent only once per attempt, and only requests under [api.look] may follow it"
            }
        };
        Err(RemoteError::forbidden(why))
    }
}

impl Upload {
    /// Keeps all chunks and the commit in one upload.
    fn fix_arguments(&mut self, request: &ApiRequest) -> Result<(), RemoteError> {
        let mut fixed = self.arguments.clone();
        for (name, value) in &request.arguments {
            if fixed.insert(name.clone(), value.clone()).is_some_and(|earlier| earlier != *value) {
                let why = format!("the argument {} must be the same for all chunks and the commit", quoted(name));
                return Err(RemoteError::forbidden(why));
            }
        }
        self.arguments = fixed;
        Ok(())
    }
}

/// Checks any request of an upload in chunks. `takes_chunk` says whether its route does.
fn check_chunked(ApiWrite { terms, request, chunk, .. }: ApiWrite<'_>, takes_chunk: bool) -> Result<(), RemoteError> {
    let is_kept = |name: &String| terms.stage.values().any(|route| route.keep.contains_key(name));
    let why = if takes_chunk && chunk.is_none() {
        "a request to this route must carry a chunk; put the file into its body"
    } else if !takes_chunk && chunk.is_some() {
        "this route takes no chunk; send the file to the stage that has `chunk_bytes`"
    } else if terms.commits_last_chunk() && request.body.iter().any(|piece| *piece != BodyPiece::File) {
        "extra bytes around the file's content could complete this upload early; send each chunk alone, and write \
         other bodies as `body` in partner.toml"
    } else if request.arguments.iter().any(|(name, _)| is_kept(name)) {
        "in a chunked upload, the host fills the fields under `keep`; give no argument for them"
    } else {
        return Ok(());
    };
    Err(RemoteError::forbidden(why))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proptest::prelude::*;
    use waybill_rules::job::contract::Contract;
    use waybill_rules::job::evidence::{Answer, PublishForm};

    use super::*;
    use crate::gate::PublishPermit;
    use crate::names::Names;

    const WHOLE: &str = "commit.request = 'POST /{id}'\nstage.data.request = 'PUT /{id}'";
    const THEN_COMMIT: &str = "commit.request = 'POST /{id}'\nstage.data = { request = 'PUT /{id}', chunk_bytes = 4 }";
    const LAST_COMMITS: &str =
        "commit.request = 'PUT /{id}/{chunk_offset}'\nstage.data = { request = 'PUT /{id}', chunk_bytes = 4 }";

    fn gate() -> Gate {
        let names = Arc::new(Names::mint(&Contract::default(), None, "k.csv", "k", "a").unwrap());
        let form = PublishForm::CreateWhole;
        Gate::new(names, PublishPermit { form, overwrite_agreed: false, baseline_showed_file: false })
    }

    #[test]
    fn the_file_is_sent_once_and_nothing_follows_the_commit() {
        use GateStep::{Lost, NotSent, Published, Ready, Refused, Sent, Unanswered, Withheld};
        let (terms, request) = (toml::from_str::<ApiTerms>(WHOLE).unwrap(), ApiRequest::default());
        let writes = [None, Some(0)].map(|chunk| ApiWrite {
            terms: &terms,
            chunks: terms.chunks(0).unwrap(),
            request: &request,
            chunk,
        });
        let at = |step| Gate {
            step,
            upload: Upload { accepted_chunks: u32::from(step == Sent), ..Upload::default() },
            ..gate()
        };
        // The columns are a stage without and with the file, and the commit without and with it.
        let before = [
            (Ready, [true, true, false, true]),
            (Sent, [true, false, true, false]),
            (NotSent, [true, false, false, false]),
        ];
        let after = [Published, Refused, Unanswered, Withheld, Lost].map(|step| (step, [false; 4]));
        for (step, expected) in before.into_iter().chain(after) {
            let stage = writes.map(|write| at(step).ask_to_stage("data", write).is_ok());
            let commit = writes.map(|write| at(step).ask_to_commit(write) == Ok(Grant::CommitFenceFirst));
            assert_eq!([stage, commit].concat(), expected, "{step:?}");
        }
    }

    #[test]
    fn a_file_has_from_one_to_ten_thousand_chunks() {
        let terms: ApiTerms = toml::from_str(LAST_COMMITS).unwrap();
        let staged = [0, 1, 4, 5, 40_000, u64::MAX].map(|bytes| terms.chunks(bytes).ok().map(|all| all.stageable));
        assert_eq!(staged, [None, Some(0), Some(0), Some(1), Some(9999), None]);
        assert!(terms.chunks(40_001).unwrap_err().contains("to 5 or more"));
    }

    proptest! {
        #[test]
        fn whatever_is_asked_only_the_exact_file_is_committed_and_only_once(
            routes in prop::sample::select(vec![WHOLE, THEN_COMMIT, LAST_COMMITS]),
            bytes in 1..13_u64,
            calls in prop::collection::vec(
                (any::<bool>(), prop::option::weighted(0.8, 0..4_u32), 0..2_u8, prop::bool::weighted(0.9)),
                0..200,
            ),
        ) {
            let (terms, mut gate) = (toml::from_str::<ApiTerms>(routes).unwrap(), gate());
            let chunks = terms.chunks(bytes).unwrap();
            let (mut sent, mut stored, mut ids, mut is_committed) = (0, 0, BTreeSet::new(), false);
            for (is_commit, chunk, id, is_accepted) in calls {
                let request = ApiRequest { arguments: vec![("id".to_owned(), id.to_string())], ..ApiRequest::default() };
                let write = ApiWrite { terms: &terms, chunks, request: &request, chunk };
                let asked = if is_commit { gate.ask_to_commit(write).map(drop) } else { gate.ask_to_stage("data", write) };
                if asked.is_err() {
                    continue;
                }
                ids.insert(id);
                prop_assert!(!is_committed && (routes == WHOLE || ids.len() == 1));
                if let Some(range) = chunk.map(|index| chunks.range(index)) {
                    prop_assert!(range.start == sent && sent == stored && !range.is_empty());
                    sent = range.end;
                    stored = if is_accepted || is_commit { sent } else { stored };
                }
                if is_commit {
                    prop_assert_eq!(stored, bytes);
                    is_committed = true;
                    gate.published(is_accepted.then_some(&Answer::Acknowledged));
                } else if chunk.is_some() {
                    prop_assert!(routes != LAST_COMMITS || sent < bytes);
                    prop_assert_eq!(gate.staged(chunks, is_accepted), stored == bytes);
                } else {
                    gate.ended();
                }
            }
        }
    }
}
