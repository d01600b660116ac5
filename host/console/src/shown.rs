//! The last step of every page and response: passes all its text through `waybill_rules::shown`, which makes untrusted
//! text safe to display.

use maud::html;
use waybill_rules::shown::{MOST_CHARACTERS, shown, visible, without_marks};

/// Filters the text between the tags. Attributes and text areas stay exact, because forms send them back, and a browser
/// shows each of them in a box of its own.
///
/// The templates escape every `<` and `>` that is not part of a tag, so these two characters find the tags reliably.
pub(crate) fn page(markup: &str) -> String {
    let mut page = String::with_capacity(markup.len());
    let mut is_editable = false;
    for piece in markup.split_inclusive('>') {
        let (text, tag) = piece.split_at(piece.find('<').unwrap_or(piece.len()));
        if is_editable {
            page.push_str(text);
        } else if text.len() <= MOST_CHARACTERS {
            page.push_str(&visible(text));
        } else {
            // The text is unescaped first, so that shortening cannot cut through an HTML entity.
            let plain = text.replace("&lt;", "<").replace("&gt;", ">").replace("&quot;", "\"").replace("&amp;", "&");
            page.push_str(&html! { (shown(&plain)) }.into_string());
        }
        page.push_str(tag);
        is_editable = tag.starts_with("<textarea");
    }
    without_marks(&page)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_filtered_but_form_values_stay_exact() {
        let text = "a\u{202e}<b>";
        let treated = page(&html! { p title=(text) { (text) } textarea { (text) } }.into_string());
        assert_eq!(
            treated,
            "<p title=\"a\u{202e}&lt;b&gt;\">a[U+202E]&lt;b&gt;</p><textarea>a\u{202e}&lt;b&gt;</textarea>"
        );
        let long = page(&html! { p { ("<&lt;".repeat(1000)) } }.into_string());
        assert!(long.contains("3000 characters") && long.matches('<').count() == 2, "{long}");
    }
}
