//! Handles the CNI command GC, which releases the addresses of this node's attachments that no
//! longer exist.

use berth_client::Client;
use berth_conventions::output::note;
use berth_proto::v1::{CollectRequest, ValidAttachment};
use serde_json::Value;

use crate::config::SpecVersion;
use crate::error::Error;
use crate::request::{self, Request};

const KEY: &str = "cni.dev/valid-attachments";

/// Releases all of this node's attachments in this network, except those that the runtime lists as
/// valid. An empty list releases all of them. A missing list is an error, because treating it as
/// empty would release the addresses of running pods.
pub async fn run(request: &Request, client: &Client) -> Result<(), Error> {
    let Request { config, .. } = request;
    config.version.require("GC", SpecVersion::V1_1_0)?;
    let valid = valid_attachments(config.valid_attachments.as_ref())?;
    let collect = CollectRequest {
        cluster: config.ipam.cluster.clone(),
        network: config.network.clone(),
        node: config.ipam.node.clone(),
        boot_id: request::boot_id()?,
        invoked_at_ms: request.invoked_at_ms,
        valid,
        machine_id: berth_conventions::machine::persistent_id(),
    };
    let response = client.collect(collect).await?;
    note(&format!(
        "berth-cni: garbage collection (CNI GC) released {} stale address allocations",
        response.released
    ));
    Ok(())
}

pub fn valid_attachments(list: Option<&Value>) -> Result<Vec<ValidAttachment>, Error> {
    let items = match list {
        Some(Value::Array(items)) => items,
        Some(_) => return Err(Error::config(format!("{KEY} must be a list"))),
        None => {
            let message = format!(
                "{KEY} is missing; GC needs the list of attachments to keep, which may be empty"
            );
            return Err(Error::config(message));
        }
    };
    items
        .iter()
        .enumerate()
        .map(|(at, item)| valid_attachment(at, item))
        .collect()
}

fn valid_attachment(at: usize, item: &Value) -> Result<ValidAttachment, Error> {
    let text = |key: &str| match item.get(key) {
        Some(Value::String(text)) if !text.is_empty() => Ok(text.clone()),
        _ => Err(Error::config(format!(
            "{KEY}[{at}].{key} is missing; it must be a non-empty string"
        ))),
    };
    Ok(ValidAttachment {
        container_id: text("containerID")?,
        interface: text("ifname")?,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::valid_attachments;

    fn count(list: Option<&Value>) -> Option<usize> {
        valid_attachments(list).ok().map(|valid| valid.len())
    }

    /// Promise: only a list that is there and whole is taken; a missing one is never read as "none is valid".
    #[test]
    fn a_missing_list_is_not_an_empty_one() {
        assert_eq!(count(None), None);
        assert_eq!(count(Some(&json!({}))), None);
        assert_eq!(count(Some(&json!([{ "containerID": "a" }]))), None);
        assert_eq!(count(Some(&json!([]))), Some(0));
        assert_eq!(
            count(Some(&json!([{ "containerID": "a", "ifname": "eth0" }]))),
            Some(1)
        );
    }
}
