//! Tells whether two deliveries would get the same file name, before any plugin has named them.

use time::OffsetDateTime;
use waybill_rules::zone::Zone;

/// Fills in the date and the time in the built-in plugin's setting `name`. Other placeholders stay as they are.
pub fn dated_name(setting: &str, at: OffsetDateTime, zone: &Zone) -> String {
    let setting = setting.replace("{date}", "{date:%Y%m%d}").replace("{time}", "{date:%H%M%S}");
    let mut pieces = setting.split("{date:");
    let start = pieces.next().unwrap_or_default().to_owned();
    pieces.fold(start, |name, piece| {
        let (format, rest) = piece.split_once('}').unwrap_or((piece, ""));
        name + &jiff::fmt::strtime::format(format, &zone.at(at)).unwrap_or_else(|_| format.to_owned()) + rest
    })
}
