//! Reads whom Belay tells about failovers and problems.

use super::findings::{Findings, quoted};
use super::values::Values;
use super::xml::Xml;
use crate::model::Notifications;

/// `notifications`. Wrong values are only warnings, because the cluster runs without messages, too.
pub(super) fn read(element: Option<Xml<'_>>, findings: &mut Findings<'_>) -> Notifications {
    let Some(element) = element else { return Notifications::default() };
    let mut values = Values::of(element, findings);
    let mut notifications = Notifications::default();
    if let Some(mail) = values.text("mail") {
        if mail.value.contains(['<', '>', '"', ';', '(', ')', ':']) {
            values
                .warning(mail.at, format!("{} is no list of mail addresses: no mail is sent", quoted(mail.value)))
                .help("write plain addresses with blanks between them: admin@example.com oncall@example.com");
        } else {
            let addresses = mail.value.split(|c: char| c == ',' || c.is_whitespace() || c.is_control());
            notifications.mail = addresses.filter(|address| !address.is_empty()).map(str::to_owned).collect();
        }
    }
    if let Some(webhook) = values.text("webhook") {
        let url = webhook.value.trim();
        notifications.webhook = is_url(url).then(|| url.to_owned());
        if notifications.webhook.is_none() {
            // The message must not contain the value, which may be a URL with a typing error.
            values
                .warning(webhook.at, "webhook is no URL: no message is sent there")
                .help("write a URL that begins with https:// or http://, without blanks and quotes");
        }
    }
    notifications
}

/// Whether curl's configuration can have this URL between quotes.
fn is_url(text: &str) -> bool {
    let rest = text.strip_prefix("https://").or_else(|| text.strip_prefix("http://"));
    rest.is_some_and(|rest| !rest.is_empty()) && text.chars().all(|c| c.is_ascii_graphic() && !"\"'\\".contains(c))
}
