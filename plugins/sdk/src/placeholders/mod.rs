//! The placeholders for a job's times and parameters: `{date+1wd:%d%m%y}`, `{period_start}`, `{scope.country}`.
//!
//! Plugins fill them in names and headers, and the host fills them in the names of members. So that both agree, the
//! host compiles this folder too (`waybill_rules::placeholders`). It may therefore use nothing but the standard library.

mod calendar;
mod placeholder;
mod time;

pub use self::calendar::Calendar;
pub use self::placeholder::{Placeholder, PlaceholderValues};
pub use self::time::{add_days, format_time};
