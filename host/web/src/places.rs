//! Shares a limited number of concurrency slots ("places"), such as those for uploads, fairly among callers.
//!
//! A caller gets another slot only while it holds fewer than are free. So one caller can have half of all slots, a
//! second one half of the rest, and so on. Callers are told apart by name, because a person gets a new token with each
//! sign-in.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use crate::connections::{Busy, Connection};
use crate::problem::Problem;

/// How many slots each caller holds.
type Holders = Arc<Mutex<HashMap<String, usize>>>;

pub(crate) struct Places {
    /// What the slots are for, as a plural noun for messages.
    what: &'static str,
    /// The code of a refusal.
    code: &'static str,
    most: usize,
    holders: Holders,
}

/// One slot. Dropping it frees the slot.
pub(crate) struct Place {
    holders: Holders,
    name: String,
    _connection: Busy,
}

impl Places {
    pub fn new(what: &'static str, code: &'static str, most: usize) -> Self {
        Self { what, code, most, holders: Holders::default() }
    }

    pub fn take(&self, name: &str, connection: &Arc<Connection>) -> Result<Place, Problem> {
        let mut holders = self.holders.lock().unwrap_or_else(PoisonError::into_inner);
        let (own, all) = (holders.get(name).copied().unwrap_or_default(), holders.values().sum::<usize>());
        if own + all >= self.most {
            let Self { what, most, .. } = self;
            let text = format!(
                "this host allows {most} {what} at once, and reserves some for other callers; {name} has {own}. \
                 Try again when one has ended"
            );
            return Err(Problem::new(429, self.code, text));
        }
        holders.insert(name.to_owned(), own + 1);
        Ok(Place { holders: Arc::clone(&self.holders), name: name.to_owned(), _connection: connection.busy() })
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut holders = self.holders.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((name, own @ 2..)) = holders.remove_entry(&self.name) {
            holders.insert(name, own - 1);
        }
    }
}
