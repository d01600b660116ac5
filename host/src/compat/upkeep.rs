//! What version 0.2.0 exported as `waybill::upkeep`.

pub use waybill_upkeep::{
    Dispatcher, DispatcherError, DispatcherSettings, Drained, Inspector, Looked, Reconciler, ReconcilerSettings,
    Recovered, Recovery, RecoverySettings, Registered, Registrar, RegistrarError, Sweeper, keep,
    registration_problem as in_words, within,
};
