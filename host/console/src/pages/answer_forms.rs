//! The forms with which a person adds an answer.

use maud::html;
use serde_json::json;
use uuid::Uuid;
use waybill_api::requests::added_answers::{HandInAnswer, RecordAnswer};
use waybill_rules::ids::DestinationId;

use crate::widgets::form::{Form, optional};

pub(super) fn hand_in(DestinationId(destination): DestinationId, stands_for: Option<Uuid>) -> Form {
    let title = if stands_for.is_some() { "Upload a corrected copy" } else { "Upload an answer" };
    Form::new::<HandInAnswer>(title, json!({ "destination": destination, "answer": stands_for }))
        .means(
            "Waybill processes the file as an answer from the partner, and records that you uploaded it. It can \
             settle an unknown outcome. You cannot undo this.",
        )
        .with(html! { label { "File" input type="file" required; } })
        .reason()
}

pub(super) fn record_for_job(job: Uuid) -> Form {
    with_statement(Form::new::<RecordAnswer>("Record an answer", json!({ "job": job })))
}

pub(super) fn record_in_place_of(answer: Uuid) -> Form {
    let hint = "The job's delivery key or ID. This closes the answer, so if it also covers other jobs, record those \
         first on their own pages.";
    with_statement(
        Form::new::<RecordAnswer>("Record what it says", json!({ "answer": answer })).required("job", "Job", hint),
    )
}

fn with_statement(form: Form) -> Form {
    form.means("This counts as the partner's answer, and is recorded with your name. It can settle an unknown \
         outcome, but resends nothing. You cannot undo this.")
        .with(html! {
            label { "The partner has" select name="result" {
                option value="" { "refused the rows below, and said nothing of the rest" }
                option value="partly_accepted" { "refused the rows below, and accepted the rest" }
                option value="accepted" { "accepted the whole file" }
                option value="refused" { "refused the whole file" }
                option value="received" { "received the file, and not decided yet" }
            } }
            label { "Refused rows" textarea name="key_file" rows="3" spellcheck="false" {} small { "One key per line, with commas between its columns." } }
        })
        .with(optional("their_reason", "text", "Why they refused", "Visible only to people who can view file contents."))
        .required("reason", "How you know", "It is recorded with your name.")
}
