//! From a request to its answer.

use std::collections::HashMap;
use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::State;
use axum::http::{HeaderMap, Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};

use super::faults::Fault;
use super::path::Target;
use super::store::Refusal;
use super::{Inner, identity, lock, watch};

/// Everything comes here.
pub(super) async fn answer(
    State(inner): State<Arc<Inner>>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let bearer = headers
        .get(header::AUTHORIZATION)
        .and_then(|value| value.to_str().ok());
    let token = bearer.and_then(|value| value.strip_prefix("Bearer "));
    let Some(user) = token.and_then(identity::of) else {
        return refuse((401, "Unauthorized", "who are you?".to_owned()));
    };
    let Some(target) = Target::of(&uri) else {
        return refuse((404, "NotFound", format!("nothing is at {uri}")));
    };
    let query = query(&uri);
    let is_watch = query
        .get("watch")
        .is_some_and(|value| value == "true" || value == "1");
    let asked = target.asked(&method, is_watch);
    let question = format!("{} {}", asked.verb, asked.resource);
    lock(&inner.asked).insert(asked);
    // Who leads is another test's matter, and writes are the test's own.
    let may_fail = method == Method::GET && target.name.is_empty();
    if may_fail {
        tokio::time::sleep(inner.plan.delay(&question)).await;
    }
    if inner.plan.is_down() || may_fail && inner.plan.strikes(Fault::Outage, &question).is_some() {
        return refuse((503, "ServiceUnavailable", "not now".to_owned()));
    }
    if is_watch {
        return watch::answer(inner, target, &query);
    }
    if let Some(page) = fixed_page(&inner, &target, &query) {
        return page.into_response();
    }
    let body = identity::signed(&target, &user, body);
    match done(&inner, &method, &target, &question, &query, &body) {
        Ok(object) => answered(StatusCode::OK, &object),
        Err(refusal) => refuse(refusal),
    }
}

/// A page of a list that the test has set for all namespaces.
fn fixed_page(inner: &Inner, target: &Target, query: &HashMap<String, String>) -> Option<String> {
    let lists = lock(&inner.lists);
    let is_whole = target.namespace.is_empty() && target.name.is_empty();
    let all = lists.get(&target.resource).filter(|_| is_whole)?;
    let number = |name: &str| query.get(name)?.parse::<usize>().ok();
    let first = number("continue").unwrap_or(0);
    let end = all.len().min(first + number("limit").unwrap_or(all.len()));
    let mut metadata = json!({"resourceVersion": lock(&inner.store).version().to_string()});
    if end < all.len() {
        metadata["continue"] = json!(end.to_string());
    }
    let items = all.get(first..end)?.join(",");
    Some(format!(r#"{{"metadata":{metadata},"items":[{items}]}}"#))
}

fn done(
    inner: &Inner,
    method: &Method,
    target: &Target,
    question: &str,
    query: &HashMap<String, String>,
    body: &Bytes,
) -> Result<Value, Refusal> {
    let body =
        || serde_json::from_slice(body).map_err(|error| (400, "BadRequest", error.to_string()));
    let mut store = lock(&inner.store);
    let object = match method.as_str() {
        "GET" if target.name.is_empty() => {
            let after = query
                .get("continue")
                .and_then(|token| token.split_once('/'));
            let after = after.map(|(version, last)| (version.parse().unwrap_or_default(), last));
            let stale = inner.plan.strikes(Fault::StaleList, question).is_some();
            return store.list(target, after, stale);
        }
        "GET" => store.get(target),
        "POST" => store.create(target, body()?),
        "PUT" => store.update(target, body()?),
        "PATCH" => store.patch(target, &body()?),
        // Without a body everything is as usual.
        "DELETE" => store.delete(target, &body().unwrap_or_default()),
        other => Err((405, "MethodNotAllowed", other.to_owned())),
    }?;
    inner.changed.send_replace(store.version());
    Ok(Value::clone(&object))
}

/// As Kubernetes says no.
pub(super) fn status((code, reason, message): &Refusal) -> Value {
    json!({
        "kind": "Status",
        "apiVersion": "v1",
        "status": "Failure",
        "code": code,
        "reason": reason,
        "message": message,
    })
}

fn refuse(refusal: Refusal) -> Response {
    let code = StatusCode::from_u16(refusal.0).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    answered(code, &status(&refusal))
}

fn answered(code: StatusCode, object: &Value) -> Response {
    let kind = [(header::CONTENT_TYPE, "application/json")];
    (code, kind, object.to_string()).into_response()
}

fn query(uri: &Uri) -> HashMap<String, String> {
    let pairs = uri.query().unwrap_or_default().split('&');
    let plain = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let pairs = pairs.filter_map(|pair| pair.split_once('='));
    pairs
        .map(|(name, value)| (plain(name), plain(value)))
        .collect()
}
