//! What version 0.2.0 exported as `waybill::plugin`.

pub use waybill_plugin::{
    Address, Built, Bundle, BundleError, BundleFault, CallError, Contents, ContractVersion, Destination, DocumentError,
    Examined, ExaminedComponent, FailureKind, Handed, Holder, LimitKind, Limits, Manifest, Measured, Meter,
    NamePatterns, OpenQuery, Part, PluginError, PluginRequest as Asked, PluginSettings, Plugins, Registry, Reported,
    ReportedAcknowledgment, Scanner, Served, check_component, check_conflicts as beside, examine, examine_all,
    repinned, with_fix,
};
