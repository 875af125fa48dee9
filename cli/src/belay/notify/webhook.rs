//! Builds the HTTP request for a webhook, in the format of a chat service or from the administrator's template.

use super::message::Notification;
use belay_config::model::{Notifications, WebhookFormat};
use serde_json::{Value, json};

/// The size limit of a text. Slack splits a longer one, and ntfy turns more than 4096 bytes into an attachment.
const CHAT_BYTES: usize = 4000;
/// Discord refuses a message of more than 2000 characters.
const DISCORD_BYTES: usize = 2000;

/// The URL and the headers, as lines of a curl configuration file.
pub(super) fn curl_options(url: &str, settings: &Notifications) -> String {
    let own = settings.headers.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    let others = own.filter(|(name, _)| !name.eq_ignore_ascii_case("Content-Type"));
    let headers = others.chain([("Content-Type", settings.content_type())]);
    let line = |(name, value): (&str, &str)| {
        format!("header = \"{name}: {}\"\n", value.replace('\\', "\\\\").replace('"', "\\\""))
    };
    format!("url = \"{url}\"\n{}", headers.map(line).collect::<String>())
}

pub(super) fn body(message: &Notification, settings: &Notifications) -> String {
    let fields = json!(message);
    if let Some(body) = settings.filled(|field| escaped(&plain(&fields[field]), settings)) {
        return body;
    }
    let whole = message.text.trim();
    let text = shortened(whole, CHAT_BYTES);
    let body = match settings.format {
        WebhookFormat::Json => fields,
        WebhookFormat::Slack => json!({ "text": entities(&text), "mrkdwn": false }),
        // Mattermost's web client would display the backslash before a `<`, so do not escape that character.
        WebhookFormat::Mattermost => json!({ "text": markdown(&text).replace("\\<", "<") }),
        WebhookFormat::Discord => {
            json!({ "content": shortened(&markdown(whole), DISCORD_BYTES), "allowed_mentions": { "parse": [] } })
        }
        WebhookFormat::Teams => adaptive_card(&text),
        WebhookFormat::Ntfy => return text,
    };
    body.to_string()
}

/// The Adaptive Card for Microsoft Teams. It has one `RichTextBlock` for each line, because a `TextBlock` would
/// interpret the text as Markdown, and join its lines.
fn adaptive_card(text: &str) -> Value {
    let block = |line| json!({ "type": "RichTextBlock", "inlines": [{ "type": "TextRun", "text": line }] });
    let card = json!({
        "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
        "type": "AdaptiveCard",
        "version": "1.2",
        "body": text.lines().filter(|line| !line.is_empty()).map(block).collect::<Value>(),
    });
    let attachment =
        json!({ "contentType": "application/vnd.microsoft.card.adaptive", "contentUrl": null, "content": card });
    json!({ "type": "message", "attachments": [attachment] })
}

/// Shortens a text by cutting out its middle, because a notification begins with what happened and ends with what to
/// do.
fn shortened(text: &str, bytes: usize) -> String {
    const GAP: &str = " …\n… ";
    if text.len() <= bytes {
        return text.to_owned();
    }
    let half = (bytes - GAP.len()) / 2;
    let head = (0..=half).rev().find_map(|end| text.get(..end));
    let tail = (text.len() - half..text.len()).find_map(|start| text.get(start..));
    [head.unwrap_or_default(), GAP, tail.unwrap_or_default()].concat()
}

/// Escapes Markdown, so that names and commands are displayed verbatim. Only list bullets keep their meaning.
fn markdown(text: &str) -> String {
    let escaped = "\\*_~`|<>[]#".chars().fold(text.to_owned(), |text, mark| text.replace(mark, &format!("\\{mark}")));
    escaped.replace("\n\\* ", "\n* ")
}

fn entities(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

fn plain(field: &Value) -> String {
    match field {
        Value::String(text) => text.trim().to_owned(),
        Value::Array(names) => names.iter().map(plain).collect::<Vec<_>>().join(", "),
        other => other.to_string(),
    }
}

/// Escapes a value for insertion into the template, according to the webhook's content type.
fn escaped(text: &str, settings: &Notifications) -> String {
    if settings.sends("json") {
        // Strip the surrounding quotes, because the template supplies them.
        let quoted = json!(text).to_string();
        quoted[1..quoted.len() - 1].to_owned()
    } else if settings.sends("urlencoded") {
        percent_encoding::utf8_percent_encode(text, percent_encoding::NON_ALPHANUMERIC).to_string()
    } else if settings.sends("xml") || settings.sends("html") {
        entities(text).replace('"', "&quot;").replace('\'', "&#39;")
    } else {
        text.to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(text: &str) -> Notification {
        let fields = json!({ "id": "7", "kind": "failed", "cluster": "alpha", "time": 5, "summary": "down", "text": text,
            "to_do": [], "hosts": ["a", "b"], "services": ["vm:c"] });
        serde_json::from_value(fields).unwrap()
    }

    fn chat(format: WebhookFormat, text: &str) -> Value {
        let body = body(&message(text), &Notifications { format, ..Notifications::default() });
        serde_json::from_str(&body).unwrap_or(Value::String(body))
    }

    #[test]
    fn each_chat_program_gets_its_format_and_no_markup() {
        let (text, marked) = ("_a_ & <b>\n\n* \"c\"", "\\_a\\_ & \\<b\\>\n\n* \"c\"");
        let slack = json!({ "text": "_a_ &amp; &lt;b&gt;\n\n* \"c\"", "mrkdwn": false });
        assert_eq!(chat(WebhookFormat::Slack, text), slack);
        assert_eq!(chat(WebhookFormat::Mattermost, text), json!({ "text": marked.replace("\\<", "<") }));
        assert_eq!(
            chat(WebhookFormat::Discord, text),
            json!({ "content": marked, "allowed_mentions": { "parse": [] } })
        );
        assert_eq!(chat(WebhookFormat::Ntfy, text), text);
        let teams = chat(WebhookFormat::Teams, text);
        assert_eq!(teams["attachments"][0]["content"]["body"][1]["inlines"][0]["text"], "* \"c\"");
    }

    #[test]
    fn a_long_message_keeps_both_ends_within_the_limit_of_the_program() {
        let text = format!("node1 failed{}ack-fence node1", "\nvm:ä_€ runs on node2".repeat(5000));
        let discord = chat(WebhookFormat::Discord, &text)["content"].clone();
        for (sent, limit) in [(discord, 2000), (chat(WebhookFormat::Ntfy, &text), 4096)] {
            let sent = sent.as_str().unwrap();
            assert!(sent.len() <= limit && sent.starts_with("node1 failed") && sent.ends_with("ack-fence node1"));
        }
        assert!(chat(WebhookFormat::Teams, &text).to_string().len() < 28_000);
    }

    #[test]
    fn a_template_gets_each_field_escaped_for_its_content_type() {
        let filled = |kind: &str, template: &str| {
            let (headers, template) = (vec![("content-type".to_owned(), kind.to_owned())], Some(template.to_owned()));
            body(&message("\"ä\\\n<&${id}"), &Notifications { headers, body: template, ..Notifications::default() })
        };
        assert_eq!(filled("application/json", "${text}"), r#"\"ä\\\n<&${id}"#);
        assert_eq!(filled("application/x-www-form-urlencoded", "a=${text}"), "a=%22%C3%A4%5C%0A%3C%26%24%7Bid%7D");
        assert_eq!(filled("text/xml", "${text}"), "&quot;ä\\\n&lt;&amp;${id}");
        let all = Notifications::FIELDS.map(|field| format!("${{{field}}}")).join("|");
        assert_eq!(filled("text/plain", &all), "7|failed|alpha|5|down|\"ä\\\n<&${id}|a, b|vm:c");
    }
}
