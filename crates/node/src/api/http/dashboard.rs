//! The dashboard: the files in `assets/dashboard`, which are part of the program.
//!
//! Browsers run these files as they are; there is no build step. A page loads its files from a
//! folder whose name is a hash of all of them. So browsers keep the files for good, and a page
//! never gets files of two versions, also while the nodes behind a load balancer are upgraded.

use std::sync::{Arc, LazyLock};

use axum::Router;
use axum::extract::Path;
use axum::http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY};
use axum::http::{HeaderMap, HeaderName, StatusCode};
use axum::middleware::{from_fn_with_state, map_response};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use xxhash_rust::xxh3::Xxh3;

use super::guard::{Guard, check_host};
use super::session;
use crate::access::AccessControl;
use crate::errors::problem::Problem;

/// The pages. The same file shows each of them.
const PAGES: [&str; 6] = ["/", "/circuit", "/incidents", "/clients", "/service", "/cluster"];
const PAGE: &str = include_str!("../../../assets/dashboard/index.html");
/// The placeholder in [`PAGE`] for the name of the folder.
const HASH: &str = "HASH";

/// The page uses nothing from other servers, runs no scripts in its HTML, and cannot be shown
/// inside of another page.
const SECURITY_POLICY: &str =
    "default-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; object-src 'none'";

macro_rules! files {
    ($($name:literal)*) => {
        &[$(($name, include_str!(concat!("../../../assets/dashboard/", $name)))),*]
    };
}

/// The other files, with their contents.
const FILES: &[(&str, &str)] = files!(
    "api.js"
    "audit.js"
    "axes.js"
    "badge.js"
    "bulk-dialog.js"
    "chart.js"
    "circuit-page.js"
    "circuit-row.js"
    "circuits-page.js"
    "clients-page.js"
    "cluster-page.js"
    "commands.js"
    "dialog.js"
    "dialogs.js"
    "event-stream.js"
    "events.js"
    "fleet.js"
    "format.js"
    "history.js"
    "icon.svg"
    "incidents-page.js"
    "live.js"
    "main.js"
    "model.js"
    "past.js"
    "policy.js"
    "poll.js"
    "problems.js"
    "recent-events.js"
    "rights.js"
    "sign-in.js"
    "sparkline.js"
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

/// The name of the folder.
static FOLDER: LazyLock<String> = LazyLock::new(|| {
    let mut hash = Xxh3::new();
    for (name, content) in FILES {
        hash.update(name.as_bytes());
        hash.update(content.as_bytes());
    }
    format!("{:016x}", hash.digest())
});

/// `access`: `None` if nobody has to sign in.
pub(crate) fn router(guard: Guard, access: Option<Arc<AccessControl>>) -> Router {
    let page = async |request: HeaderMap| {
        let headers = [
            (CONTENT_TYPE, "text/html; charset=utf-8"),
            (CACHE_CONTROL, "no-store"),
        ];
        (
            headers,
            session::remove_token_cookie(&request),
            PAGE.replace(HASH, &FOLDER),
        )
    };
    let mut router = Router::new()
        .route("/ui/{folder}/{*name}", get(file))
        .merge(session::router(guard.clone(), access));
    for path in PAGES {
        router = router.route(path, get(page));
    }
    router
        .layer(map_response(secured))
        .layer(from_fn_with_state(guard, check_host))
}

async fn file(Path((folder, name)): Path<(String, String)>) -> Response {
    let found = FILES.iter().find(|(each, _)| *each == name);
    let Some((name, content)) = found.filter(|_| folder == *FOLDER) else {
        let text = "this node has another version of the dashboard: load the page again";
        return Problem::new(StatusCode::NOT_FOUND, text).into_response();
    };
    let headers = [
        (CONTENT_TYPE, content_type(name)),
        (CACHE_CONTROL, "public, max-age=31536000, immutable"),
    ];
    // Browsers resolve names of packages only with a list in the page.
    let content = content.replace("from\"preact\"", "from\"./preact.mjs\"");
    (headers, content).into_response()
}

fn content_type(name: &str) -> &'static str {
    match name.rsplit('.').next() {
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    }
}

async fn secured(response: Response) -> Response {
    let headers = [
        (CONTENT_SECURITY_POLICY, SECURITY_POLICY),
        (REFERRER_POLICY, "no-referrer"),
        (HeaderName::from_static("x-content-type-options"), "nosniff"),
    ];
    (headers, response).into_response()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fs;
    use std::path::Path;

    use super::*;

    #[test]
    fn all_files_are_served() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("assets/dashboard");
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
