//! Waybill builds files from database rows, delivers them to partners, and records each outcome.
//!
//! This crate is the `waybill` program. As a library it offers [`rehearsal`], with which the author of a plugin tests a
//! bundle from Rust. Other programs use the HTTP API. `docs/reference/stability.md` says what stays compatible.

#[doc(hidden)]
pub mod cli;
mod logging;

/// Tests a bundle with simulated servers, as `waybill plugin test` does.
///
/// In an author's own tests:
///
/// ```no_run
/// use waybill::rehearsal::{Options, rehearse};
///
/// # async fn example() -> Result<(), waybill::rehearsal::RehearsalError> {
/// // In a `#[tokio::test]`:
/// let report = rehearse("partners/northwind", &Options::default()).await?;
/// assert!(report.passed, "{:#?}", report.wrong());
/// # Ok(())
/// # }
/// ```
pub mod rehearsal {
    pub use waybill_rehearsal::{
        Against, CallReport, CaseFault, CaseReport, Check, Fault, FaultReport, Judged, JunitError, LaterReport, Oddity,
        OnProgress, Options, Plan, Progress, Recording, RehearsalError, Report, Request, SessionReport, Trouble, Wrong,
        record_session, rehearse, untested_junit,
    };
}
