//! The web console: server-rendered pages built from the responses of `waybill_api`.
//!
//! Every request goes through the API gateway as the signed-in user, so the console has exactly that user's
//! permissions. Templates escape all text. `assets/console.js` refreshes pages and submits forms, and contains no
//! business rules.

mod actions;
mod layout;
mod pages;
mod selected_rows;
mod shown;
mod visit;
mod widgets;

pub use actions::perform;
pub use layout::{asset, plain_page};
pub use pages::{PATHS, Reply, show};
pub use visit::{Preferences, Visit};
