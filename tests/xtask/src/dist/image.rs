//! The OCI archive: a tar of blobs named by their digests, and an index that `podman load` and `ctr images import` read.
//! Docker's classic image store reads only `manifest.json`, which names the same blobs.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::container::Settings;
use super::files::{Files, gzip, sha256};
use crate::architecture::Architecture;
use crate::error::Result;

const INDEX: &str = "application/vnd.oci.image.index.v1+json";
const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const CONFIG: &str = "application/vnd.oci.image.config.v1+json";
const LAYER: &str = "application/vnd.oci.image.layer.v1.tar+gzip";

/// The archive's files, as they are put into it.
#[derive(Debug, Default)]
struct Blobs(Files);

/// One architecture's image, as descriptors of its blobs.
struct Manifest {
    descriptor: Value,
    config: Value,
    layers: Vec<Value>,
}

/// One image for all these architectures, each with its layers, the lowest first.
pub fn archive(
    name: &str,
    settings: &Settings,
    layers: &BTreeMap<Architecture, Vec<Files>>,
) -> Result<Vec<u8>> {
    let mut blobs = Blobs::default();
    let mut manifests = Vec::new();
    for (architecture, layers) in layers {
        manifests.push(blobs.add_manifest(*architecture, settings, layers)?);
    }
    let descriptors = Vec::from_iter(manifests.iter().map(|manifest| manifest.descriptor.clone()));
    // A name stands for one descriptor, so several manifests need an index of their own.
    let mut image = match descriptors.as_slice() {
        [only] => only.clone(),
        all => blobs.add(INDEX, index(all).into_bytes()),
    };
    // containerd reads the first name, podman the second.
    image["annotations"] = json!({
        "io.containerd.image.name": name,
        "org.opencontainers.image.ref.name": name,
    });
    let Blobs(mut files) = blobs;
    files.file("index.json", 0o644, index(&[image]));
    // Docker's format has one architecture for each name.
    let first = manifests.first().map(|manifest| for_docker(name, manifest));
    files.file("manifest.json", 0o644, Value::from_iter(first).to_string());
    files.file("oci-layout", 0o644, r#"{"imageLayoutVersion":"1.0.0"}"#);
    files.tar()
}

fn for_docker(name: &str, manifest: &Manifest) -> Value {
    let layers = Vec::from_iter(manifest.layers.iter().map(path));
    json!({"Config": path(&manifest.config), "RepoTags": [name], "Layers": layers})
}

/// Where the archive has a descriptor's blob.
fn path(descriptor: &Value) -> String {
    let digest = descriptor["digest"].as_str().unwrap_or_default();
    format!("blobs/{}", digest.replace(':', "/"))
}

fn index(manifests: &[Value]) -> String {
    json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": manifests}).to_string()
}

// === impl Blobs ===

impl Blobs {
    fn add_manifest(
        &mut self,
        architecture: Architecture,
        settings: &Settings,
        layers: &[Files],
    ) -> Result<Manifest> {
        let mut packed = Vec::new();
        let mut unpacked = Vec::new();
        for layer in layers {
            let tar = layer.tar()?;
            unpacked.push(format!("sha256:{}", sha256(&tar)));
            packed.push(self.add(LAYER, gzip(&tar)?));
        }
        let architecture = architecture.to_string();
        let config = json!({
            "architecture": architecture,
            "os": "linux",
            "config": settings.config,
            "rootfs": {"type": "layers", "diff_ids": unpacked},
        });
        let config = self.add(CONFIG, config.to_string().into_bytes());
        let manifest =
            json!({"schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": packed});
        let mut descriptor = self.add(MANIFEST, manifest.to_string().into_bytes());
        descriptor["platform"] = json!({"architecture": architecture, "os": "linux"});
        Ok(Manifest {
            descriptor,
            config,
            layers: packed,
        })
    }

    /// How others name it.
    fn add(&mut self, media_type: &str, bytes: Vec<u8>) -> Value {
        let digest = sha256(&bytes);
        let descriptor = json!({
            "mediaType": media_type,
            "digest": format!("sha256:{digest}"),
            "size": bytes.len(),
        });
        self.0.file(path(&descriptor), 0o644, bytes);
        descriptor
    }
}
