//! Provides the credentials that sign API calls. They come from one of three sources: a fixed
//! access key, the instance's RAM role, or the RAM role of a Kubernetes service account. RAM is
//! Alibaba Cloud's access control service. With the first two sources, the client can also assume
//! another role.
//!
//! The environment variables are the same as in the official SDKs. Temporary credentials are
//! renewed a few minutes before they expire. All calls that are waiting for the renewal share one
//! request.

mod environment;
mod metadata;
mod oidc;
mod role;

pub use environment::NoCredentials;

use super::Client;
use crate::error::{Cause, Error};
use std::fmt;
use std::time::{Duration, SystemTime};
use tokio::sync::Mutex;

/// Temporary credentials are renewed this long before they expire. The margin is needed because
/// calls that were signed with them may still be in flight.
const RENEW_BEFORE: Duration = Duration::from_secs(5 * 60);

/// An access key. Its `Debug` output omits the secrets.
#[derive(Clone, PartialEq, Eq)]
pub struct Key {
    /// The access key ID, which is not secret.
    pub id: String,
    /// The access key secret.
    pub secret: String,
    /// The security token, which only temporary credentials have.
    pub security_token: Option<String>,
    /// The time at which the key expires, or `None` if it is valid until it is revoked.
    pub expires_at: Option<SystemTime>,
}

/// Describes where the client gets its access keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    /// The source of the initial credentials.
    pub base: Base,
    /// The role to assume with those credentials, if any.
    pub role: Option<Role>,
}

/// The source of the initial credentials, before any role is assumed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Base {
    Given(Key),
    /// The instance's RAM role, whose credentials come from the instance metadata service.
    Machine {
        /// The role's name, or `None` to ask the metadata service for it.
        role: Option<String>,
        /// Whether to fall back to requests without a token (IMDSv1) if no token can be obtained.
        allow_imdsv1: bool,
    },
    /// The RAM role of a Kubernetes service account (RRSA, RAM Roles for Service Accounts).
    ServiceAccount(Oidc),
}

/// The settings for assuming a RAM role with a service account's OIDC token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Oidc {
    /// The role to assume with the token.
    pub role: Role,
    /// The OIDC provider's ARN, in the form `acs:ram::<account>:oidc-provider/<name>`.
    pub provider: String,
    /// The path of the token file. The kubelet replaces that file periodically.
    pub token_file: String,
}

/// A RAM role to assume with the STS action `AssumeRole`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Role {
    /// The role's ARN, in the form `acs:ram::<account>:role/<name>`.
    pub arn: String,
    /// The session name, which identifies Berth in the cloud's audit trail.
    pub session: String,
}

/// Caches the current access key, and renews it from its source when needed.
pub(super) struct Credentials {
    source: Source,
    cached: Mutex<Option<Key>>,
}

// === impl Key ===

impl Key {
    fn is_good(&self, until: SystemTime) -> bool {
        self.expires_at.is_none_or(|ends| until < ends)
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = f.debug_struct("Key");
        shown.field("id", &self.id).field("ends", &self.expires_at);
        shown.finish_non_exhaustive()
    }
}

// === impl Credentials ===

impl Credentials {
    pub fn new(source: Source) -> Self {
        let kept = Mutex::new(None);
        Self {
            source,
            cached: kept,
        }
    }

    /// Returns the key to sign a call with, and fetches a new one if necessary. Concurrent callers
    /// wait for the same fetch.
    pub async fn key(&self, client: &Client) -> Result<Key, Error> {
        let mut kept = self.cached.lock().await;
        let now = client.now();
        if let Some(key) = kept.as_ref().filter(|key| key.is_good(now + RENEW_BEFORE)) {
            return Ok(key.clone());
        }
        match self.fetch(client).await {
            Ok(key) => Ok(kept.insert(key).clone()),
            // If the renewal fails, keep using the old key until it expires. Keys are renewed early
            // so that a brief failure of the credentials service causes no outage.
            Err(error) => match kept.as_ref().filter(|key| key.is_good(now)) {
                Some(key) => Ok(key.clone()),
                None => Err(error),
            },
        }
    }

    /// Discards the cached key with this ID, because the cloud has rejected it. The next call
    /// fetches a new key, unless the key is a fixed one.
    pub async fn discard_rejected_key(&self, id: &str) {
        let mut kept = self.cached.lock().await;
        kept.take_if(|key| key.id == id);
    }

    async fn fetch(&self, client: &Client) -> Result<Key, Error> {
        let base = match &self.source.base {
            Base::Given(key) => key.clone(),
            Base::Machine { role, allow_imdsv1 } => {
                metadata::key(client, role.as_deref(), *allow_imdsv1).await?
            }
            Base::ServiceAccount(oidc) => oidc::assume_role(client, oidc).await?,
        };
        match &self.source.role {
            Some(role) => role::assume_role(client, &base, role).await,
            None => Ok(base),
        }
    }
}

/// Temporary credentials, as the metadata service and STS return them in JSON.
#[derive(serde::Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Document {
    access_key_id: String,
    access_key_secret: String,
    security_token: String,
    expiration: String,
}

// === impl Document ===

impl Document {
    fn key(self, action: &'static str) -> Result<Key, Error> {
        let ends = humantime::parse_rfc3339(&self.expiration).map_err(|_| {
            let message = "cannot parse the expiration time of the temporary credentials; if this persists, report it as a bug in Berth";
            Error::of(action, Cause::Credentials, message)
        })?;
        Ok(Key {
            id: self.access_key_id,
            secret: self.access_key_secret,
            security_token: Some(self.security_token),
            expires_at: Some(ends),
        })
    }
}
