//! Handles the JSON API by translating each HTTP request into a gRPC call.

use crate::{Backend, Call, Messages, SignIn, is_read_only, json, methods, path, refusal};
use axum::body::{Body, Bytes, to_bytes};
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::uri::PathAndQuery;
use axum::http::{Method, header};
use axum::response::{IntoResponse, Response};
use berth_proto::v1::ClusterStatusResponse;
use futures::StreamExt;
use prost::Message;
use prost_reflect::{DynamicMessage, MessageDescriptor, MethodDescriptor};
use std::convert::Infallible;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tonic::Status;

const JSON: &str = "application/json";
/// The maximum size of a request body.
const BODY_BYTES_MAX: usize = 128 * 1024;
/// The longest time to wait for a request body to arrive.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// How far in the future a time in a request may be. This allows for differences between the
/// client's clock and the server's.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(60);
/// The maximum number of streamed messages that are converted to JSON in one batch.
const STREAM_BATCH_MAX: usize = 64;

pub(crate) async fn serve(State(sign_in): State<SignIn>, request: Request) -> Response {
    let answer = answer(&sign_in, request).await;
    answer.unwrap_or_else(|status| {
        (
            refusal::code(&status),
            response_with_type(JSON, refusal::body(&status)),
        )
            .into_response()
    })
}

fn response_with_type(kind: &'static str, body: impl Into<Body>) -> Response {
    ([(header::CONTENT_TYPE, kind)], body.into()).into_response()
}

async fn answer(sign_in: &SignIn, request: Request) -> Result<Response, Status> {
    let (head, body) = request.into_parts();
    // Reject cross-site requests, because a browser presents the user's client certificate no
    // matter which site triggers the request.
    if head
        .headers
        .get("sec-fetch-site")
        .is_some_and(|site| site != "same-origin" && site != "none")
    {
        return Err(Status::permission_denied(
            "cross-site requests to this API are not allowed; open the console directly",
        ));
    }
    let session = sign_in(&head)?;
    let asked = head.uri.path().trim_start_matches("/api");
    if asked == "/session" {
        let rights = serde_json::json!({
            "name": session.name, "may_read": session.may_read, "may_change": session.may_change,
        });
        return Ok(response_with_type(JSON, rights.to_string()));
    }
    let method = methods()
        .find(|method| asked.ends_with(method.name()) && path(method) == asked)
        .ok_or_else(|| {
            Status::not_found(format!(
                "there is no API method {asked}; /openapi.json lists the API's methods"
            ))
        })?;
    let mut message = message(&method, &head, body).await?;
    check_timestamps(&message)?;
    let cluster = check_cursor(&*session.backend, &method, &mut message).await?;
    let messages = session.backend.call(call(&method, message)?).await?;
    if method.is_server_streaming() {
        return Ok(response_with_type(
            "application/x-ndjson",
            lines(method.output(), messages),
        ));
    }
    let encoded = single_message(messages).await?;
    Ok(response_with_type(
        JSON,
        run_blocking(move || json::to_json_line(method.output(), &encoded, &cluster)).await??,
    ))
}

async fn message(
    method: &MethodDescriptor,
    head: &Parts,
    body: Body,
) -> Result<DynamicMessage, Status> {
    if head.method != Method::POST && is_read_only(method) {
        return json::from_query(&method.input(), head.uri.query().unwrap_or_default());
    }
    // Require the JSON content type. An HTML form on another site cannot send it, which prevents
    // cross-site request forgery.
    let kind = head
        .headers
        .get(header::CONTENT_TYPE)
        .and_then(|kind| kind.to_str().ok()?.split(';').next());
    if head.method != Method::POST
        || head.uri.query().is_some()
        || !kind.is_some_and(|kind| kind.trim().eq_ignore_ascii_case(JSON))
    {
        return Err(Status::invalid_argument(
            "this method requires a POST with Content-Type: application/json, with all fields in the body and no query string",
        ));
    }
    match tokio::time::timeout(BODY_TIMEOUT, to_bytes(body, BODY_BYTES_MAX)).await {
        Ok(Ok(body)) => json::from_body(&method.input(), body.into()),
        _ => Err(Status::invalid_argument(
            "cannot read the request body; it must be at most 128 KiB and arrive within 10 s",
        )),
    }
}

fn number(message: &DynamicMessage, name: &str) -> u64 {
    message
        .get_field_by_name(name)
        .and_then(|value| value.as_u64())
        .unwrap_or(0)
}

/// Rejects a request that asks about a time in the future, or whose time looks like seconds instead
/// of milliseconds.
///
/// The gRPC method `WhoHas` does not reject a future time. For compatibility, it must keep
/// returning the present state in that case. So the JSON API makes the check here.
fn check_timestamps(message: &DynamicMessage) -> Result<(), Status> {
    if (1_000_000_000..10_000_000_000).contains(&number(message, "at_wall_ms")) {
        return Err(Status::invalid_argument(
            "at_wall_ms looks like seconds; give milliseconds since 1970",
        ));
    }
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    let is_ahead =
        |name: &&str| Duration::from_millis(number(message, name)) > now + CLOCK_SKEW_MAX;
    match ["at_wall_ms", "from_wall_ms"].into_iter().find(is_ahead) {
        Some(name) => Err(Status::invalid_argument(format!(
            "{name} is in the future; choose an earlier time"
        ))),
        None => Ok(()),
    }
}

/// Checks that the request's page token or revision comes from this cluster. Page tokens in the
/// JSON API end with "@" and the cluster's ID. This function removes that suffix before the request
/// is forwarded.
///
/// Returns the cluster's ID if the method is paged or streaming, and otherwise an empty string.
async fn check_cursor(
    backend: &dyn Backend,
    method: &MethodDescriptor,
    message: &mut DynamicMessage,
) -> Result<String, Status> {
    if method.input().get_field_by_name("page_token").is_none() && !method.is_server_streaming() {
        return Ok(String::new());
    }
    let ClusterStatusResponse {
        cluster_id,
        revision,
        ..
    } = status(backend).await?;
    if method.is_server_streaming() && number(message, "after_revision") > revision {
        let why = format!(
            "after_revision is newer than this server's revision, {revision}; try again, unless the value comes from another cluster"
        );
        return Err(Status::invalid_argument(why));
    }
    if let Some(token) = json::text(message, "page_token") {
        let foreign = || {
            Status::invalid_argument(format!(
                "page_token is not from this cluster ({cluster_id}); request the first page again, without a page_token"
            ))
        };
        *token = token
            .strip_suffix(&format!("@{cluster_id}"))
            .ok_or_else(foreign)?
            .to_owned();
    }
    Ok(cluster_id)
}

async fn status(backend: &dyn Backend) -> Result<ClusterStatusResponse, Status> {
    let path = PathAndQuery::from_static("/berth.v1.Admin/ClusterStatus");
    let messages = backend
        .call(Call {
            path,
            message: Bytes::new(),
            repeatable: true,
            streams: false,
        })
        .await?;
    Message::decode(single_message(messages).await?)
        .map_err(|error| Status::from_error(error.into()))
}

/// Builds the gRPC call for `message`. If the request changes something and has no request ID, this
/// function generates one. The ID makes it safe to retry the call after a new leader is elected.
fn call(method: &MethodDescriptor, mut message: DynamicMessage) -> Result<Call, Status> {
    let change = message
        .get_field_by_name_mut("change")
        .and_then(|change| change.as_message_mut());
    let id = change.and_then(|change| change.get_field_by_name_mut("request_id")?.as_string_mut());
    let repeatable = id.is_some() || is_read_only(method);
    if let Some(id) = id.filter(|id| id.is_empty()) {
        *id = berth_client::request_id();
    }
    Ok(Call {
        path: PathAndQuery::try_from(path(method))
            .map_err(|error| Status::from_error(error.into()))?,
        message: message.encode_to_vec().into(),
        repeatable,
        streams: method.is_server_streaming(),
    })
}

async fn single_message(mut messages: Messages) -> Result<Bytes, Status> {
    messages.next().await.unwrap_or_else(|| {
        Err(Status::unavailable(
            "the server ended the call without a response; try again",
        ))
    })
}

/// Converts a stream of messages to a response body with one line of JSON per message. Lines are
/// produced only as fast as the client reads them. An error becomes the last line.
fn lines(kind: MessageDescriptor, messages: Messages) -> Body {
    let line = move |message: Result<Bytes, Status>| {
        let line = message.and_then(|encoded| json::to_json_line(kind.clone(), &encoded, ""));
        line.unwrap_or_else(|status| refusal::body(&status))
    };
    let chunks = messages.ready_chunks(STREAM_BATCH_MAX).then(move |chunk| {
        let line = line.clone();
        run_blocking(move || chunk.into_iter().flat_map(line).collect())
    });
    Body::from_stream(
        chunks.map(|chunk| {
            Ok::<_, Infallible>(chunk.unwrap_or_else(|status| refusal::body(&status)))
        }),
    )
}

/// Runs `work` on a blocking thread. In berthd, the calling thread also serves the pods' requests,
/// and must not be held up.
async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Status> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|_| Status::unavailable("this server is stopping; use another server"))
}
