//! Handles the CNI command VERSION, which lists the supported spec versions without contacting the
//! agent or a server.

use serde_json::{Value, json};

use crate::config::SUPPORTED;

/// Returns the supported versions. The caller's `cniVersion` is echoed, even if it is unsupported.
pub fn run(cni_version: &str) -> Value {
    json!({ "cniVersion": cni_version, "supportedVersions": SUPPORTED })
}
