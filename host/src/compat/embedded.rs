//! What version 0.2.0 exported as `waybill::embedded`.

pub mod openssh {
    pub use waybill_embedded::openssh::{OpenSsh, OpenSshError, Settings, end_left_behind};
}

pub mod postgres {
    pub use waybill_embedded::postgres::{
        Address, Durability, Postgres, PostgresError, SUPERUSER, Settings, running, stop_running,
    };
}
