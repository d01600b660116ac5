//! A plugin that was written against a released version of this library still compiles. The compiler is the judge, and
//! `plugins/lint.sh` asks it.

#[allow(warnings, clippy::all, clippy::pedantic, clippy::restriction, reason = "generated code that is never run")]
mod version_0_2_0 {
    include!("../../../tests/released/callers/waybill_guest-0.2.0.rs");
}

#[allow(warnings, clippy::all, clippy::pedantic, clippy::restriction, reason = "generated code that is never run")]
mod version_0_3_0 {
    include!("../../../tests/released/callers/waybill_guest-0.3.0.rs");
}

#[allow(warnings, clippy::all, clippy::pedantic, clippy::restriction, reason = "generated code that is never run")]
mod version_0_4_0 {
    include!("../../../tests/released/callers/waybill_guest-0.4.0.rs");
}

#[allow(warnings, clippy::all, clippy::pedantic, clippy::restriction, reason = "generated code that is never run")]
mod version_0_5_0 {
    include!("../../../tests/released/callers/waybill_guest-0.5.0.rs");
}

#[allow(warnings, clippy::all, clippy::pedantic, clippy::restriction, reason = "generated code that is never run")]
mod version_0_6_0 {
    include!("../../../tests/released/callers/waybill_guest-0.6.0.rs");
}

#[allow(warnings, clippy::all, clippy::pedantic, clippy::restriction, reason = "generated code that is never run")]
mod version_0_7_0 {
    include!("../../../tests/released/callers/waybill_guest-0.7.0.rs");
}
