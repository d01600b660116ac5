//! The bindings of all worlds, generated from the plugin interface in `wit/`.

pub(crate) mod builder {
    wasmtime::component::bindgen!({
        path: "../../wit/0.6.0",
        world: "builder",
        imports: { default: async | trappable },
        exports: { default: async },
        with: {
            "waybill:partner/source.rows": crate::sandbox::resources::OpenRows,
            "waybill:partner/output.file": crate::sandbox::resources::OutputFile,
        },
    });
}

/// This world shares the builder world's types, settings and log, so that they are converted only once.
#[expect(clippy::too_many_arguments, reason = "the plugin interface's `deliver`, in generated code")]
pub(crate) mod destination {
    wasmtime::component::bindgen!({
        path: "../../wit/0.6.0",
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

pub(crate) mod answers {
    wasmtime::component::bindgen!({
        path: "../../wit/0.6.0",
        world: "answers",
        imports: { default: async | trappable },
        exports: { default: async },
        with: {
            "waybill:partner/types": super::builder::waybill::partner::types,
            "waybill:partner/settings": super::builder::waybill::partner::settings,
            "waybill:partner/log": super::builder::waybill::partner::log,
            "waybill:partner/input": super::builder::waybill::partner::input,
        },
    });
}

pub(crate) use answers::waybill::partner::findings;
pub(crate) use builder::waybill::partner::{entropy, input, log, output, settings, source, types};
pub(crate) use destination::waybill::partner::{evidence, remote, signing};
