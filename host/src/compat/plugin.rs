//! What version 0.2.0 exported as `waybill::plugin`.

pub use waybill_bundle::{
    BundleError, BundleFault, BundleIdentity as Holder, DocumentError, Limits, Manifest, NamePatterns, Part,
    check_conflicts as beside, repinned, with_fix,
};
pub use waybill_plugin::{
    Address, BuiltFile as Built, Bundle, BundleDigests as Contents, CallError, CallMeasurement as Measured,
    Destination, ExaminedBundle as Examined, ExaminedComponent, FailureKind, InterfaceVersion as ContractVersion,
    LimitKind, Meter, OpenQuery, PluginError, PluginReport as Reported, PluginRequest as Asked, PluginSettings,
    Plugins, RedactionSet as Handed, Registry, ReportedAcknowledgment, Scanner, ServedDestination as Served,
    check_component, examine, examine_all,
};
