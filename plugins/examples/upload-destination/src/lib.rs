//! An example of a destination for an API that creates an upload, takes its content, and commits it.
//!
//! `bundle/partner.toml` has the routes. The plugin composes the bodies, and carries the upload's id from the first reply
//! to the other requests. It sees neither the file nor a credential, and the host decides what the last reply proves.

use serde_json::{Value, json};
use waybill_guest::{
    ApiReply, ApiRequest, BodyPiece, Declaration, Destination, Failure, FileFacts, Job, Listing, Reader, Receipt,
    Setting, Writer,
};

struct Upload;

impl Destination for Upload {
    fn settings() -> Option<Vec<Declaration>> {
        Some(vec![Declaration::text("feed").required()])
    }

    fn final_name(job: &Job) -> Result<String, Failure> {
        Ok(format!("{}.csv", job.delivery_key))
    }

    fn deliver(
        job: &Job,
        expected: &FileFacts,
        _before: &Listing,
        _auxiliary: &[String],
        _look: &Reader,
        send: &Writer,
    ) -> Result<Receipt, Failure> {
        let announced = json!({ "feed": job.required("feed")?, "name": expected.name, "bytes": expected.bytes });
        let create =
            ApiRequest::default().body("application/json", vec![BodyPiece::Literal(announced.to_string().into())]);
        let id = upload_id(&send.stage("create", &create)?.require_accepted()?)?;

        let of_upload = ApiRequest::default().argument("id", &id);
        send.stage("upload", &of_upload.clone().body("text/csv", vec![BodyPiece::File]))?.require_accepted()?;

        // Only this request makes the partner act. If its reply is lost, the host asks the status route.
        send.commit(&of_upload)?.require_accepted()?;
        Ok(Receipt { extra: vec![Setting { name: "upload".to_owned(), value: id }], ..Receipt::default() })
    }
}

waybill_guest::export_destination!(Upload);

fn upload_id(created: &ApiReply) -> Result<String, Failure> {
    let document: Value = serde_json::from_slice(&created.body).map_err(|_| "the reply to `create` is not JSON")?;
    Ok(document.get("id").and_then(Value::as_str).ok_or("the reply to `create` has no id")?.to_owned())
}
