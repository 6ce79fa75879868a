//! `berthctl login` with a stand-in for kubectl, which says what a real one said.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Output;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};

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

/// Promise: a certificate from a wrong clock is not saved, and the message names the clocks. A current one is saved (control).
#[test]
fn a_login_refuses_a_certificate_of_the_future() {
    let folder = tempfile::tempdir().expect("a folder");
    for (year, is_valid) in [(3000, false), (2000, true)] {
        let mut parameters = rcgen::CertificateParams::default();
        parameters.not_before = rcgen::date_time_ymd(year, 1, 1);
        let key = rcgen::KeyPair::generate().expect("a key");
        let pem = parameters.self_signed(&key).expect("signed").pem();
        let answer = json!({"status": {"certificate": BASE64_STANDARD.encode(pem)}});
        let output = login(folder.path(), &answer.to_string());
        assert_eq!(
            text(&output.stderr).contains("correct the clock"),
            !is_valid
        );
        assert_eq!(folder.path().join("berth").exists(), is_valid);
    }
}

/// Promise: without a login, `kubectl berth check` runs in a server that can be reached, and has its verdict. Changes do not, and
/// a pod with the same labels in another namespace is not asked.
#[test]
fn a_check_needs_no_login() {
    let folder = tempfile::tempdir().expect("a folder");
    let folder = folder.path();
    let run = |arguments: &[&str], second_namespace: &str| {
        let pods = json!({"items": [
            {"metadata": {"name": "berth-0", "namespace": "berth"}},
            {"metadata": {"name": "berth-1", "namespace": second_namespace}},
        ]});
        fs::write(folder.join("pods"), pods.to_string()).expect("a file");
        let mut command = berthctl(&[], arguments);
        command.arg0("kubectl-berth").env_remove("BERTH_ENDPOINTS");
        command.env("PATH", PATH).env("XDG_CONFIG_HOME", folder);
        let output = command.output().expect("berthctl runs");
        (output.status.code(), text(&output.stdout))
    };
    let check = ["check", "-o", "json"];
    let (status, said) = run(&check, "berth");
    assert_eq!(status, Some(0));
    assert!(
        said.ends_with("berth-1/client.key check -o json\n"),
        "{said}"
    );
    assert_eq!(run(&check, "tenant"), (Some(1), String::new()));
    assert_eq!(
        run(&["check", "--repair"], "berth"),
        (Some(1), String::new())
    );
    fs::write(folder.join("broken"), "").expect("a file");
    assert_eq!(run(&check, "berth"), (Some(1), said));
}

/// Promise: without a leader, `status` and `check` show the operator's finding, or why no operator runs, and advise no
/// login. With a leader they do not (control). If the operator runs but does not renew its Lease, they name apiServer.host.
#[test]
fn the_finding_is_shown_without_a_server() {
    const HOSTNAME: &str = "kubernetes.io/hostname";
    let folder = tempfile::tempdir().expect("a folder");
    let folder = folder.path();
    let write = |kind: &str, items: &[Value]| {
        fs::write(folder.join(kind), json!({"items": items}).to_string()).expect("a file");
    };
    let node = json!({"metadata": {"name": "n1", "labels": {HOSTNAME: "n1"}}, "spec": {"unschedulable": true},
        "status": {"conditions": [{"type": "Ready", "status": "True"}]}});
    write("nodes", &[node]);
    let mut pods = ["berth-0", "berth-1", "berth-2"]
        .map(|name| json!({"metadata": {"name": name, "namespace": "berth"}}));
    write("pods", &pods);
    let failure = |noun: &str| {
        let mut command = berthctl(&[], &[noun]);
        command.arg0("kubectl-berth").env_remove("BERTH_ENDPOINTS");
        command.env("PATH", PATH).env("XDG_CONFIG_HOME", folder);
        let output = command.output().expect("berthctl runs");
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        text(&output.stderr)
    };
    let ready = json!({"conditions": [{"type": "Ready", "status": "True"}]});
    for (operator, expected) in [
        (json!({}), "run `kubectl uncordon n1`"),
        (json!({"status": ready}), "the finding of the operator"),
    ] {
        write("operators", &[operator]);
        for said in ["status", "check"].map(failure) {
            assert!(said.contains(expected), "{said}");
            assert!(!said.contains("login") && !said.contains("exec"), "{said}");
        }
    }
    let lease =
        |year: u16| json!({"spec": {"renewTime": format!("{year}-01-01T00:00:00.000000Z")}});
    for (leases, is_abandoned) in [
        (vec![], true),
        (vec![lease(2020)], true),
        (vec![lease(9000)], false),
    ] {
        write("leases", &leases);
        assert_eq!(failure("check").contains("apiServer.host"), is_abandoned);
    }
    pods[2]["status"] = ready;
    write("pods", &pods);
    assert!(!failure("status").contains("the finding of the operator"));
}
