//! Gets the credentials of a Kubernetes service account's RAM role (RRSA), by exchanging its OIDC
//! token through `AssumeRoleWithOIDC` (STS 2015-04-01).

use super::super::transport::Outgoing;
use super::super::{Client, METHOD};
use super::role::{self, DURATION_S};
use super::{Key, Oidc, read_small_file};
use crate::alibaba::parameters::Parameters;
use crate::alibaba::product::Product;
use crate::error::{Cause, Error};

const ACTION: &str = "AssumeRoleWithOIDC";

/// Returns credentials for the role that are valid for one hour. The token file is read each time,
/// because the kubelet replaces it before the token expires.
pub(super) async fn assume_role(client: &Client, oidc: &Oidc) -> Result<Key, Error> {
    let path = &oidc.token_file;
    let token = read_small_file(path).map_err(|error| {
        let message = format!("ALIBABA_CLOUD_OIDC_TOKEN_FILE {path}: {error}");
        Error::of(ACTION, Cause::Credentials, message)
    })?;
    let mut form = Parameters::default();
    form.set("RoleArn", &oidc.role.arn);
    form.set("OIDCProviderArn", &oidc.provider);
    form.set("OIDCToken", token.trim());
    form.set("RoleSessionName", &oidc.role.session);
    form.set_if_some("Policy", oidc.role.policy.as_ref());
    form.set("DurationSeconds", DURATION_S);
    let endpoint = client.inner.endpoints.of(Product::Sts);
    let request = request(client, endpoint.host_header(), &form)?;
    let answer = client.exchange(endpoint, request).await;
    let answer = answer.map_err(|failure| failure.before_call(ACTION))?;
    role::key(ACTION, &answer)
}

/// Builds the `AssumeRoleWithOIDC` request. It is not signed, because the token authenticates it.
/// The token goes in the body, because URLs end up in logs.
fn request(client: &Client, host: String, form: &Parameters) -> Result<Outgoing, Error> {
    let mut query = Parameters::default();
    query.set("Action", ACTION);
    query.set("Version", Product::Sts.version());
    query.set("Format", "JSON");
    query.set("Timestamp", humantime::format_rfc3339_seconds(client.now()));
    hyper::Request::builder()
        .method(METHOD)
        .uri(format!("/?{}", query.query()))
        .header("host", host)
        .header("accept", "application/json")
        .header("content-type", "application/x-www-form-urlencoded")
        .body(form.query().into())
        .map_err(|error| Error::of(ACTION, Cause::Credentials, error.to_string()))
}
