//! Provides the credentials that sign API calls. `environment` finds their source in the same order
//! as the official SDKs, and `cache` renews them. A key can be fixed, or belong to a RAM role. RAM
//! is Alibaba Cloud's access control service.

mod cache;
mod environment;
mod metadata;
mod oidc;
mod profile;
mod role;
mod uri;

pub(super) use cache::Credentials;
pub use environment::NoCredentials;
pub use uri::CredentialsUri;

use super::Client;
use crate::error::{Cause, Error};
use environment::Variables;
use std::fmt;
use std::io::{self, Read};
use std::time::SystemTime;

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
    /// The source that replaces `base` if that gives no first key.
    pub fallback: Option<Base>,
    /// The roles to assume in turn, starting with the initial credentials.
    pub roles: Vec<Role>,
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
    /// A service of the user's own that returns temporary credentials.
    Uri(CredentialsUri),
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
    /// A RAM policy in JSON that further limits the session's rights.
    pub policy: Option<String>,
    /// The ID that the role's trust policy requires from another account, if any.
    pub external_id: Option<String>,
}

// === impl Key ===

impl Key {
    fn is_valid_at(&self, time: SystemTime) -> bool {
        self.expires_at.is_none_or(|ends| time < ends)
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = f.debug_struct("Key");
        shown.field("id", &self.id).field("ends", &self.expires_at);
        shown.finish_non_exhaustive()
    }
}

// === impl Source ===

impl Source {
    fn assuming(mut self, role: Option<Role>) -> Self {
        self.roles.extend(role);
        self
    }
}

impl From<Base> for Source {
    fn from(base: Base) -> Self {
        Self {
            base,
            fallback: None,
            roles: Vec::new(),
        }
    }
}

// === impl Base ===

impl Base {
    async fn key(&self, client: &Client) -> Result<Key, Error> {
        match self {
            Self::Given(key) => Ok(key.clone()),
            Self::Machine { role, allow_imdsv1 } => {
                metadata::key(client, role.as_deref(), *allow_imdsv1).await
            }
            Self::ServiceAccount(oidc) => oidc::assume_role(client, oidc).await,
            Self::Uri(uri) => uri.key(client).await,
        }
    }
}

// === impl Role ===

impl Role {
    fn new(arn: String, session: Option<String>) -> Self {
        Self {
            arn,
            session: session.unwrap_or_else(|| "berth".to_owned()),
            policy: None,
            external_id: None,
        }
    }
}

/// Reads a file with a token or with profiles. The size is limited to 1 MiB, because the path could
/// be a device or pipe that never ends.
fn read_small_file(path: &str) -> io::Result<String> {
    let mut file = std::fs::File::open(path)?.take(1 << 20);
    let text = io::read_to_string(&mut file)?;
    if file.limit() == 0 {
        return Err(io::Error::other(
            "the file has 1 MiB or more; check that it is the right one",
        ));
    }
    Ok(text)
}

/// Temporary credentials, as STS and the other services return them in JSON.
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
