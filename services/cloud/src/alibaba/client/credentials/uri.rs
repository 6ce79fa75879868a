//! Fetches temporary credentials from the service that `ALIBABA_CLOUD_CREDENTIALS_URI` names.

use super::super::{Client, Endpoint};
use super::{Document, Key};
use crate::error::{Cause, Error};
use hyper::Uri;
use std::fmt;

/// The description of this operation in error messages.
const ACTION: &str = "fetching credentials from ALIBABA_CLOUD_CREDENTIALS_URI";

/// The URL of a service that returns temporary credentials. Its path and query may contain a
/// secret, so error messages and the `Debug` output omit them.
#[derive(Clone, PartialEq, Eq)]
pub struct CredentialsUri {
    endpoint: Endpoint,
    path_and_query: String,
}

impl CredentialsUri {
    /// Parses an HTTP or HTTPS URL. Returns `None` for any other text.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let uri: Uri = text.trim().parse().ok()?;
        let origin = format!("{}://{}", uri.scheme_str()?, uri.authority()?);
        Some(Self {
            endpoint: Endpoint::parse(&origin).ok()?,
            path_and_query: uri.path_and_query()?.to_string(),
        })
    }

    pub(super) async fn key(&self, client: &Client) -> Result<Key, Error> {
        let endpoint = &self.endpoint;
        let request = hyper::Request::get(&self.path_and_query)
            .header("host", endpoint.host_header())
            .body(Default::default())
            .map_err(|error| Error::of(ACTION, Cause::Credentials, error.to_string()))?;
        let answer = client.exchange(endpoint, request).await;
        let answer = answer.map_err(|failure| failure.before_call(ACTION))?;
        match serde_json::from_slice::<Document>(&answer.body) {
            Ok(document) if answer.status == 200 => document.key(ACTION),
            _ => {
                let message = format!(
                    "{endpoint} returned HTTP status {} and no key; it must return status 200 and JSON with AccessKeyId, \
                     AccessKeySecret, SecurityToken and Expiration",
                    answer.status
                );
                Err(Error::of(ACTION, Cause::Credentials, message))
            }
        }
    }
}

impl fmt::Debug for CredentialsUri {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.endpoint)
    }
}
