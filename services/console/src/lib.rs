//! Serves the web console, and the administration API as JSON over HTTP. Both `berthd` and
//! `berthctl console` use this crate.
//!
//! It knows nothing of the ledger or of roles. It only translates between JSON and gRPC, and the
//! program that embeds it authorizes the callers.

mod api;
mod backend;
mod files;
mod json;
#[cfg(test)]
mod openapi;
mod refusal;
mod schema;

pub use backend::{Backend, Call, Messages};
pub use schema::{is_read_only, methods, path};

use axum::Router;
use axum::http::request::Parts;
use axum::http::{HeaderValue, header};
use axum::response::Response;
use axum::routing::get;
use std::sync::Arc;

/// The Content Security Policy of all responses. It makes the browser load resources only from this
/// server, and refuse to turn strings into markup.
const POLICY: &str = "default-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'";

/// An authenticated user of the console, with that user's permissions.
pub struct Session {
    /// The user's name as the history records it, such as "admin/eve". It is "local" if the user
    /// has no certificate.
    pub name: String,
    /// True if the user may view the console's pages. This only controls the UI. The backend
    /// enforces the permission.
    pub may_read: bool,
    /// True if the pages should offer controls that make changes. This only controls the UI. The
    /// backend enforces the permission.
    pub may_change: bool,
    /// The backend that executes API calls with this user's permissions.
    pub backend: Arc<dyn Backend>,
}

/// A function that authenticates an HTTP request. It returns the user's session, or an error that
/// explains why access is denied.
pub type SignIn = Arc<dyn Fn(&Parts) -> Result<Session, tonic::Status> + Send + Sync>;

/// Builds the HTTP router, which serves the console's pages at `/` and the JSON API under `/api/`.
pub fn router(sign_in: SignIn) -> Router {
    Router::new()
        .route("/api/{*method}", get(api::serve).post(api::serve))
        .with_state(sign_in)
        .fallback(get(files::serve))
        .layer(axum::middleware::map_response(add_security_headers))
}

async fn add_security_headers(mut response: Response) -> Response {
    for (name, value) in [
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::CACHE_CONTROL, "no-store"),
    ] {
        response
            .headers_mut()
            .insert(name, HeaderValue::from_static(value));
    }
    response
}
