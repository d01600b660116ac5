//! Detects that an API's response has another page, by the headers and fields that APIs commonly use for that.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::value::RawValue;

/// The usual names of a cursor or a link to the next page. Names are compared by their letters only, in lower case.
const POINTERS: &str = "next nextpage nextcursor nexttoken nextpagetoken nexturl nexturi nextlink nexthref nextpageurl nextpageuri \
                        nextoffset nextmarker odatanextlink nextrecordsurl continuationtoken nextcontinuationtoken \
                        sforcelocator xnextpage xnextcursor xmscontinuation";
const TRUE_IF_MORE: &str = "hasmore hasmorepages hasmoreresults hasnext hasnextpage more moreresult moreresults morerecords truncated istruncated";
const FALSE_IF_MORE: &str = "last islast lastpage islastpage";
const PAGE_COUNTS: &str = "totalpages pagecount lastpage xtotalpages";
const MOST_LEVELS: usize = 8;

#[derive(Clone, Copy)]
pub(crate) struct PagesSoFar {
    pub pages: u64,
    /// A total or an empty page has shown that all entries were read. Some APIs still return a cursor then, so only an
    /// explicit flag counts as a sign of more.
    pub has_all_entries: bool,
}

#[derive(Deserialize)]
struct Link {
    rel: Option<String>,
}

impl PagesSoFar {
    /// The place of a header, or of a field outside any list, that announces another page.
    pub fn sign_of_more(self, headers: &[(String, String)], body: &[u8]) -> Option<String> {
        let header = headers.iter().find(|(name, value)| self.announces_more(name, value));
        header
            .map(|(name, _)| format!("header:{name}"))
            .or_else(|| self.sign_in(&waybill_rules::text::from_utf8_or_marked(body), MOST_LEVELS))
    }

    /// The lists are not parsed, so a large page needs no more memory.
    fn sign_in(self, object: &str, levels: usize) -> Option<String> {
        members(object).into_iter().find_map(|(name, value)| {
            if self.announces_more(&name, value.get()) {
                return Some(name);
            }
            self.sign_in(value.get(), levels.checked_sub(1)?).map(|inner| format!("{name}/{inner}"))
        })
    }

    fn announces_more(self, name: &str, value: &str) -> bool {
        let letters = name.replace(|mark: char| !mark.is_ascii_alphabetic(), "").to_lowercase();
        let is_among = |names: &str| names.split(' ').any(|known| known == letters);
        let links_to_next = || {
            let links = serde_json::from_str::<Vec<Link>>(value).unwrap_or_default();
            next_link(value).is_some() || links.iter().any(|link| link.rel.as_deref() == Some("next"))
        };
        let points_on =
            (is_among(POINTERS) && is_set(value, MOST_LEVELS)) || (is_among("link links") && links_to_next());
        (points_on && !self.has_all_entries)
            || (is_among(TRUE_IF_MORE) && is_set(value, 0))
            || (is_among(FALSE_IF_MORE) && value == "false")
            || (is_among(PAGE_COUNTS) && value.trim_matches('"').parse().is_ok_and(|pages: u64| pages > self.pages))
    }
}

/// It is empty unless the text is a JSON object.
fn members(text: &str) -> BTreeMap<String, &RawValue> {
    serde_json::from_str(text).unwrap_or_default()
}

fn is_set(value: &str, levels: usize) -> bool {
    if value.starts_with('{') {
        return levels > 0 && members(value).values().any(|inner| is_set(inner.get(), levels - 1));
    }
    !["", "null", "false", "0", "-1", "[]"].contains(&value.trim_matches('"').trim())
}

/// The address of the relation `next` in a `Link` header (RFC 8288).
pub(crate) fn next_link(header: &str) -> Option<String> {
    let is_next = |parameter: &str| {
        parameter.split_once('=').is_some_and(|(name, value)| {
            name.trim().eq_ignore_ascii_case("rel")
                && value.split(['"', ' ', ',']).any(|word| word.eq_ignore_ascii_case("next"))
        })
    };
    let mut links = header.split('<').filter_map(|link| link.split_once('>'));
    links.find(|(_, parameters)| parameters.split(';').any(is_next)).map(|(address, _)| address.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_that_announces_another_is_not_the_last() {
        let first = PagesSoFar { pages: 1, has_all_entries: false };
        for (page, expected, despite_a_total) in [
            (r#"{"meta": {"nextCursor": "c2"}}"#, Some("meta/nextCursor"), false),
            (r#"{"paging": {"next": {"after": "c2"}}}"#, Some("paging/next"), false),
            (r#"{"links": [{"rel": "self"}, {"rel": "next"}]}"#, Some("links"), false),
            ("\u{feff}{\"has_more\": true}", Some("has_more"), true),
            (r#"{"last": false}"#, Some("last"), true),
            (r#"{"total_pages": 2}"#, Some("total_pages"), true),
            (r#"{"total_pages": 1, "paging": {"next": {"after": null}}}"#, None, false),
            (r#"{"has_more": false, "next": null, "next_steps": "none", "errors": [{"next": "x"}]}"#, None, false),
        ] {
            assert_eq!(first.sign_of_more(&[], page.as_bytes()).as_deref(), expected);
            let counted = PagesSoFar { has_all_entries: true, ..first };
            assert_eq!(counted.sign_of_more(&[], page.as_bytes()).is_some(), despite_a_total, "{page}");
        }
        for (name, value, expected) in
            [("Sforce-Locator", "MTA", true), ("Sforce-Locator", "null", false), ("Link", "</2>; rel=next", true)]
        {
            assert_eq!(first.sign_of_more(&[(name.into(), value.into())], b"id,error").is_some(), expected);
        }
    }
}
