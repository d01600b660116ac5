//! The requests of a delivery as the text of a golden file.
//!
//! Placeholders stand for the file and for what changes between runs.

use std::fmt::Write as _;

use waybill_remote::SIGNED_TEXTS_HEADER;
use waybill_rules::api::{OF_A_CHUNK, PartnerRoute, placeholders};
use waybill_rules::job::facts::Sha256;
use waybill_simulated::http::Request;

/// Carries the token of a made-up login.
pub(super) const TOKEN_HEADER: &str = "waybill-made-up-token";
/// The heading of the status request. No route can have this name.
pub(super) const STATUS: &str = "status, asked by the host";
/// The host sets these on every request.
const OMITTED_HEADERS: [&str; 5] = ["content-length", "host", "user-agent", SIGNED_TEXTS_HEADER, TOKEN_HEADER];
const VARIES: &str = "{varies}";

/// Each request comes with the name of its route.
pub(super) fn of(requests: &[(String, Request)], file: &[u8], sha256: Sha256, attempt: &str) -> String {
    let mut text = requests.iter().map(|(route, request)| one(route, request, file)).collect::<Vec<_>>().join("\n");
    let base64 = data_encoding::BASE64.encode(&sha256.0);
    let in_url = base64.replace('+', "%2B").replace('/', "%2F").replace('=', "%3D");
    for (value, placeholder) in [
        (sha256.to_string(), "{sha256}"),
        (base64, "{sha256_base64}"),
        (in_url, "{sha256_base64}"),
        (attempt.to_owned(), "{attempt}"),
    ] {
        text = text.replace(&value, placeholder);
    }
    // The size of a compressed or encrypted file is not the same in every run.
    let bytes = file.len().to_string();
    words(&text).map(|word| if word == bytes { "{bytes}" } else { word }).collect()
}

fn one(route: &str, request: &Request, file: &[u8]) -> String {
    let mut text = format!("### {route}\n{} {}\n", request.method, request.target);
    let mut headers: Vec<_> =
        request.headers.iter().filter(|(name, _)| !OMITTED_HEADERS.contains(&name.as_str())).collect();
    headers.sort();
    for (name, value) in headers {
        let _ = writeln!(text, "{name}: {value}");
    }
    let body = body_without(request, file, "{file}");
    if !body.is_empty() {
        text.push('\n');
        for chunk in body.utf8_chunks() {
            let _ = write!(text, "{}{}", chunk.valid().replace('\r', "\\r"), chunk.invalid().escape_ascii());
        }
        text.push('\n');
    }
    let signed =
        request.header(SIGNED_TEXTS_HEADER).and_then(|texts| data_encoding::BASE64.decode(texts.as_bytes()).ok());
    if let Some(texts) = signed.filter(|texts| !texts.is_empty()) {
        let _ = write!(text, "\n{}", String::from_utf8_lossy(&texts));
    }
    let boundary = request.header("content-type").and_then(|kind| kind.split_once("boundary="));
    match boundary.map(|(_, boundary)| boundary.trim_matches('"')).filter(|boundary| !boundary.is_empty()) {
        Some(boundary) => text.replace(boundary, "{boundary}"),
        None => text,
    }
}

fn body_without(request: &Request, content: &[u8], placeholder: &str) -> Vec<u8> {
    let body = &request.body;
    match body.windows(content.len().max(1)).position(|part| part == content) {
        Some(at) => [body.slice(..at), placeholder.to_owned().into(), body.slice(at + content.len()..)].concat(),
        None => body.to_vec(),
    }
}

/// Puts placeholders for a chunk, and for the values that change with the size or the content of the file.
pub(super) fn without_chunk(request: &Request, route: &PartnerRoute, chunk: &[u8], number: u32) -> Request {
    let varies = |template: &str| {
        placeholders(template).any(|name| OF_A_CHUNK.contains(&name) && !matches!(name, "chunk_number" | "chunk_id"))
    };
    let body = body_without(request, chunk, &format!("{{chunk-{number}}}")).into();
    let mut shown = Request { body, ..request.clone() };
    if varies(route.target()) {
        route.target().clone_into(&mut shown.target);
    }
    for (name, value) in &mut shown.headers {
        let own = route.headers.iter().find(|(own, template)| own.eq_ignore_ascii_case(name) && varies(template));
        if let Some((_, template)) = own {
            value.clone_from(template);
        }
    }
    shown
}

/// Puts each field of a form on a line of its own, without escapes.
pub(super) fn with_readable_form(request: &Request) -> Request {
    let fields = url::form_urlencoded::parse(&request.body).map(|(name, value)| format!("{name}={value}"));
    Request { body: fields.collect::<Vec<_>>().join("\n").into(), ..request.clone() }
}

/// What two runs have in common, so that a random id does not fail the comparison.
pub(super) fn common(first: &str, second: &str) -> String {
    let mut others = second.lines();
    let line = |line: &str| {
        let other = others.next().unwrap_or_default();
        if words(line).count() != words(other).count() {
            return format!("{VARIES}\n");
        }
        words(line)
            .zip(words(other))
            .map(|(one, other)| if one == other { one } else { VARIES })
            .chain(["\n"])
            .collect()
    };
    first.lines().map(line).collect()
}

/// Splits a text into its values and the separators between them.
fn words(text: &str) -> impl Iterator<Item = &str> {
    let is_sign = |one: char| one.is_whitespace() || "\"',:;=&?<>{}[]\\".contains(one);
    text.split_inclusive(is_sign)
        .flat_map(move |piece| <[&str; 2]>::from(piece.split_at(piece.trim_end_matches(is_sign).len())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_values_that_differ_between_two_runs_are_hidden() {
        let run = |id| format!("x-id: {id}\n\n{{\"id\":\"{id}\",\"state\":\"open\"}}\n");
        assert_eq!(common(&run("7f-a/b"), &run("7f-c+")), run(VARIES));
    }
}
