//! Has every request of the built-in `https` plugin signed with AWS Signature Version 4.

use std::collections::BTreeMap;

use waybill_guest::signing::{Digest, Encoding, Headers, Request, Sealed, Settings};
use waybill_guest::{Declaration, Failure, Signer};

const ALGORITHM: &str = "AWS4-HMAC-SHA256";

struct Aws;

impl Signer for Aws {
    fn settings() -> Option<Vec<Declaration>> {
        Some(["access_key_id", "region", "service"].map(|name| Declaration::text(name).required()).into())
    }

    fn sign(settings: &Settings, request: &Request) -> Result<Headers, Failure> {
        let (day, time) = (request.format_time("%Y%m%d")?, request.format_time("%Y%m%dT%H%M%SZ")?);
        let service = settings.required("service")?;
        let steps = [&day, settings.required("region")?, service, "aws4_request"].map(str::to_owned);
        let scope = steps.join("/");
        let body = sha256(&Sealed::body());

        let mut headers = BTreeMap::from([
            ("host", Sealed::text(&request.host)),
            ("x-amz-content-sha256", Sealed::join(&[&body])),
            ("x-amz-date", Sealed::text(&time)),
        ]);
        for header in &request.headers {
            let words: Vec<_> = header.value.split_whitespace().collect();
            headers.insert(&header.name, Sealed::text(&words.join(" ")));
        }
        let names = headers.keys().copied().collect::<Vec<_>>().join(";");

        // Every service but S3 encodes the path a second time.
        let path = if service == "s3" { request.path.clone() } else { request.path.replace('%', "%25") };
        let mut canonical = Sealed::text(&format!("{}\n{path}\n{}", request.method, sorted_query(request)));
        for (name, value) in &headers {
            canonical = Sealed::join(&[&canonical, &Sealed::text(&format!("\n{name}:")), value]);
        }
        let canonical = Sealed::join(&[&canonical, &Sealed::text(&format!("\n\n{names}\n")), &body]);

        // The host derives the day's key in these steps, and keeps it to itself.
        let signature = sha256(&canonical).prefixed(&format!("{ALGORITHM}\n{time}\n{scope}\n")).sign("aws", &steps);
        let id = settings.required("access_key_id")?;
        let preamble = format!("{ALGORITHM} Credential={id}/{scope}, SignedHeaders={names}, Signature=");
        Ok(vec![
            ("Authorization".into(), signature.encode(Encoding::Hex).prefixed(&preamble)),
            ("X-Amz-Content-Sha256".into(), body),
            ("X-Amz-Date".into(), Sealed::text(&time)),
        ])
    }
}

waybill_guest::export_signer!(Aws);

fn sha256(value: &Sealed) -> Sealed {
    value.hash(Digest::Sha256).encode(Encoding::Hex)
}

fn sorted_query(request: &Request) -> String {
    let parameters = request.query.iter().flat_map(|query| query.split('&'));
    let mut pairs: Vec<_> = parameters.map(|pair| pair.split_once('=').unwrap_or((pair, ""))).collect();
    pairs.sort_unstable();
    pairs.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join("&")
}
