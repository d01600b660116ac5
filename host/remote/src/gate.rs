//! The gate decides whether a plugin may make a call that writes to the partner's server, given the name and the
//! attempt's progress.
//!
//! It is a pure state machine. The [`crate::Writer`] asks it before each call, and reports the result afterwards. "The
//! fence" is the publish fence, the database write that permits the publish. It keeps five rules, whatever a plugin
//! does:
//! - a plugin can use only names that the manifest declares or that the host chose for this attempt;
//! - nothing that the partner could act on is created before the publish fence is committed;
//! - after the fence no temporary file is created or written, and only a completely uploaded file is published;
//! - the data file is published only after every auxiliary file that must precede it is on the server;
//! - at most one publish, and one request for each auxiliary name, is ever sent.
//!
//! A publish may replace an existing file only if the [`PublishPermit`] says so. In the diagram, `send` uploads the
//! temporary file, and `put` writes an auxiliary file.
//!
//! ```mermaid
//! stateDiagram-v2
//!     [*] --> Ready
//!     Ready --> Sending: send
//!     Sending --> Sent: closed, size read back
//!     Sending --> NotSent: failed, and may have left a temporary file
//!     Sending --> NotMade: failed, and certainly left no file
//!     Sent --> Publishing: publish (commits the fence)
//!     Sent --> Sent: put, where declared before-publish (commits the fence)
//!     Sent --> Lost: the fence refuses
//!     Publishing --> Lost: the fence refuses
//!     Publishing --> Published: acknowledged
//!     Publishing --> Refused
//!     Publishing --> Unanswered
//!     Publishing --> Withheld: the request was never sent
//!     Published --> Published: put
//! ```

mod api;

use std::collections::BTreeMap;
use std::sync::Arc;

use waybill_rules::job::evidence::{Answer, PublishForm};

pub(crate) use self::api::ApiWrite;
use crate::error::RemoteError;
use crate::names::Names;

/// How this attempt may publish.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PublishPermit {
    /// The form is fixed before the fence, and never changes.
    pub form: PublishForm,
    /// The job records the partner's agreement to replace a file.
    pub overwrite_agreed: bool,
    /// The recorded baseline showed a file under the final name.
    pub baseline_showed_file: bool,
}

/// One call of a plugin that would change something.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GateCall<'a> {
    MakeDirectory(&'a str),
    Send,
    Publish,
    PublishOver,
    Put(&'a str),
}

/// What must be done before the call's first request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub enum Grant {
    /// Nothing: the call creates nothing that the partner could act on, or the fence is committed.
    Go,
    /// Commit the fence, and tell the gate how that ended.
    CommitFenceFirst,
}

/// How far an attempt's writing has come. The module's diagram shows the transitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GateStep {
    /// Nothing was sent, or an API awaits the next chunk.
    Ready,
    Sending,
    /// The temporary file is complete: it was closed, and its size was checked.
    Sent,
    /// `send` failed. What it left is never published.
    NotSent,
    /// `send` failed before it created a file, so a file under the temporary name is not ours.
    NotMade,
    Publishing,
    Published,
    Refused,
    Unanswered,
    /// The fence was committed, and the publish request was provably never sent.
    Withheld,
    /// The fence refused: the attempt lost the job.
    Lost,
}

/// The state of one attempt's writing.
#[derive(Debug, Clone)]
pub struct Gate {
    names: Arc<Names>,
    permit: PublishPermit,
    step: GateStep,
    fence_committed: bool,
    /// A granted call has not reported its end yet.
    busy: bool,
    closed: bool,
    /// The auxiliary names that the plugin has tried to write, and whether a file exists under each.
    put: BTreeMap<String, bool>,
    upload: api::Upload,
}

impl Gate {
    pub fn new(names: Arc<Names>, permit: PublishPermit) -> Self {
        Self {
            names,
            permit,
            step: GateStep::Ready,
            fence_committed: false,
            busy: false,
            closed: false,
            put: BTreeMap::new(),
            upload: api::Upload::default(),
        }
    }

    pub fn step(&self) -> GateStep {
        self.step
    }

    pub fn fence_committed(&self) -> bool {
        self.fence_committed
    }

    /// Allows the call, or says why not. The caller must report the end of an allowed call with [`Self::sent`],
    /// [`Self::published`], [`Self::put`], [`Self::ended`] or [`Self::lost`].
    pub fn ask(&mut self, call: GateCall<'_>) -> Result<Grant, RemoteError> {
        // Names are checked first, so that an undeclared name gets the same refusal in every step.
        match call {
            GateCall::MakeDirectory(name) if !self.names.may_make(name) => {
                return Err(RemoteError::forbidden(format!("{} is not a directory of a declared name", quoted(name))));
            }
            GateCall::Put(name) if self.auxiliary(name).is_none() => {
                return Err(RemoteError::forbidden(format!("{} is not declared in the manifest", quoted(name))));
            }
            GateCall::MakeDirectory(_)
            | GateCall::Put(_)
            | GateCall::Send
            | GateCall::Publish
            | GateCall::PublishOver => {}
        }
        self.require_open()?;
        let grant = match call {
            GateCall::MakeDirectory(_) => Grant::Go,
            GateCall::Send => {
                if self.step != GateStep::Ready {
                    return Err(RemoteError::forbidden("the file can be sent only once per attempt"));
                }
                self.step = GateStep::Sending;
                Grant::Go
            }
            GateCall::Publish | GateCall::PublishOver => {
                self.may_publish(call == GateCall::PublishOver)?;
                self.step = GateStep::Publishing;
                self.fence()
            }
            GateCall::Put(name) => {
                self.may_put(name)?;
                self.put.insert(name.to_owned(), false);
                self.fence()
            }
        };
        self.busy = true;
        Ok(grant)
    }

    /// Reports that the fence was committed.
    pub fn fenced(&mut self) {
        self.fence_committed = true;
    }

    /// Reports that the fence was not committed. Neither the granted call nor any later one is sent.
    pub fn lost(&mut self) {
        self.step = GateStep::Lost;
        self.busy = false;
    }

    /// Reports the end of `send`. `whole` means that the file was closed and its size checked. `made` is false only if
    /// it is certain that no file was created.
    pub fn sent(&mut self, whole: bool, made: bool) {
        self.step = match (whole, made) {
            (true, _) => GateStep::Sent,
            (false, true) => GateStep::NotSent,
            (false, false) => GateStep::NotMade,
        };
        self.busy = false;
    }

    /// Reports the end of the publish, with `None` if its request was provably never sent.
    pub fn published(&mut self, answer: Option<&Answer>) {
        self.step = match answer {
            Some(Answer::Acknowledged) => GateStep::Published,
            Some(Answer::Refused { .. }) => GateStep::Refused,
            Some(Answer::Unanswered { .. }) => GateStep::Unanswered,
            None => GateStep::Withheld,
        };
        self.busy = false;
    }

    /// Reports the end of a call that does not change the step, such as making a directory.
    pub fn ended(&mut self) {
        self.busy = false;
    }

    /// Reports the end of a `put`. `exists` is true only if the server said that the file is there.
    pub fn put(&mut self, name: &str, exists: bool) {
        self.put.insert(name.to_owned(), exists);
        self.busy = false;
    }

    /// Refuses all further calls. A running call goes on.
    pub fn close(&mut self) {
        self.closed = true;
    }

    /// Returns the temporary name if the host may remove that file now. It never may while the publish could still take
    /// effect.
    pub fn may_remove_temporary(&self) -> Result<&str, RemoteError> {
        let Some(temporary) = &self.names.temporary else {
            return Err(RemoteError::forbidden("this way of publishing has no temporary file"));
        };
        if self.busy {
            return Err(RemoteError::forbidden("a call of this attempt is still running"));
        }
        match self.step {
            GateStep::Sent
            | GateStep::NotSent
            | GateStep::Published
            | GateStep::Refused
            | GateStep::Withheld
            | GateStep::Lost => Ok(temporary),
            GateStep::Ready | GateStep::NotMade => Err(RemoteError::forbidden("no temporary file was sent")),
            GateStep::Sending | GateStep::Publishing => {
                Err(RemoteError::forbidden("a call of this attempt is still running"))
            }
            GateStep::Unanswered => Err(RemoteError::forbidden(
                "the publish was not answered and may still take effect; the reconciler removes the temporary file",
            )),
        }
    }

    fn require_open(&self) -> Result<(), RemoteError> {
        if self.closed {
            return Err(RemoteError::forbidden("the attempt has already ended"));
        }
        if self.busy {
            return Err(RemoteError::forbidden("another call of this attempt is still running"));
        }
        if self.step == GateStep::Lost {
            return Err(RemoteError::forbidden("the job was taken over from this attempt"));
        }
        Ok(())
    }

    fn may_publish(&self, over: bool) -> Result<(), RemoteError> {
        match self.step {
            GateStep::Sent => {}
            GateStep::Ready | GateStep::Sending => {
                return Err(RemoteError::forbidden("the file has not been sent yet"));
            }
            GateStep::NotSent | GateStep::NotMade => {
                return Err(RemoteError::forbidden("the file was not sent completely"));
            }
            GateStep::Publishing
            | GateStep::Published
            | GateStep::Refused
            | GateStep::Unanswered
            | GateStep::Withheld
            | GateStep::Lost => {
                return Err(RemoteError::forbidden("the file can be published only once per attempt"));
            }
        }
        let exists = |name: &String| self.put.get(name) == Some(&true);
        let declared = self.names.auxiliary.iter().filter(|declared| declared.before_publish);
        if let Some(missing) = declared.map(|declared| &declared.name).find(|name| !exists(name)) {
            return Err(RemoteError::forbidden(format!(
                "by contract {} must be there before the data file, but it was not written",
                quoted(missing)
            )));
        }
        match (over, self.permit.form.overwrites()) {
            (false, true) => {
                Err(RemoteError::forbidden("this attempt replaces a file by agreement, so it must use publish-over"))
            }
            (true, _) if !self.permit.overwrite_agreed => {
                Err(RemoteError::forbidden("the job has no agreement to replace a file"))
            }
            (true, _) if !self.permit.baseline_showed_file => {
                Err(RemoteError::forbidden("the check before the upload found no file to replace"))
            }
            (true, false) => Err(RemoteError::forbidden("this attempt's way of publishing cannot replace a file")),
            (false, false) | (true, true) => Ok(()),
        }
    }

    fn may_put(&self, name: &str) -> Result<(), RemoteError> {
        if self.put.contains_key(name) {
            return Err(RemoteError::forbidden(format!("{} was already written", quoted(name))));
        }
        match self.step {
            GateStep::Published => Ok(()),
            GateStep::Sent if self.auxiliary(name).is_some_and(|auxiliary| auxiliary.before_publish) => Ok(()),
            GateStep::Sent => {
                Err(RemoteError::forbidden(format!("{} must be written after the publish", quoted(name))))
            }
            GateStep::Ready | GateStep::Sending | GateStep::NotSent | GateStep::NotMade => {
                Err(RemoteError::forbidden(format!("{} must be written after the file was sent", quoted(name))))
            }
            GateStep::Publishing | GateStep::Refused | GateStep::Unanswered | GateStep::Withheld | GateStep::Lost => {
                Err(RemoteError::forbidden(format!("{} must be written after an acknowledged publish", quoted(name))))
            }
        }
    }

    fn fence(&self) -> Grant {
        if self.fence_committed { Grant::Go } else { Grant::CommitFenceFirst }
    }

    fn auxiliary(&self, name: &str) -> Option<&crate::names::AuxiliaryName> {
        self.names.auxiliary.iter().find(|auxiliary| auxiliary.name == name)
    }
}

/// Shortens and quotes a name that a plugin gave, for an error message.
pub(crate) fn quoted(name: &str) -> String {
    let short: String = name.chars().take(100).collect();
    format!("{short:?}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::names::AuxiliaryName;

    fn gate(form: PublishForm) -> Gate {
        let auxiliary =
            |name: &str, before_publish| AuxiliaryName { name: name.to_owned(), trigger: true, before_publish };
        let names = Names {
            final_name: "in/k.csv".to_owned(),
            temporary: Some("in/.a.part".to_owned()),
            auxiliary: vec![auxiliary("in/k.sum", true), auxiliary("in/k.done", false)],
            acknowledgments: Vec::new(),
            key: "k".to_owned(),
            attempt: "a".to_owned(),
        };
        Gate::new(Arc::new(names), PublishPermit { form, overwrite_agreed: true, baseline_showed_file: true })
    }

    fn at(step: GateStep) -> Gate {
        Gate {
            step,
            fence_committed: !matches!(step, GateStep::Ready | GateStep::Sent | GateStep::NotSent | GateStep::NotMade),
            ..gate(PublishForm::Link)
        }
    }

    #[test]
    fn every_call_in_every_step() {
        use GateStep::{Lost, NotMade, NotSent, Published, Ready, Refused, Sent, Unanswered, Withheld};
        const SUM: GateCall<'static> = GateCall::Put("in/k.sum");
        const DONE: GateCall<'static> = GateCall::Put("in/k.done");
        const IN: GateCall<'static> = GateCall::MakeDirectory("in");
        let fence = Some(Grant::CommitFenceFirst);
        let go = Some(Grant::Go);
        // The columns are make-directory, send, publish, a put before the publish, and a put after it.
        let table = [
            (Ready, [go, go, None, None, None]),
            (Sent, [go, None, fence, fence, None]),
            (NotSent, [go, None, None, None, None]),
            (NotMade, [go, None, None, None, None]),
            (Published, [go, None, None, go, go]),
            (Refused, [go, None, None, None, None]),
            (Unanswered, [go, None, None, None, None]),
            (Withheld, [go, None, None, None, None]),
            (Lost, [None, None, None, None, None]),
        ];
        for (step, expected) in table {
            for (call, expected) in [IN, GateCall::Send, GateCall::Publish, SUM, DONE].into_iter().zip(expected) {
                let mut gate = at(step);
                if call == GateCall::Publish {
                    gate.put("in/k.sum", true);
                }
                assert_eq!(gate.ask(call).ok(), expected, "{call:?} in {step:?}");
            }
        }
    }

    #[test]
    fn plg_04_a_name_that_is_not_declared_is_refused_in_every_step() {
        for step in [GateStep::Ready, GateStep::Sent, GateStep::Published, GateStep::Lost] {
            for name in ["in/k.csv", "in/.a.part", "in/other", "../in/k.sum", "/in/k.sum", "in//k.sum", "in/k.sum/", ""]
            {
                assert!(matches!(at(step).ask(GateCall::Put(name)), Err(RemoteError::Forbidden { .. })), "{name}");
            }
            for name in ["", ".", "..", "/", "out", "in/k.csv"] {
                assert!(at(step).ask(GateCall::MakeDirectory(name)).is_err(), "{name}");
            }
        }
    }

    #[test]
    fn one_call_at_a_time_and_none_after_the_end() {
        let mut gate = gate(PublishForm::Link);
        assert_eq!(gate.ask(GateCall::Send), Ok(Grant::Go));
        assert!(gate.ask(GateCall::MakeDirectory("in")).is_err() && gate.ask(GateCall::Publish).is_err());
        gate.sent(true, true);
        assert_eq!(gate.ask(GateCall::Put("in/k.sum")), Ok(Grant::CommitFenceFirst));
        gate.fenced();
        gate.put("in/k.sum", true);
        assert!(gate.ask(GateCall::Put("in/k.sum")).is_err(), "a name is asked for once");
        assert_eq!(gate.ask(GateCall::Publish), Ok(Grant::Go), "the fence is committed once");
        gate.published(Some(&Answer::Acknowledged));
        gate.close();
        assert!(gate.ask(GateCall::Put("in/k.done")).is_err());
    }

    #[test]
    fn del_10_data_is_published_only_after_the_auxiliary_files_that_precede_it() {
        for call in [GateCall::Publish, GateCall::PublishOver] {
            let form = if call == GateCall::Publish { PublishForm::Link } else { PublishForm::PosixRename };
            let mut gate = Gate { step: GateStep::Sent, ..gate(form) };
            let refused = gate.ask(call);
            assert!(matches!(&refused, Err(RemoteError::Forbidden { why }) if why.contains("in/k.sum")), "{refused:?}");
            // The put was tried, but left no file.
            assert_eq!(gate.ask(GateCall::Put("in/k.sum")), Ok(Grant::CommitFenceFirst));
            gate.fenced();
            gate.put("in/k.sum", false);
            assert!(gate.ask(call).is_err() && gate.step() == GateStep::Sent);
            gate.put("in/k.sum", true);
            assert_eq!(gate.ask(call), Ok(Grant::Go));
        }
    }

    #[test]
    fn a_fence_that_refuses_ends_all_writing() {
        let mut gate = at(GateStep::Sent);
        gate.put("in/k.sum", true);
        assert_eq!(gate.ask(GateCall::Publish), Ok(Grant::CommitFenceFirst));
        gate.lost();
        assert!(
            gate.ask(GateCall::Publish).is_err()
                && gate.ask(GateCall::Put("in/k.sum")).is_err()
                && gate.ask(GateCall::Send).is_err()
        );
    }

    #[test]
    fn replacing_needs_agreement_baseline_and_an_overwriting_form() {
        for (form, agreed, showed, allowed) in [
            (PublishForm::PosixRename, true, true, true),
            (PublishForm::RenameOver, true, true, true),
            (PublishForm::PosixRename, false, true, false),
            (PublishForm::PosixRename, true, false, false),
            (PublishForm::Link, true, true, false),
        ] {
            let mut gate = gate(form);
            gate.step = GateStep::Sent;
            gate.put("in/k.sum", true);
            gate.permit.overwrite_agreed = agreed;
            gate.permit.baseline_showed_file = showed;
            assert_eq!(gate.clone().ask(GateCall::PublishOver).is_ok(), allowed, "{form:?} {agreed} {showed}");
            assert_eq!(gate.ask(GateCall::Publish).is_ok(), !form.overwrites());
        }
    }

    #[test]
    fn del_09_the_temporary_stays_while_its_publish_may_take_effect() {
        let removable = [
            GateStep::Sent,
            GateStep::NotSent,
            GateStep::Published,
            GateStep::Refused,
            GateStep::Withheld,
            GateStep::Lost,
        ];
        for step in removable {
            assert_eq!(at(step).may_remove_temporary(), Ok("in/.a.part"), "{step:?}");
        }
        for step in [GateStep::Ready, GateStep::NotMade, GateStep::Sending, GateStep::Publishing, GateStep::Unanswered]
        {
            assert!(at(step).may_remove_temporary().is_err(), "{step:?}");
        }
    }
}
