//! Converts a message into the JSON document for an incoming webhook of Slack or Teams.

use serde_json::{Value, json};

use super::message::Message;

const LINK_TEXT: &str = "Open in Waybill";

/// Slack's Block Kit. Rich text is never read as markup, so no text from outside can mention people or hide a link.
pub(super) fn slack(message: &Message) -> Value {
    // Slack reads these three characters as controls, even where markup is off.
    let escaped = |text: &str| text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    let run = |text: &str, bold: bool| json!({ "type": "text", "text": text, "style": { "bold": bold } });
    let mut sections = vec![json!({ "type": "rich_text_section", "elements": [run(&message.title, true)] })];
    for paragraph in &message.paragraphs {
        let link = paragraph
            .link
            .iter()
            .flat_map(|url| [run(" ", false), json!({ "type": "link", "url": url, "text": LINK_TEXT })]);
        let elements: Vec<_> = [run(&paragraph.text, false)].into_iter().chain(link).collect();
        sections.push(json!({ "type": "rich_text_section", "elements": elements }));
    }
    json!({
        "text": escaped(&message.title),
        "mrkdwn": false,
        "unfurl_links": false,
        "blocks": [{ "type": "rich_text", "elements": sections }],
    })
}

/// An Adaptive Card for a workflow of Teams. A `TextRun` is never read as Markdown, which a `TextBlock` would be.
pub(super) fn teams(message: &Message) -> Value {
    let title = json!({ "type": "TextRun", "text": message.title, "weight": "Bolder" });
    let mut body = vec![json!({ "type": "RichTextBlock", "inlines": [title] })];
    for paragraph in &message.paragraphs {
        let link = paragraph.link.iter().flat_map(|url| {
            let action = json!({ "type": "Action.OpenUrl", "url": url });
            [
                json!({ "type": "TextRun", "text": " " }),
                json!({ "type": "TextRun", "text": LINK_TEXT, "selectAction": action }),
            ]
        });
        let inlines: Vec<_> = [json!({ "type": "TextRun", "text": paragraph.text })].into_iter().chain(link).collect();
        body.push(json!({ "type": "RichTextBlock", "inlines": inlines }));
    }
    json!({
        "type": "message",
        "attachments": [{
            "contentType": "application/vnd.microsoft.card.adaptive",
            "content": { "type": "AdaptiveCard", "version": "1.2", "body": body },
        }],
    })
}
