//! Recognizes the Secrets or ConfigMaps in which Helm stores Berth's release. An uninstall deletes
//! them, so that the release's name can be used again.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use flate2::read::GzDecoder;
use serde::Deserialize;

use super::object::{Body, Object};

/// The annotation in which Helm names the release that owns an object.
pub const RELEASE_NAME: &str = "meta.helm.sh/release-name";

#[derive(Deserialize)]
struct Release {
    chart: Chart,
}

#[derive(Deserialize)]
struct Chart {
    metadata: Named,
    templates: Vec<Named>,
}

#[derive(Deserialize)]
struct Named {
    name: String,
}

/// Returns the release's name if the object is one of Helm's records.
pub fn release_name(object: &Object) -> Option<&str> {
    let is_record = object.label("owner") == Some("helm");
    object.label("name").filter(|_| is_record)
}

/// Returns true if the object records a release of Berth's own chart. This also checks for the
/// agent's template, because a parent chart may be named `berth` too.
pub fn is_berths_release(object: &Object) -> bool {
    decode(object).is_some_and(|Release { chart }| {
        let mut templates = chart.templates.iter();
        chart.metadata.name == "berth" && templates.any(|file| file.name == "templates/agent.yaml")
    })
}

/// Helm serializes a release as JSON, compresses it with gzip, and encodes it in base64.
fn decode(object: &Object) -> Option<Release> {
    release_name(object)?;
    let encoded = match &object.body {
        Body::Secret(data) => &data.get("release")?.0[..],
        _ => object.entry("release")?.as_bytes(),
    };
    let compressed = BASE64_STANDARD.decode(encoded).ok()?;
    let json = std::io::read_to_string(GzDecoder::new(&compressed[..])).ok()?;
    serde_json::from_str(&json).ok()
}
