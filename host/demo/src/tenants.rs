//! Whose data the demo delivers.

use uuid::{Uuid, uuid};

pub(super) const TENANTS: [Tenant; 2] = [
    Tenant { name: "alder", id: uuid!("5f0c1a9e-0a1d-4f7e-8a51-a1de00000001"), contacts: 26_000 },
    Tenant { name: "birch", id: uuid!("5f0c1a9e-0a1d-4f7e-8a51-b12c00000002"), contacts: 24_000 },
];

#[derive(Debug, Clone, Copy)]
pub(super) struct Tenant {
    pub name: &'static str,
    pub id: Uuid,
    pub contacts: u32,
}
