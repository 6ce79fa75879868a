//! Gets temporary credentials for a RAM role through `AssumeRole` (STS 2015-04-01).

use super::super::{Client, Signed};
use super::{Document, Key, Role};
use crate::alibaba::decode::{Answer, refusal};
use crate::alibaba::encode::Request;
use crate::alibaba::parameters::Parameters;
use crate::alibaba::product::Product;
use crate::error::{Cause, Error};

const ACTION: &str = "AssumeRole";
/// The requested lifetime of temporary credentials. One hour is the API's default, and the maximum
/// for many roles.
pub(super) const DURATION_S: u32 = 3_600;

#[derive(serde::Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Assumed {
    credentials: Document,
}

/// Assumes the role with the key `base`, and returns credentials that are valid for one hour.
pub(super) async fn assume_role(client: &Client, base: &Key, role: &Role) -> Result<Key, Error> {
    let mut parameters = Parameters::default();
    parameters.set("RoleArn", &role.arn);
    parameters.set("RoleSessionName", &role.session);
    parameters.set_if_some("Policy", role.policy.as_ref());
    parameters.set_if_some("ExternalId", role.external_id.as_ref());
    parameters.set("DurationSeconds", DURATION_S);
    let request = Request {
        product: Product::Sts,
        action: ACTION,
        parameters,
    };
    let answer = client
        .send(
            &Signed {
                request: &request,
                key: base,
            },
            &|| true,
        )
        .await
        .map_err(not_sent)?;
    key(ACTION, &answer)
}

pub(super) fn key(action: &'static str, answer: &Answer) -> Result<Key, Error> {
    if answer.status != 200 {
        // Convert the response into an error. An error page from a gateway has no error code, so
        // its HTTP status is used instead.
        return Err(not_sent(refusal(action, answer)));
    }
    let assumed: Assumed = serde_json::from_slice(&answer.body).map_err(|_| {
        let message = "the response contains no credentials";
        Error::of(action, Cause::NotSent, message)
    })?;
    assumed.credentials.key(action)
}

/// Converts a failure to assume a role into the error for the API call that needed the role. That
/// API call was never sent, so its outcome is never reported as unknown. If the cause of the
/// failure is unclassified, it is reported as a problem with the credentials.
fn not_sent(mut error: Error) -> Error {
    if !error.cause.is_certain() {
        error.cause = Cause::NotSent;
    }
    if error.cause == Cause::Other {
        error.cause = Cause::Credentials;
    }
    error
}
