//! The HTTP response that downloads a kept file: how the server writes it, and how the client reads it.

use std::io;
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderName, header};
use axum::response::{IntoResponse, Response};
use data_encoding::BASE64;
use futures::{StreamExt as _, TryStreamExt as _};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use waybill_operations::jobs::kept::Download;
use waybill_rules::job::facts::Sha256;
use waybill_telemetry::log::error_chain;
use waybill_uploads::Content;

use crate::input::text;

/// The header of RFC 9530 that has the checksum.
const DIGEST: &str = "repr-digest";
const EXACT_NAME: &str = "filename*=UTF-8''";
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'.').remove(b'-').remove(b'_');
/// How long the client waits for the next bytes.
const SILENCE: Duration = Duration::from_mins(2);

/// Streams the file. The body ends early once `stopped` is ready, and holds the download slot `place` until it ends.
pub(crate) fn response(
    download: Download,
    stopped: impl Future<Output = ()> + Send + 'static,
    place: impl Send + 'static,
) -> Response {
    let Download { name, sha256, content } = download;
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
        (header::CONTENT_LENGTH, content.announced_bytes.unwrap_or_default().to_string()),
        (header::CONTENT_DISPOSITION, attachment(&name)),
        (HeaderName::from_static(DIGEST), format!("sha-256=:{}:", BASE64.encode(&sha256.0))),
    ];
    let stream = content.stream.take_until(stopped).inspect_err(move |error| {
        // The closure owns the slot, so the slot is held until the body ends.
        let _held = &place;
        tracing::warn!(error = error_chain(error), "a download was interrupted");
    });
    (headers, Body::from_stream(stream)).into_response()
}

/// Builds the `Content-Disposition` header. The name comes from a plugin or a person, so its folders are removed, along
/// with any character that could end the header or disguise the file's extension.
fn attachment(name: &str) -> String {
    let name = name.rsplit(['/', '\\']).next().unwrap_or_default().trim_start_matches(['.', '-']);
    let name = if name.is_empty() { "file" } else { name };
    let only = |is_safe: fn(&char) -> bool| -> String {
        name.chars().map(|one| if is_safe(&one) || "._-+".contains(one) { one } else { '_' }).collect()
    };
    let exact = only(|one| one.is_alphanumeric() || " (),=@#".contains(*one));
    format!(
        "attachment; filename=\"{}\"; {EXACT_NAME}{}",
        only(char::is_ascii_alphanumeric),
        utf8_percent_encode(&exact, ESCAPED)
    )
}

/// Reads a successful response. `None` if it lacks the headers of a download.
pub(crate) fn received(response: reqwest::Response) -> Option<Download> {
    let headers = response.headers();
    let digest = text(headers, DIGEST)?.strip_prefix("sha-256=:")?.strip_suffix(':')?;
    let sha256 = Sha256::try_from(BASE64.decode(digest.as_bytes()).ok()?.as_slice()).ok()?;
    let name = percent_decode_str(text(headers, "content-disposition")?.split_once(EXACT_NAME)?.1)
        .decode_utf8_lossy()
        .into_owned();
    let announced_bytes = response.content_length();
    let stream = futures::stream::try_unfold(response, |mut response| async move {
        let piece = tokio::time::timeout(SILENCE, response.chunk()).await?;
        Ok::<_, io::Error>(piece.map_err(|error| io::Error::other(error.without_url()))?.map(|piece| (piece, response)))
    });
    Some(Download { name, sha256, content: Content { announced_bytes, stream: stream.boxed() } })
}
