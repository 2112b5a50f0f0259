//! Writes messages for an incoming webhook of Slack.

use serde_json::{Value, json};

use brama_core::webhook::Notice;

use super::{Content, Item, Source, circuit, kind, second, summary};

pub(super) fn message(source: &Source, content: &Content<'_>) -> String {
    let mut lines = Vec::new();
    if let Some(gap) = content.gap.filter(|gap| gap.missed > 0) {
        lines.push(format!(
            "Gap: {} changes from {} to {} were dropped. `brama incidents` lists the incidents.",
            gap.missed,
            second(gap.from),
            second(gap.to)
        ));
    }
    if let Some((notice, _)) = content.notice {
        let cause = match notice {
            Notice::Restore => "Restored: the cluster has returned to an earlier state.",
            Notice::Gap => "Ends of incidents may be missing.",
        };
        lines.push(format!(
            "{cause} The incidents that last follow; all others have ended."
        ));
    }
    let line = |item: &Item| match item.is_repeated {
        true => format!("Still open. {}", summary(&item.change)),
        false => summary(&item.change),
    };
    lines.extend(content.named.iter().map(line));
    if !content.counted.is_empty() {
        let count = |wanted| {
            content
                .counted
                .iter()
                .filter(|item| kind(&item.change) == wanted)
                .count()
        };
        let [started, ended, modes] = ["incident_started", "incident_ended", "mode_changed"].map(count);
        let incidents = content.counted.iter().filter_map(|item| item.change.incident());
        let ended = match incidents.filter(|incident| incident.ended_as.is_some()).count() {
            0 => format!("{ended} resolved"),
            other => format!("{} resolved, {other} ended without a recovery", ended - other),
        };
        lines.push(format!(
            "And {} more: {started} opened, {ended}, {modes} changed their mode.",
            content.counted.len()
        ));
    }
    let mut message = text(source, &lines);
    let links = links(source, content.named);
    if !links.is_empty() {
        message["attachments"] = links.into();
    }
    message.to_string()
}

/// One for each circuit. They are attachments, so that the text needs no markup.
fn links(source: &Source, items: &[Item]) -> Vec<Value> {
    let mut links = Vec::new();
    for item in items {
        let Some(link) = source.link(&item.change.name) else {
            break;
        };
        let title = escaped(&circuit(&item.change.name));
        let attachment = json!({"title": title, "title_link": link, "fallback": title});
        if !links.contains(&attachment) {
            links.push(attachment);
        }
    }
    links
}

pub(super) fn text(source: &Source, lines: &[String]) -> Value {
    let lines = lines
        .iter()
        .map(|line| escaped(&format!("[{}] {line}", source.cluster)));
    json!({
        "text": lines.collect::<Vec<_>>().join("\n"),
        "mrkdwn": false,
        "parse": "none",
        "link_names": false,
        "unfurl_links": false,
        "unfurl_media": false,
    })
}

/// Slack reads mentions and links only between angle brackets, unless a message asks for more.
fn escaped(text: &str) -> String {
    text.replace(char::is_control, " ")
        .replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
}
