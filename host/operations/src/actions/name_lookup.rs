//! Reads the names that suggested commands use in place of ids.

use uuid::Uuid;
use waybill_store::{Pool, StoreError};

use super::command_line::command_with;
use super::message::{Message, Segment};
use super::names::Names;
use crate::tenants;

impl Names {
    pub async fn read(pool: &Pool, tenant: Uuid, destination: Option<Uuid>) -> Result<Self, StoreError> {
        let found = waybill_store::destinations_among(pool, Some(&[tenant]), Some(destination.as_slice())).await?;
        let tenant = tenants::name_in_commands(pool, tenant).await?;
        Ok(Self::new(tenant.as_deref(), found.first().map(|one| (one.id, one.name.as_str()))))
    }
}

impl Message {
    /// Gives its commands the names of their tenants and destinations.
    pub async fn add_names(&mut self, pool: &Pool) -> Result<(), StoreError> {
        for segment in &mut self.0 {
            if let Segment::Action(action) = segment
                && let Some((tenant, destination)) = action.place()
            {
                let command = command_with(action, &Names::read(pool, tenant, destination).await?);
                *segment = Segment::NamedAction(action.clone(), command);
            }
        }
        Ok(())
    }
}
