//! Determines the endpoints of the cloud's APIs.

use crate::alibaba::product::Product;
use crate::id::RegionId;
use std::net::IpAddr;

/// The address of the ECS instance metadata service.
const METADATA: &str = "http://100.100.100.200";

/// The public endpoints that do not follow the usual naming pattern. The list is taken from the
/// official SDK, but omits the regions that are closed to the public.
const EXCEPTIONS: [(Product, &str, &str); 4] = [
    (Product::Ecs, "cn-hangzhou", "ecs-cn-hangzhou.aliyuncs.com"),
    (Product::Ecs, "cn-hangzhou-finance", "ecs.aliyuncs.com"),
    (Product::Vpc, "cn-hangzhou", "vpc.aliyuncs.com"),
    (Product::Vpc, "cn-hangzhou-finance", "vpc.aliyuncs.com"),
];

/// The host, port and scheme of an HTTP server.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    host: String,
    port: u16,
    tls: bool,
}

/// The error for text that is not a valid endpoint.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not a valid endpoint: use host, host:port, http://host:port or https://host, without a path"
)]
pub struct NotAnEndpoint(pub String);

/// The endpoints of the ECS, VPC and STS APIs, and of the instance metadata service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoints {
    ecs: Endpoint,
    vpc: Endpoint,
    sts: Endpoint,
    metadata: Endpoint,
}

// === impl Endpoint ===

impl Endpoint {
    /// Parses `host`, `host:port`, or a URL without a path. Without a scheme, HTTPS is used, except
    /// for a loopback host.
    ///
    /// # Errors
    /// Fails for any other form.
    pub fn parse(text: &str) -> Result<Self, NotAnEndpoint> {
        let wrong = || NotAnEndpoint(text.to_owned());
        let uri: hyper::Uri = text.trim_end_matches('/').parse().map_err(|_| wrong())?;
        let authority = uri.authority().ok_or_else(wrong)?;
        let has_path = !matches!(uri.path(), "" | "/") || uri.query().is_some();
        if has_path || authority.as_str().contains('@') || authority.host().is_empty() {
            return Err(wrong());
        }
        let host = authority.host().to_owned();
        let tls = match uri.scheme_str() {
            Some("https") => true,
            Some("http") => false,
            None => !is_this_machine(&host),
            Some(_) => return Err(wrong()),
        };
        let port = authority.port_u16().unwrap_or(if tls { 443 } else { 80 });
        Ok(Self { host, port, tls })
    }

    /// Returns the endpoint of the instance metadata service, which `ECS_METADATA_ENDPOINT` can
    /// override.
    pub(super) fn metadata(
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Self, NotAnEndpoint> {
        let named = variable("ECS_METADATA_ENDPOINT").filter(|text| !text.is_empty());
        Self::parse(named.as_deref().unwrap_or(METADATA))
    }

    /// Returns true if this cannot be Alibaba Cloud's real API, because it uses plain HTTP or a
    /// loopback host.
    pub(super) fn is_simulated(&self) -> bool {
        !self.tls || is_this_machine(&self.host)
    }

    /// Returns the value for the `Host` header. It includes the port unless that is the scheme's
    /// default.
    pub fn host_header(&self) -> String {
        match (self.tls, self.port) {
            (true, 443) | (false, 80) => self.host.clone(),
            (_, port) => format!("{}:{port}", self.host),
        }
    }

    /// Returns the host and the port, as a `CONNECT` request names them.
    pub(super) fn authority(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }

    /// Returns the host name or IP address to connect to, without IPv6 brackets.
    pub(super) fn host(&self) -> &str {
        self.host.trim_start_matches('[').trim_end_matches(']')
    }

    pub(super) fn port(&self) -> u16 {
        self.port
    }

    pub(super) fn is_tls(&self) -> bool {
        self.tls
    }
}

impl std::fmt::Display for Endpoint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let scheme = if self.tls { "https" } else { "http" };
        write!(f, "{scheme}://{}", self.host_header())
    }
}

fn is_this_machine(host: &str) -> bool {
    let bare = host.trim_start_matches('[').trim_end_matches(']');
    host == "localhost"
        || bare
            .parse::<IpAddr>()
            .is_ok_and(|address| address.is_loopback())
}

// === impl Endpoints ===

impl Endpoints {
    /// Returns the endpoints for a region. `ECS_ENDPOINT`, `VPC_ENDPOINT`, `STS_ENDPOINT` and
    /// `ECS_METADATA_ENDPOINT` override them. With `ALIBABA_CLOUD_VPC_ENDPOINT_ENABLED=true`, the
    /// defaults are the private endpoints that are reachable from within a VPC.
    ///
    /// # Errors
    /// Fails if a variable or the region does not yield a valid endpoint.
    pub fn new(
        region: &RegionId,
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Self, NotAnEndpoint> {
        let inside = variable("ALIBABA_CLOUD_VPC_ENDPOINT_ENABLED")
            .is_some_and(|text| text.eq_ignore_ascii_case("true"));
        let non_empty = |name: &str| variable(name).filter(|text| !text.is_empty());
        let of = |name: &str, product: Product| {
            let text = non_empty(name).unwrap_or_else(|| default_host(product, region, inside));
            Endpoint::parse(&text)
        };
        Ok(Self {
            ecs: of("ECS_ENDPOINT", Product::Ecs)?,
            vpc: of("VPC_ENDPOINT", Product::Vpc)?,
            sts: of("STS_ENDPOINT", Product::Sts)?,
            metadata: Endpoint::metadata(variable)?,
        })
    }

    pub fn of(&self, product: Product) -> &Endpoint {
        match product {
            Product::Ecs => &self.ecs,
            Product::Vpc => &self.vpc,
            Product::Sts => &self.sts,
        }
    }

    pub(super) fn metadata(&self) -> &Endpoint {
        &self.metadata
    }
}

/// Returns a product's default host name. It follows the official SDK's pattern,
/// `<product>[-vpc].<region>.aliyuncs.com`.
fn default_host(product: Product, region: &RegionId, inside: bool) -> String {
    let mut exceptions = EXCEPTIONS.iter();
    let exception =
        exceptions.find(|(of, at, _)| *of == product && *at == region.as_str() && !inside);
    match exception {
        Some((.., host)) => (*host).to_owned(),
        None => {
            let network = if inside { "-vpc" } else { "" };
            format!("{}{network}.{region}.aliyuncs.com", product.name())
        }
    }
}

#[cfg(test)]
mod tests;
