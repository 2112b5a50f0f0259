//! Names the replicas of services.

use brama_proto::v1;

use crate::unicode;

/// "web-7 (checkout)".
pub(crate) fn suspended(client: &v1::SuspectClient) -> String {
    replica(&v1::Client {
        service: client.service().to_owned(),
        host: client.host().to_owned(),
        ..Default::default()
    })
}

pub(crate) fn standing(client: &v1::Client) -> Option<&'static str> {
    let is_slow = client.last_slow_at.map(|at| at.seconds) > client.last_failure_at.map(|at| at.seconds);
    (client.suspect.then_some("suspended"))
        .or(client.gone.then_some("gone"))
        .or(is_slow.then_some("slow calls"))
}

pub(crate) fn pid_suffix(client: &v1::Client) -> String {
    client.pid.map_or_else(String::new, |pid| format!(" pid {pid}"))
}

pub(crate) fn replica(client: &v1::Client) -> String {
    let service = (!client.service.is_empty()).then(|| text(&client.service));
    let notes: Vec<_> = service
        .into_iter()
        .chain(standing(client).map(str::to_owned))
        .collect();
    let name = match notes.is_empty() {
        true => text(&client.host),
        false => format!("{} ({})", text(&client.host), notes.join(", ")),
    };
    name + &pid_suffix(client)
}

/// A text that a client states, or "-".
pub(crate) fn text(stated: &str) -> String {
    match stated {
        "" => "-".to_owned(),
        stated => unicode::escape_text(stated).into_owned(),
    }
}
