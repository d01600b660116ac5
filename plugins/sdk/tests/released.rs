//! A plugin that was written against the latest release of this library still compiles. The compiler is the judge, and
//! `plugins/lint.sh` asks it.

#[allow(warnings, clippy::all, clippy::pedantic, clippy::restriction, reason = "generated code that is never run")]
mod version_0_7_0 {
    include!("../../../tests/released/callers/waybill_guest-0.7.0.rs");
}
