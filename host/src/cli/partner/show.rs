//! `waybill partner show`: one bundle in full.

use waybill_api::requests::partners;

use crate::cli::arguments::Tenant;
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Show {
    /// The bundle's directory, or its partner's name.
    partner: String,
}

impl Show {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let partner = backend.ask(&Tenant::NONE, None, partners::ShowPartner { partner: self.partner }).await?;
        output.answer(&partner, || partner.text.clone())?;
        Ok(if partner.refused { Ended::Refused } else { Ended::Done })
    }
}
