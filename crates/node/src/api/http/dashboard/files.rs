//! The files of the dashboard, which are compiled in from the crate's folder `dashboard`.
//!
//! Browsers run these files as they are; there is no build step. A page loads its files from a
//! folder whose name is a hash of all of them. So browsers keep the files for good, and a page
//! never gets files of two versions, also while the nodes behind a load balancer are upgraded.

use std::sync::LazyLock;

use xxhash_rust::xxh3::Xxh3;

/// The pages. The same file shows each of them.
pub(super) const PAGES: [&str; 6] = ["/", "/circuit", "/incidents", "/clients", "/service", "/cluster"];
const PAGE: &str = include_str!("../../../../dashboard/index.html");
/// The placeholder in [`PAGE`] for the name of the folder.
const HASH: &str = "HASH";

macro_rules! files {
    ($($name:literal)*) => {
        &[$(($name, include_str!(concat!("../../../../dashboard/", $name)))),*]
    };
}

/// The other files, with their contents.
const FILES: &[(&str, &str)] = files!(
    "api.js"
    "audit.js"
    "axes.js"
    "badge.js"
    "bulk-dialog.js"
    "bulk.js"
    "chart.js"
    "circuit-page.js"
    "circuit-row.js"
    "circuits-page.js"
    "class-rules.js"
    "clients-page.js"
    "cluster-page.js"
    "commands.js"
    "dialog.js"
    "dialogs.js"
    "division.js"
    "doubt.js"
    "event-stream.js"
    "events.js"
    "fleet.js"
    "focus.js"
    "format.js"
    "history.js"
    "icon.svg"
    "incidents-page.js"
    "live.js"
    "main.js"
    "model.js"
    "notices.js"
    "parameters.js"
    "past.js"
    "policy.js"
    "poll.js"
    "problems.js"
    "recent-events.js"
    "refusals.js"
    "rights.js"
    "scopes.js"
    "session.js"
    "sign-in.js"
    "sparkline.js"
    "stalls.js"
    "state.js"
    "style.css"
    "suspensions.js"
    "table.js"
    "traffic.js"
    "trouble.js"
    "types.js"
    "ui.js"
    "urls.js"
    "vendor/hooks.mjs"
    "vendor/htm.mjs"
    "vendor/preact.mjs"
    "worker.js"
);

static FOLDER: LazyLock<String> = LazyLock::new(|| {
    let mut hash = Xxh3::new();
    for (name, content) in FILES {
        hash.update(name.as_bytes());
        hash.update(content.as_bytes());
    }
    format!("{:016x}", hash.digest())
});

/// The HTML of each of the [`PAGES`].
pub(super) fn page() -> String {
    PAGE.replace(HASH, &FOLDER)
}

/// The content type and the content of `/ui/{folder}/{name}`. `None`: this version has no such
/// file.
pub(super) fn file(folder: &str, name: &str) -> Option<(&'static str, String)> {
    let found = FILES.iter().find(|(each, _)| *each == name);
    let (name, content) = found.filter(|_| folder == *FOLDER)?;
    // Browsers resolve names of packages only with a list in the page.
    let content = content.replace("from\"preact\"", "from\"./preact.mjs\"");
    Some((content_type(name), content))
}

fn content_type(name: &str) -> &'static str {
    match name.rsplit('.').next() {
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fs;
    use std::path::Path;

    use super::*;

    #[test]
    fn all_files_are_served() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("dashboard");
        let names = |folder: &Path, prefix: &str| {
            let files = fs::read_dir(folder).unwrap();
            let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
            names.map(|name| format!("{prefix}{name}")).collect::<Vec<_>>()
        };
        let files = [names(&folder, ""), names(&folder.join("vendor"), "vendor/")].concat();
        // Types and licenses are for developers.
        let is_served = |name: &&String| {
            !["index.html", "vendor"].contains(&name.as_str())
                && !name.ends_with(".d.mts")
                && !name.ends_with(".LICENSE")
                && !name.ends_with(".md")
        };
        let expected: BTreeSet<_> = files.iter().filter(is_served).map(String::as_str).collect();
        assert_eq!(
            FILES.iter().map(|(name, _)| *name).collect::<BTreeSet<_>>(),
            expected
        );
    }

    #[test]
    fn the_page_names_its_files() {
        assert_eq!(PAGE.matches("/ui/HASH/").count(), 3);
        assert_eq!(PAGE.matches(HASH).count(), 3);
        for link in PAGE.split("/ui/HASH/").skip(1) {
            let name = link.split('"').next().unwrap();
            assert!(FILES.iter().any(|(file, _)| *file == name), "{name}");
        }
    }
}
