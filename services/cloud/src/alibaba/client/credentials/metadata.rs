//! Fetches the credentials of the instance's RAM role from the instance metadata service.

use super::super::Client;
use super::super::metadata::Metadata;
use super::{Document, Key};
use crate::error::{Cause, Error};

/// The description of this operation in error messages.
const ACTION: &str = "fetching the instance's RAM role";
const ROLES_PATH: &str = "/latest/meta-data/ram/security-credentials/";

/// Fetches the current temporary credentials of the instance's RAM role.
pub(super) async fn key(
    client: &Client,
    role: Option<&str>,
    allow_imdsv1: bool,
) -> Result<Key, Error> {
    let metadata = Metadata {
        transport: &client.inner.transport,
        endpoint: client.metadata(),
        action: ACTION,
        advice: "check that the instance has a RAM role",
    };
    let token = metadata.token(allow_imdsv1).await?;
    let role = match role {
        Some(role) => role.to_owned(),
        None => metadata.get(ROLES_PATH, &token).await?,
    };
    let path = format!("{ROLES_PATH}{}", role.trim());
    let document = metadata.get(&path, &token).await?;
    let document: Document = serde_json::from_str(&document).map_err(|_| {
        Error::of(
            ACTION,
            Cause::Credentials,
            format!("the metadata service returned no credentials for RAM role {role:?}; check that this role is attached to the instance"),
        )
    })?;
    document.key(ACTION)
}
