//! `berthctl login` with a stand-in for kubectl, which says what a real one said.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Output;

use serde_json::Value;

use super::{berthctl, text};

/// The stand-in is committed, because a script cannot run while another test's child has inherited the handle that wrote it.
const PATH: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/commands/login:/usr/bin:/bin"
);
/// "Y2VydGlmaWNhdGU=" is "certificate".
const SIGNED: &str = r#"{"status": {"certificate": "Y2VydGlmaWNhdGU="}}"#;
const DENIED: &str =
    r#"{"status": {"conditions": [{"type": "Approved"}, {"type": "Failed", "message": "no"}]}}"#;

fn login(folder: &Path, answer: &str) -> Output {
    fs::write(folder.join("answer"), answer).expect("a file");
    let mut command = berthctl(&["https://127.0.0.1:9"], &["login", "--for", "2h"]);
    command.env("PATH", PATH).env("XDG_CONFIG_HOME", folder);
    command.output().expect("berthctl runs")
}

/// Promise: a login asks for the user's own name, keeps what was signed where only they can read it, and says how to go on. Who may not
/// approve is told what somebody else has to do.
#[test]
fn a_login_leaves_a_certificate() {
    let folder = tempfile::tempdir().expect("a folder");
    let folder = folder.path();
    fs::write(folder.join("forbidden"), "").expect("a file");
    let output = login(folder, SIGNED);
    assert!(output.status.success(), "{output:?}");
    let (said, noted) = (text(&output.stdout), text(&output.stderr));
    assert!(said.contains("admin/eve@example.org for 2h"), "{said}");
    assert!(
        said.contains("BERTH_ENDPOINTS=https://10.0.0.7:7400\n"),
        "{said}"
    );
    assert!(
        noted.contains("kubectl certificate approve berth-admin-"),
        "{noted}"
    );
    for (name, content) in [("ca.pem", "authority"), ("cert.pem", "certificate")] {
        let found = fs::read_to_string(folder.join("berth").join(name));
        assert_eq!(found.expect("written"), content);
    }
    let key = fs::metadata(folder.join("berth/key.pem")).expect("written");
    assert_eq!(key.permissions().mode() & 0o777, 0o600);
    let request = fs::read(folder.join("request")).expect("asked");
    let request: Value = serde_json::from_slice(&request).expect("JSON");
    assert_eq!(request["spec"]["signerName"], "berth.io/client");
    assert_eq!(request["spec"]["expirationSeconds"], 7_200);
}

/// Promise: what was denied is said with its reason, and the files of the last login stay.
#[test]
fn a_denied_login_changes_nothing() {
    let folder = tempfile::tempdir().expect("a folder");
    let output = login(folder.path(), DENIED);
    assert_eq!(output.status.code(), Some(1));
    let said = text(&output.stderr);
    assert!(
        said.contains("was denied: no; see `kubectl describe csr"),
        "{said}"
    );
    assert!(!folder.path().join("berth").exists());
}
