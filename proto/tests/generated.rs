//! Promise: the committed Rust is what the .proto files say, so nobody needs a protoc.
//!
//! After a change of a .proto file: `cargo xtask regenerate`, and commit both.

#[path = "generated/json.rs"]
mod json;
#[path = "generated/stubs.rs"]
mod stubs;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

const FILES: [&str; 20] = [
    "berth/v1/nouns.proto",
    "berth/v1/allocator.proto",
    "berth/v1/network.proto",
    "berth/v1/egress.proto",
    "berth/v1/sessions.proto",
    "berth/v1/facts.proto",
    "berth/v1/network_policy.proto",
    "berth/v1/services.proto",
    "berth/v1/history.proto",
    "berth/v1/flows.proto",
    "berth/v1/reckoning.proto",
    "berth/v1/admin.proto",
    "berth/v1/recovery.proto",
    "berth/v1/checks.proto",
    "berth/v1/policies.proto",
    "berth/v1/claims.proto",
    "berth/v1/identities.proto",
    "berth/v1/usage.proto",
    "berth/log/v1/backup.proto",
    "berth/peer/v1/peer.proto",
];

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

fn generate(into: &Path) {
    let descriptors = protox::compile(FILES, [root()]).expect("the .proto files compile");
    let client_api = descriptors.clone();
    json::attributes(&descriptors, &mut prost_build::Config::new())
        .service_generator(Box::new(stubs::Stubs))
        .out_dir(into)
        .bytes(["."])
        // Servers never see these, and their requests stay small.
        .boxed(".berth.v1.AllocateRequest.link")
        .boxed(".berth.v1.AllocateResponse.link")
        .boxed(".berth.v1.Claim.egress")
        // Few requests have one.
        .boxed(".berth.v1.AllocateRequest.definition")
        .compile_fds(descriptors)
        .expect("the Rust is generated");
    let encoded = prost::Message::encode_to_vec(&client_api);
    fs::write(into.join("descriptors.bin"), encoded).expect("the descriptors are written");
}

fn files(folder: &Path) -> BTreeMap<String, Vec<u8>> {
    fs::read_dir(folder)
        .expect("the folder is there")
        .map(|entry| entry.expect("an entry").path())
        .map(|path| {
            let name = path.file_name().expect("a name").to_string_lossy();
            (name.into_owned(), fs::read(&path).expect("a file"))
        })
        .collect()
}

#[test]
fn the_committed_rust_is_what_the_proto_files_say() {
    let committed = root().join("src/gen");
    if std::env::var_os("BERTH_REGENERATE").is_some() {
        generate(&committed);
    }
    let fresh = tempfile::tempdir().expect("a temporary folder");
    generate(fresh.path());
    let (fresh, committed) = (files(fresh.path()), files(&committed));
    let names = |map: &BTreeMap<String, Vec<u8>>| map.keys().cloned().collect::<Vec<_>>();
    assert_eq!(names(&fresh), names(&committed));
    for (name, text) in &fresh {
        assert!(
            committed[name] == *text,
            "{name} is stale: cargo xtask regenerate"
        );
    }
}
