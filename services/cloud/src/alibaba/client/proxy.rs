//! Chooses the proxy for a request, from `HTTPS_PROXY` and `NO_PROXY`.
//!
//! Plain HTTP never uses a proxy. The cloud's APIs all use HTTPS, and the metadata service must be
//! reached directly, because a proxy would return the credentials of its own instance.

use super::SetupError;
use super::endpoints::Endpoint;
use hyper::Uri;
use hyper::header::HeaderValue;
use hyper_util::client::proxy::matcher::Matcher;

/// An HTTP proxy, and the hosts that are reached without it.
pub struct Proxy {
    pub(super) endpoint: Endpoint,
    /// The value for the `Proxy-Authorization` header, if the proxy's URL contains a user.
    pub(super) authorization: Option<HeaderValue>,
    matcher: Matcher,
}

impl Proxy {
    /// Reads the proxy from `HTTPS_PROXY` and `NO_PROXY`, or from their lowercase forms.
    ///
    /// # Errors
    /// Fails if the variable is set, but is not the URL of an HTTP or HTTPS proxy.
    pub fn from_environment(
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Option<Self>, SetupError> {
        let non_empty = |name: &str| variable(name).filter(|text| !text.trim().is_empty());
        let either_case = |name: &str| non_empty(name).or_else(|| non_empty(&name.to_lowercase()));
        let Some(url) = either_case("HTTPS_PROXY") else {
            return Ok(None);
        };
        let for_all_hosts = || Matcher::builder().https(url.trim());
        // The library parses the URL, but reveals the result only for a destination.
        let any_host = Uri::from_static("https://aliyuncs.com");
        let parsed = for_all_hosts().build().intercept(&any_host);
        let parsed = parsed.ok_or(SetupError::Proxy)?;
        Ok(Some(Self {
            endpoint: Endpoint::parse(&parsed.uri().to_string()).map_err(|_| SetupError::Proxy)?,
            authorization: parsed.basic_auth().cloned(),
            matcher: for_all_hosts()
                .no(either_case("NO_PROXY").unwrap_or_default())
                .build(),
        }))
    }

    /// Returns true if requests to `destination` go through this proxy.
    pub(super) fn is_used_for(&self, destination: &Endpoint) -> bool {
        let uri = destination.to_string().parse();
        uri.is_ok_and(|uri| self.matcher.intercept(&uri).is_some())
    }
}
