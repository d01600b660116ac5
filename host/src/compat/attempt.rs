//! What version 0.2.0 exported as `waybill::attempt`.

pub use waybill_attempt::{
    AttemptContext as Work, Authorization, Delivered, EarlierAttempt as Earlier, End, FinalNameLocation as Place,
    KnownServer as Known, LONGEST_SETTLE, NotRecorded, OtherAttempts as Others, Record, Release,
    SharedResources as Means, Stop, StopReason, Terminal, add_plugin_report as set_beside, facts, names_of,
    observe_attempt as look_back, remove_temporary, remove_unless_published, run,
};
