//! Uploads a file to a tus server. The host cuts the chunks, and fills their offsets and the upload's id.

use data_encoding::BASE64;
use waybill_guest::{
    ApiRequest, BodyPiece, Declaration, Destination, Failure, FileFacts, Job, Listing, Reader, Receipt, Writer,
};

struct Tus;

impl Destination for Tus {
    fn settings() -> Option<Vec<Declaration>> {
        Some(vec![])
    }

    fn final_name(job: &Job) -> Result<String, Failure> {
        Ok(format!("{}.csv", job.delivery_key))
    }

    fn deliver(
        _job: &Job,
        expected: &FileFacts,
        _before: &Listing,
        _auxiliary: &[String],
        _look: &Reader,
        send: &Writer,
    ) -> Result<Receipt, Failure> {
        let metadata = format!("filename {}", BASE64.encode(expected.name.as_bytes()));
        send.stage("create", &ApiRequest::default().argument("metadata", &metadata))?.require_accepted()?;

        let next_chunk = ApiRequest::default().body("application/offset+octet-stream", vec![BodyPiece::File]);
        for _ in 0..send.chunks_to_stage()? {
            send.stage("chunk", &next_chunk)?.require_accepted()?;
        }
        // The last chunk completes the upload. If its reply is lost, the host asks the status route.
        send.commit(&next_chunk)?.require_accepted()?;
        Ok(Receipt::default())
    }
}

waybill_guest::export_destination!(Tus);
