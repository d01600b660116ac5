//! `entropy`: randomness for builders.

use rand::TryRng as _;

use super::State;
use crate::sandbox::bindings::entropy::Host;
use crate::sandbox::call_error::{HostTrap, LimitKind};

/// The most bytes in one call. The plugin interface documents this limit.
const MOST_BYTES: u32 = 65_536;

impl Host for State {
    async fn random(&mut self, bytes: u32) -> wasmtime::Result<Vec<u8>> {
        self.usage.host_call("entropy.random");
        if bytes > MOST_BYTES {
            let detail = format!("{bytes} random bytes were requested in one call, and the limit is {MOST_BYTES}");
            return Err(HostTrap::Limit { limit: LimitKind::HostCall, detail }.into());
        }
        let mut random = vec![0; usize::try_from(bytes)?];
        rand::rngs::SysRng
            .try_fill_bytes(&mut random)
            .map_err(|error| HostTrap::Host(format!("the system's source of randomness failed: {error}")))?;
        Ok(random)
    }
}
