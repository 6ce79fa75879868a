//! A client for the ECS instance metadata service. It first obtains a token, and sends it with the
//! following requests.

use super::endpoints::Endpoint;
use super::transport::{ANSWER_LIMIT, Outgoing, Transport};
use crate::error::{Cause, Error};
use crate::id::RegionId;
use hyper::Request;
use rustls::RootCertStore;

const REGION_ACTION: &str = "reading the region from the instance metadata";
const REGION_PATH: &str = "/latest/meta-data/region-id";
const TOKEN_PATH: &str = "/latest/api/token";
const TOKEN: &str = "x-aliyun-ecs-metadata-token";
const TOKEN_TTL: &str = "x-aliyun-ecs-metadata-token-ttl-seconds";
/// The requested lifetime of a metadata token, in seconds. It can be short, because a token is used
/// immediately, for at most two requests.
const TOKEN_TTL_S: &str = "60";

pub(super) struct Metadata<'a> {
    pub transport: &'a Transport,
    pub endpoint: &'a Endpoint,
    /// The description of the operation, which starts every error message.
    pub action: &'static str,
    /// The advice that is appended to the error message if the service rejects a request.
    pub advice: &'static str,
}

/// Returns the region of the instance that this program runs on. `variable` reads an environment
/// variable.
///
/// # Errors
/// Returns [`Cause::NotSent`] if the metadata service is unreachable, and [`Cause::Invalid`] if the
/// environment forbids using it.
pub async fn instance_region(
    variable: &(dyn Fn(&str) -> Option<String> + Sync),
) -> Result<RegionId, Error> {
    let invalid = |why: String| Error::of(REGION_ACTION, Cause::Invalid, why);
    let set = |name: &str| variable(name).filter(|text| !text.is_empty());
    let is_on = |name: &str| set(name).is_some_and(|text| text.eq_ignore_ascii_case("true"));
    if is_on("ALIBABA_CLOUD_ECS_METADATA_DISABLED") {
        return Err(invalid(
            "ALIBABA_CLOUD_ECS_METADATA_DISABLED is set".to_owned(),
        ));
    }
    // Do not query the real metadata service when the cloud API is a simulator, because its answer
    // would be unrelated.
    let ecs = set("ECS_ENDPOINT").and_then(|text| Endpoint::parse(&text).ok());
    if ecs.is_some_and(|ecs| ecs.is_simulated()) && set("ECS_METADATA_ENDPOINT").is_none() {
        return Err(invalid(
            "ECS_ENDPOINT names a simulator, but ECS_METADATA_ENDPOINT is not set".to_owned(),
        ));
    }
    let endpoint = Endpoint::metadata(variable).map_err(|error| invalid(error.to_string()))?;
    let transport = Transport::new(RootCertStore::empty(), None).map_err(invalid)?;
    let metadata = Metadata {
        transport: &transport,
        endpoint: &endpoint,
        action: REGION_ACTION,
        advice: "check that this is an ECS instance with metadata access enabled",
    };
    let token = metadata
        .token(!is_on("ALIBABA_CLOUD_IMDSV1_DISABLED"))
        .await?;
    let text = metadata.get(REGION_PATH, &token).await?;
    // Accept only a valid DNS label, because the region becomes part of the API's host names.
    let is_label = |region: &RegionId| {
        region
            .as_str()
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    let region = RegionId::new(text.trim()).filter(is_label);
    region.ok_or_else(|| {
        Error::of(
            REGION_ACTION,
            Cause::NotTheCloud,
            format!("{endpoint} returned no region"),
        )
    })
}

// === impl Metadata ===

impl Metadata<'_> {
    /// Obtains a token for the metadata service. If that fails and `is_optional` is true, returns
    /// an empty token. Requests are then sent without a token (IMDSv1).
    pub async fn token(&self, is_optional: bool) -> Result<String, Error> {
        match self.text("PUT", TOKEN_PATH, TOKEN_TTL, TOKEN_TTL_S).await {
            Err(_) if is_optional => Ok(String::new()),
            token => token,
        }
    }

    pub async fn get(&self, path: &str, token: &str) -> Result<String, Error> {
        self.text("GET", path, TOKEN, token).await
    }

    /// Sends a request to the metadata service, and returns the response body. `header` is omitted
    /// if `value` is empty.
    async fn text(
        &self,
        method: &str,
        path: &str,
        header: &str,
        value: &str,
    ) -> Result<String, Error> {
        let wrong = |cause, message: String| Error::of(self.action, cause, message);
        let Self {
            endpoint, advice, ..
        } = self;
        let mut request = Request::builder()
            .method(method)
            .uri(path)
            .header("host", endpoint.host_header());
        if !value.is_empty() {
            request = request.header(header, value.trim());
        }
        let request: Outgoing = request
            .body(Default::default())
            .map_err(|error| wrong(Cause::Credentials, error.to_string()))?;
        let answer = self
            .transport
            .send(endpoint, request, ANSWER_LIMIT, &|| true)
            .await
            .map_err(|failure| failure.before_call(self.action))?;
        match answer.status {
            200 => Ok(String::from_utf8(answer.body).unwrap_or_default()),
            status => Err(wrong(
                Cause::Credentials,
                format!("{endpoint}{path} returned HTTP status {status}; {advice}"),
            )),
        }
    }
}
