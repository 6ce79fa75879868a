//! Decodes an HTTP response from the cloud into a reply or an error.
//!
//! The resources that a call names are parsed strictly, because skipping one could make it look
//! deleted, or make its address look free. Other items of a list may belong to other users, so a
//! flaw in one of them never fails the list. If the response to a modifying call cannot be parsed,
//! the call's outcome is reported as unknown.

mod eni;
mod inventory;
mod items;
mod read;
#[cfg(test)]
mod tests;

use crate::alibaba::codes;
use crate::alibaba::documents::{ErrorDocument, Taken};
use crate::call::Call;
use crate::error::{Cause, Error};
use crate::id::CallId;
use crate::reply::{Body, Reply};
use serde::de::DeserializeOwned;

/// The maximum number of bytes kept from the cloud's error message. The message is only shown to
/// users, and no decision depends on it.
const MESSAGE_LIMIT: usize = 512;

/// An HTTP response from the cloud.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The HTTP status code.
    pub status: u16,
    /// The complete response body.
    pub body: Vec<u8>,
}

/// A message that explains why a response cannot be parsed.
type Unreadable = String;

/// Decodes the response to a call.
///
/// # Errors
/// - If the cloud rejected the call, the cause that matches its error code.
/// - [`Cause::NotTheCloud`] if the body is not JSON, as with a captive portal or a proxy.
/// - [`Cause::Unknown`] if a successful response lacks a required field.
pub fn decode(call: &Call, answer: &Answer) -> Result<Reply, Error> {
    let name = call.action().name();
    let looks_like_json = answer.body.trim_ascii_start().starts_with(b"{");
    if !looks_like_json || !matches!(answer.status, 200..=299 | 400..) {
        return Err(Error::of(
            name,
            Cause::NotTheCloud,
            describe_non_api_response(answer),
        ));
    }
    if answer.status >= 400 {
        return Err(refusal(name, answer));
    }
    decode_success(call, &answer.body).map_err(|why| Error::of(name, Cause::Unknown, why))?
}

fn describe_non_api_response(answer: &Answer) -> String {
    format!(
        "the cloud endpoint returned HTTP status {} with a body of {} bytes that is not the API's JSON",
        answer.status,
        answer.body.len()
    )
}

/// Builds the error for an error response. If the body cannot be parsed, the cause is derived from
/// the HTTP status alone.
pub(crate) fn refusal(action: &'static str, answer: &Answer) -> Error {
    let document: ErrorDocument = serde_json::from_slice(&answer.body).unwrap_or_default();
    let code = document.code.unwrap_or_default();
    let message = match code.as_str() {
        // Replace the cloud's message for these codes, because it quotes the whole request,
        // including the security token.
        "SignatureDoesNotMatch" | "IncompleteSignature" => {
            "the signature does not match; check the access key's secret".to_owned()
        }
        _ => shortened(document.message.unwrap_or_default()),
    };
    Error {
        action,
        cause: codes::cause(answer.status, &code),
        message: match (message.is_empty(), code.is_empty()) {
            (true, true) => format!("HTTP status {}", answer.status),
            _ => message,
        },
        code,
        call: document.request_id.and_then(CallId::new),
    }
}

fn shortened(mut text: String) -> String {
    let end = (0..=MESSAGE_LIMIT.min(text.len()))
        .rev()
        .into_iter()
        .find(|at| text.is_char_boundary(*at));
    text.truncate(end.unwrap_or(0));
    text
}

/// Decodes the body of a successful response. The outer error means that the body cannot be parsed.
/// The inner error means that it was parsed, but shows that the call failed.
fn decode_success(call: &Call, body: &[u8]) -> Result<Result<Reply, Error>, Unreadable> {
    let (request_id, body) = match call {
        Call::AttachNetworkInterface(_)
        | Call::DetachNetworkInterface(_)
        | Call::DeleteNetworkInterface { .. }
        | Call::ModifyNetworkInterfaceAttribute { .. }
        | Call::TagResources { .. }
        | Call::UntagResources { .. }
        | Call::UnassignPrivateIpAddresses { .. }
        | Call::UnassignIpv6Addresses { .. } => {
            let taken: Taken = document(body)?;
            (taken.request_id, Body::Accepted)
        }
        Call::CreateNetworkInterface(_) => match eni::created(document(body)?)? {
            Some(created) => created,
            None => return Ok(Err(nothing_created(call.action().name()))),
        },
        Call::DescribeNetworkInterfaceAttribute { .. } => eni::single(document(body)?)?,
        Call::DescribeNetworkInterfaces(filter) => eni::page(document(body)?, filter)?,
        Call::AssignPrivateIpAddresses { .. } => eni::assigned4(document(body)?)?,
        Call::AssignIpv6Addresses { .. } => eni::assigned6(document(body)?)?,
        Call::DescribeInstanceTypes { .. } => inventory::instance_types(document(body)?)?,
        Call::DescribeInstances { instances } => inventory::instances(document(body)?, instances)?,
        Call::DescribeSecurityGroups { groups, .. } => {
            inventory::security_groups(document(body)?, groups)?
        }
        Call::DescribeAccountAttributes => inventory::eni_quota(document(body)?)?,
        Call::DescribeVSwitches(filter) => {
            inventory::vswitches(document(body)?, filter.vswitch.as_slice())?
        }
        Call::ListVSwitchCidrReservations { .. } => inventory::reservations(document(body)?)?,
    };
    let call = request_id.and_then(CallId::new);
    Ok(Ok(Reply { call, body }))
}

/// Returns the error for a create call that reported success, but returned no ENI. The API
/// reference says: "If NetworkInterfaceId is empty in the response, no ENI is created. Call the
/// operation again". Berth still treats the outcome as uncertain. That is safe, because a retry
/// with the same idempotency token is harmless.
fn nothing_created(action: &'static str) -> Error {
    Error::of(
        action,
        Cause::Internal,
        "the cloud API reported success, but its response contains no ENI",
    )
}

fn document<D: DeserializeOwned>(body: &[u8]) -> Result<D, Unreadable> {
    serde_json::from_slice(body).map_err(|error| {
        format!("cannot parse the cloud API's response to a successful call: {error}")
    })
}
