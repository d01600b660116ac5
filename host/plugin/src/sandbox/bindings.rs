//! Generated from `wit/`: the host's side of both worlds, in the newest version of the contract. What an earlier one has of its
//! own is generated in its adapter, in [`super::versions`]. Imports are linked by [`super::worlds::link`], under the names of each
//! version.

/// The world of builders.
pub(crate) mod builder {
    wasmtime::component::bindgen!({
        path: "../../wit/0.3.0",
        world: "builder",
        imports: { default: async | trappable },
        exports: { default: async },
        with: {
            "waybill:partner/source.rows": crate::sandbox::resources::OpenRows,
            "waybill:partner/output.file": crate::sandbox::resources::OutputFile,
        },
    });
}

/// The world of destinations. Types and the log are the builder world's, so that they are converted once.
#[expect(clippy::too_many_arguments, reason = "the contract's `deliver`, in generated code")]
pub(crate) mod destination {
    wasmtime::component::bindgen!({
        path: "../../wit/0.3.0",
        world: "destination",
        imports: { default: async | trappable },
        exports: { default: async },
        with: {
            "waybill:partner/types": super::builder::waybill::partner::types,
            "waybill:partner/settings": super::builder::waybill::partner::settings,
            "waybill:partner/log": super::builder::waybill::partner::log,
            "waybill:partner/remote.reader": waybill_remote::Reader,
            "waybill:partner/remote.writer": waybill_remote::Writer,
        },
    });
}

pub(crate) use builder::waybill::partner::{entropy, input, log, output, settings, source, types};
pub(crate) use destination::waybill::partner::{evidence, remote};
