//! The forms with which a person adds an answer.

use maud::html;
use serde_json::json;
use uuid::Uuid;
use waybill_api::requests::added_answers::{HandInAnswer, RecordAnswer};

use crate::widgets::form::{Form, optional};

pub(super) fn hand_in(destination: Uuid, stands_for: Option<Uuid>) -> Form {
    let title = if stands_for.is_some() { "Hand in a mended copy" } else { "Hand in an answer" };
    Form::new::<HandInAnswer>(title, json!({ "destination": destination, "answer": stands_for }))
        .means("A host reads it like one that it has fetched. It can settle an unknown outcome, and is shown as your word. This is final.")
        .with(html! { label { "File" input type="file" required; } })
        .reason()
}

pub(super) fn record_for_job(job: Uuid) -> Form {
    with_statement(Form::new::<RecordAnswer>("Record an answer", json!({ "job": job })))
}

pub(super) fn record_in_place_of(answer: Uuid) -> Form {
    let hint = "Its delivery key or id. This answer then needs no person any more, so first record what it says of other jobs, on their pages.";
    with_statement(
        Form::new::<RecordAnswer>("Record what it says", json!({ "answer": answer })).required("job", "Job", hint),
    )
}

fn with_statement(form: Form) -> Form {
    form.means("It counts as the partner's answer, and is shown as your word. It can settle an unknown outcome, and sends nothing again. This is final.")
        .with(html! {
            label { "The partner has" select name="result" {
                option value="" { "refused the rows below, and said nothing of the rest" }
                option value="partly_accepted" { "refused the rows below, and accepted the rest" }
                option value="accepted" { "accepted the whole file" }
                option value="refused" { "refused the whole file" }
                option value="received" { "received the file, and not decided yet" }
            } }
            label { "Refused rows" textarea name="key_file" rows="3" spellcheck="false" {} small { "One key a line, with commas between its columns." } }
        })
        .with(optional("their_reason", "text", "Why they refused", "Only people who may see content can read it."))
        .required("reason", "How you know", "It is recorded with your name.")
}
