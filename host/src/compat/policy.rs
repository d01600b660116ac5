//! What version 0.2.0 exported as `waybill::policy`.

pub use waybill_rules::policy::{
    Clock, Decision, DestinationFacts, DestinationRules, Load, Pause, PolicyInput as Facts, Rate, Rejection,
    RulesError, State, TimeOfDay, Weekday, Window, evaluate, growing_delay, is_probe, with_jitter,
};
