//! A destination for an API that takes a file in one request, which is `[api.commit]` of the manifest.
//!
//! | setting | meaning | default |
//! | --- | --- | --- |
//! | `name` | the file's name, with the placeholders of the `sftp` plugin; a route has it as `{name}` | required |
//! | `body` | `raw`: the body is the file; `multipart`: it is a form, as `curl -F` sends it | `raw` |
//! | `content_type` | the file's media type | `application/octet-stream` |
//! | `file_field` | the form's field for the file | `file` |
//! | `form_fields` | the form's other fields, as `NAME=VALUE` between line ends or semicolons; a value may have the placeholders of `name` | none |

use waybill_guest::{
    ApiRequest, BodyPiece, Declaration, Destination, Failure, FileFacts, Job, Listing, Reader, Receipt, Template,
    Writer, base_name,
};

struct Https;

impl Destination for Https {
    fn settings() -> Option<Vec<Declaration>> {
        let mut all = Vec::from(["content_type", "file_field", "form_fields"].map(Declaration::text));
        all.extend([Declaration::text("name").required(), Declaration::choice("body", &["raw", "multipart"])]);
        Some(all)
    }

    fn check(job: &Job) -> Result<(), Failure> {
        request(job, &FileFacts { name: Self::final_name(job)?, bytes: 0, sha256: Vec::new() }).map(drop)
    }

    fn final_name(job: &Job) -> Result<String, Failure> {
        filled(job, "name", job.required("name")?)
    }

    fn deliver(
        job: &Job,
        expected: &FileFacts,
        _before: &Listing,
        _auxiliary: &[String],
        _look: &Reader,
        send: &Writer,
    ) -> Result<Receipt, Failure> {
        send.commit(&request(job, expected)?)?.require_accepted()?;
        Ok(Receipt::default())
    }
}

waybill_guest::export_destination!(Https);

fn request(job: &Job, file: &FileFacts) -> Result<ApiRequest, Failure> {
    let content_type = job.setting_or("content_type", "application/octet-stream");
    if !content_type.contains('/') || !content_type.is_ascii() || content_type.contains(char::is_control) {
        return Err(invalid("content_type", "must be a media type, such as text/csv"));
    }
    if !job.one_of("body", &[("raw", false), ("multipart", true)])? {
        return match ["file_field", "form_fields"].into_iter().find(|name| job.setting(name).is_some()) {
            Some(name) => Err(invalid(name, "is for a form; remove it, or set body = \"multipart\"")),
            None => Ok(ApiRequest::default().body(content_type, vec![BodyPiece::File])),
        };
    }
    // The plugin cannot search the file for its boundary, but no file contains its own digest.
    let boundary = file.sha256.iter().take(24).fold("waybill-".to_owned(), |text, byte| format!("{text}{byte:02x}"));
    let part = |name: &str| format!("--{boundary}\r\nContent-Disposition: form-data; name=\"{}\"", quotable(name));
    let mut before = String::new();
    for field in job.setting_or("form_fields", "").split(['\n', ';']).filter(|field| !field.trim().is_empty()) {
        let (name, value) =
            field.split_once('=').ok_or_else(|| invalid("form_fields", "must have NAME=VALUE for each field"))?;
        before += &format!("{}\r\n\r\n{}\r\n", part(name.trim()), filled(job, "form_fields", value.trim())?);
    }
    let (field, file_name) = (job.setting_or("file_field", "file"), quotable(base_name(&file.name)));
    before += &format!("{}; filename=\"{file_name}\"\r\nContent-Type: {content_type}\r\n\r\n", part(field));
    let after = format!("\r\n--{boundary}--\r\n");
    let pieces = vec![BodyPiece::Literal(before.into()), BodyPiece::File, BodyPiece::Literal(after.into())];
    Ok(ApiRequest::default().body(&format!("multipart/form-data; boundary={boundary}"), pieces))
}

fn filled(job: &Job, setting: &str, text: &str) -> Result<String, Failure> {
    let template = Template::parse_for(job, setting, text, &["key", "tenant"])?;
    Ok(template.fill(|placeholder| if placeholder == "key" { &job.delivery_key } else { &job.tenant }))
}

/// Escapes a name for a form as browsers do.
fn quotable(name: &str) -> String {
    name.replace('"', "%22").replace('\r', "%0D").replace('\n', "%0A")
}

fn invalid(setting: &str, what: &str) -> Failure {
    Failure::Invalid(format!("the setting {setting:?} {what}"))
}
