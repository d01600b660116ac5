//! The console: pages for people, made from the answers of `waybill_api`.
//!
//! It asks the gateway in its visitor's name, so it can show and do only what the API would. Markup comes from templates
//! that escape all text. `assets/console.js` keeps pages fresh and sends their forms; it has no rules of its own.

mod actions;
mod layout;
mod pages;
mod shown;
mod visit;
mod widgets;

pub use actions::perform;
pub use layout::{asset, plain_page};
pub use pages::{PATHS, Reply, show};
pub use visit::{Preferences, Visit};
