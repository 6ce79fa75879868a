//! The client for Alibaba Cloud's APIs. It signs each call, sends it over HTTPS, and returns the
//! reply or a classified error.
//!
//! The client never retries the same request by itself. The caller decides whether and when to
//! retry. For that, it can rely on [`Cause::NotSent`] being returned only if no byte of the request
//! was sent. If the request may have been sent but no readable response arrives, the error is
//! [`Cause::Unknown`].

mod credentials;
mod endpoints;
mod metadata;
mod proxy;
mod resource_group;
mod transport;

pub use credentials::{Base, CredentialsUri, Key, NoCredentials, Oidc, Role, Source};
pub use endpoints::{Endpoint, Endpoints, NotAnEndpoint};
pub use metadata::instance_region;
pub use proxy::Proxy;
pub use resource_group::resource_group;

use crate::alibaba::decode::{Answer, decode};
use crate::alibaba::encode::{Request, encode};
use crate::alibaba::signature::{METHOD, PATH, Signer, Unsigned, sign};
use crate::call::Action;
use crate::error::{Cause, Error};
use crate::id::{RegionId, ResourceGroupId};
use crate::provider::{Cloud, Order};
use crate::reply::Reply;
use credentials::Credentials;
use futures::FutureExt;
use futures::future::BoxFuture;
use resource_group::ResourceGroup;
use rustls::RootCertStore;
use std::sync::Arc;
use std::time::SystemTime;
use transport::{ANSWER_LIMIT, Failure, Outgoing, Transport, answer_limit};

/// A source of wall-clock time, used for request timestamps and to check whether credentials have
/// expired.
pub type Clock = Arc<dyn Fn() -> SystemTime + Send + Sync>;

/// The settings from which a [`Client`] is created.
pub struct Settings {
    /// The cloud region whose resources the client manages.
    pub region: RegionId,
    /// The endpoints of the cloud's APIs.
    pub endpoints: Endpoints,
    /// The source of the credentials that sign the calls.
    pub source: Source,
    /// The resource group for new ENIs. It is also added to list calls if the credentials are
    /// limited to that group.
    pub resource_group: Option<ResourceGroupId>,
    /// The proxy for HTTPS requests, if there is one.
    pub proxy: Option<Proxy>,
    /// The certificate authorities that are trusted for HTTPS.
    pub roots: RootCertStore,
    /// The source of wall-clock time.
    pub clock: Clock,
}

/// The reason why a client could not be created.
#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    /// An environment variable contains an invalid endpoint.
    #[error(transparent)]
    Endpoint(#[from] NotAnEndpoint),
    /// The environment specifies no credentials, or incomplete ones.
    #[error(transparent)]
    Credentials(#[from] NoCredentials),
    /// The environment variable for the resource group does not contain a valid ID.
    #[error(
        "ALIBABA_CLOUD_RESOURCE_GROUP_ID (Helm value cloud.resourceGroupID) cannot be {0:?}; set it to one resource group's ID, such as rg-acfmxazb4ph6aiy"
    )]
    ResourceGroup(String),
    /// The proxy's URL is invalid. The message does not quote it, because it may have a password.
    #[error(
        "HTTPS_PROXY or https_proxy is not the URL of an HTTP proxy; set it like http://USER:PASSWORD@HOST:PORT, with special characters percent-encoded, or unset it"
    )]
    Proxy,
    /// The TLS configuration could not be built.
    #[error("cannot set up TLS for the cloud API: {0}")]
    Tls(String),
}

/// A client for Alibaba Cloud's APIs, or for a simulator of them. Clones share their connections
/// and credentials.
#[derive(Clone)]
pub struct Client {
    inner: Arc<Inner>,
}

struct Inner {
    region: RegionId,
    endpoints: Endpoints,
    credentials: Credentials,
    resource_group: Option<ResourceGroup>,
    transport: Transport,
    clock: Clock,
}

/// A request, together with the access key that will sign it.
struct Signed<'a> {
    request: &'a Request,
    key: &'a Key,
}

// === impl Settings ===

impl Settings {
    /// Reads the settings from the environment. See [`Endpoints::new`] and
    /// [`Source::from_environment`] for the variables. The system's root certificates are trusted,
    /// unless `SSL_CERT_FILE` or `SSL_CERT_DIR` names others.
    ///
    /// # Errors
    /// Fails if a variable has an invalid value.
    pub fn from_environment(region: RegionId) -> Result<Self, SetupError> {
        let variable = |name: &str| std::env::var(name).ok();
        let mut roots = RootCertStore::empty();
        // Accept an empty set of root certificates, because a simulated cloud needs none. With the
        // real cloud, the first HTTPS call then fails.
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        Ok(Self {
            endpoints: Endpoints::new(&region, &variable)?,
            source: Source::from_environment(&variable)?,
            resource_group: resource_group(&variable)?,
            proxy: Proxy::from_environment(&variable)?,
            region,
            roots,
            clock: Arc::new(SystemTime::now),
        })
    }
}

// === impl Client ===

impl Client {
    /// Creates a client. It does not connect until the first call.
    ///
    /// # Errors
    /// Returns [`SetupError::Tls`] if the TLS configuration cannot be built.
    pub fn new(settings: Settings) -> Result<Self, SetupError> {
        let inner = Inner {
            region: settings.region,
            endpoints: settings.endpoints,
            credentials: Credentials::new(settings.source),
            transport: Transport::new(settings.roots, settings.proxy).map_err(SetupError::Tls)?,
            resource_group: settings.resource_group.map(ResourceGroup::new),
            clock: settings.clock,
        };
        let inner = Arc::new(inner);
        Ok(Self { inner })
    }

    async fn perform(&self, order: &Order) -> Result<Reply, Error> {
        let request = encode(&order.call, &self.inner.region)?;
        match &self.inner.resource_group {
            Some(group) => group.call(self, order, request).await,
            None => self.request(order, &request).await,
        }
    }

    async fn request(&self, order: &Order, request: &Request) -> Result<Reply, Error> {
        let key = self.inner.credentials.key(self).await?;
        let signed = Signed { request, key: &key };
        let answer = self.send(&signed, &*order.still_wanted).await?;
        let reply = decode(&order.call, &answer);
        if matches!(&reply, Err(error) if error.cause == Cause::Credentials) {
            self.inner.credentials.discard_rejected_key(&key.id);
        }
        reply
    }

    async fn send(
        &self,
        signed: &Signed<'_>,
        still_wanted: &(dyn Fn() -> bool + Send + Sync),
    ) -> Result<Answer, Error> {
        let action = signed.request.action;
        let endpoint = self.inner.endpoints.of(signed.request.product);
        let request = self.build_http_request(signed, endpoint)?;
        let limit = answer_limit(Action::named(action));
        let transport = &self.inner.transport;
        let answer = transport.send(endpoint, request, limit, still_wanted).await;
        answer.map_err(|failure| match failure {
            Failure::NotSent(why) => Error::of(action, Cause::NotSent, why),
            Failure::Unknown(why) => Error::of(action, Cause::Unknown, why),
        })
    }

    fn build_http_request(
        &self,
        signed: &Signed<'_>,
        endpoint: &Endpoint,
    ) -> Result<Outgoing, Error> {
        let Signed { request, key } = signed;
        let query = request.parameters.query();
        let date = humantime::format_rfc3339_seconds(self.now()).to_string();
        let nonce = uuid::Uuid::new_v4().simple().to_string();
        let headers = sign(
            &Unsigned {
                host: &endpoint.host_header(),
                product: request.product,
                action: request.action,
                query: &query,
                date: &date,
                nonce: &nonce,
            },
            &Signer {
                access_key: &key.id,
                secret: &key.secret,
                security_token: key.security_token.as_deref(),
            },
        );
        let mut written = hyper::Request::builder().method(METHOD);
        for (name, value) in headers {
            written = written.header(name, value);
        }
        // Building the request fails if the credentials contain characters that are invalid in a
        // header. The error message does not quote them, because they are secret.
        let unfit = |_| {
            let message = "the credentials contain characters that are not allowed in an HTTP header; check the ALIBABA_CLOUD_* variables for line \
                 breaks";
            Error::of(request.action, Cause::Credentials, message)
        };
        written
            .header("accept", "application/json")
            .uri(format!("{PATH}?{query}"))
            .body(Default::default())
            .map_err(unfit)
    }

    /// Sends an unsigned request for credentials.
    async fn exchange(&self, endpoint: &Endpoint, request: Outgoing) -> Result<Answer, Failure> {
        let transport = &self.inner.transport;
        transport
            .send(endpoint, request, ANSWER_LIMIT, &|| true)
            .await
    }

    fn metadata(&self) -> &Endpoint {
        self.inner.endpoints.metadata()
    }

    fn now(&self) -> SystemTime {
        (self.inner.clock)()
    }
}

impl Cloud for Client {
    fn call(&self, order: Order) -> BoxFuture<'static, Result<Reply, Error>> {
        let client = self.clone();
        async move { client.perform(&order).await }.boxed()
    }

    fn resource_group(&self) -> Option<&ResourceGroupId> {
        self.inner.resource_group.as_ref().map(|group| &group.id)
    }
}
