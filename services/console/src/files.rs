//! Serves the console's static files, which are embedded in the binary. Browsers run the sources in
//! `web/` directly, so there is no build step.

use axum::http::{StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};

macro_rules! embedded {
    ($($name:literal),* $(,)?) => { &[$(($name, include_str!(concat!("../web/", $name)))),*] };
}

const FILES: &[(&str, &str)] = embedded![
    "address.js",
    "addresses.js",
    "api.js",
    "app.js",
    "bgp.js",
    "callers.js",
    "colouring.js",
    "csv.js",
    "curl.js",
    "denials.js",
    "dom.js",
    "flows.js",
    "forecast.js",
    "graph.css",
    "graph.js",
    "hints.js",
    "history.js",
    "holdings.js",
    "icon.svg",
    "index.html",
    "inventory.js",
    "lanes.css",
    "lanes.js",
    "layout.js",
    "list.js",
    "lists.js",
    "live.js",
    "map.js",
    "openapi.json",
    "outside.js",
    "patch.js",
    "player.js",
    "projection.js",
    "query.js",
    "reference.js",
    "refusals.js",
    "settings.js",
    "style.css",
    "subject.js",
    "subnet.js",
    "subnets.js",
    "things.js"
];

pub(crate) async fn serve(uri: Uri) -> Response {
    let name = match uri.path().trim_start_matches('/') {
        "" => "index.html",
        name => name,
    };
    let kind = match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css",
        Some("js") => "text/javascript; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "application/json",
    };
    match FILES.iter().find(|(known, _)| *known == name) {
        Some((_, text)) => ([(header::CONTENT_TYPE, kind)], *text).into_response(),
        None => (
            StatusCode::NOT_FOUND,
            "there is no such page; the console is at /\n",
        )
            .into_response(),
    }
}
