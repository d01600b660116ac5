//! Signs each request with the key `main`, derived in two steps. The setting `label` is part of what is signed.
//!
//! A commit goes wrong in the way that its delivery key names, so that one destination serves for all of them.

use waybill_guest::Failure;
use waybill_guest::signing::{Digest, Encoding, Headers, Request, Sealed, Settings};

pub fn sign(settings: &Settings, request: &Request) -> Result<Headers, Failure> {
    let steps = ["first".to_owned(), "second".to_owned()];
    let stamp = format!("{} {} {} {}", settings.required("label")?, request.route, request.unix_seconds, request.nonce);
    let digest = Sealed::body().hash(Digest::Sha256).encode(Encoding::Hex);
    let message = digest.prefixed(&format!("{stamp}\n{} {}\n", request.method, request.url()));
    let signed = |key| message.sign(key, &steps).encode(Encoding::Hex);
    let (name, value) = match request.header("idempotency-key").unwrap_or_default() {
        // With one step less, the signature of the last step would be the derived key.
        "derived-key" => ("X-Signature", Sealed::text("second").sign("main", &["first".into()]).encode(Encoding::Hex)),
        "other-key" => ("X-Signature", signed("other")),
        "unlisted" => ("X-Method-Override", signed("main")),
        "credentials" => ("Authorization", signed("main")),
        "many" => ("X-Signature", (0..9).fold(Sealed::text(""), |value, _| value.sign("main", &steps))),
        "dump" => return Err(Failure::Other(format!("{:?} {:?} {settings:?}", signed("main"), request.headers))),
        _ => ("X-Signature", signed("main")),
    };
    Ok(vec![("X-Stamp".to_owned(), Sealed::text(&stamp)), (name.to_owned(), value)])
}
