//! HTTPS with the certificates of gRPC.

use crate::world::*;
use berth_testkit::certificates::Authority;
use berth_testkit::process::Setup;
use serde_json::{Value, json};
use std::process::Command;

/// Promise: a certificate has the same role over HTTP as over gRPC, and its session says what that role may do. A server with
/// certificates shows nothing without one.
#[test]
#[ignore = "needs curl"]
fn certificates_have_their_roles() {
    let (authority, folder) = (Authority::new(), tempfile::tempdir().expect("a folder"));
    let issue = |name| authority.issue(name, folder.path());
    let mut world = World::with(
        1,
        Setup::default().client_tls(&issue("member/one"), &issue("admin/one")),
        "10.0.3.0/24",
    );
    assert_eq!(
        ["/api/berth.v1.Admin/ListNodes", "/metrics"].map(|path| get(&world.http, path).0),
        [401, 200]
    );
    let member = &mut world.cluster.members()[0];
    member.set_flag(
        "--listen-metrics",
        Some(&world.http.replace("127.0.0.1", "0.0.0.0")),
    );
    member
        .stop()
        .and_then(|()| member.restart())
        .expect("a restart");
    world.cluster.wait_until_ready().expect("ready");
    for (name, statuses) in [
        ("node/worker-1", ["403", "403"]),
        ("observer/two", ["200", "403"]),
        ("admin/two", ["200", "200"]),
    ] {
        let files = issue(name);
        let curl = |path: &str, options: &[&str]| {
            let mut curl = Command::new("curl");
            curl.args(["--noproxy", "*", "-sS"]).args(options);
            curl.arg("--cacert")
                .arg(&files.ca)
                .arg("--cert")
                .arg(&files.cert)
                .arg("--key")
                .arg(&files.key);
            printed(curl.arg(format!("https://{}/api/{path}", world.http)))
        };
        let [may_read, may_change] = statuses.map(|status| status == "200");
        assert_eq!(
            serde_json::from_str::<Value>(&curl("session", &[])).expect("JSON"),
            json!({"name": name, "may_read": may_read, "may_change": may_change})
        );
        let call = |(method, version)| {
            let body = r#"{"name": "pods"}"#;
            let options = [version, "-o/dev/null", "-w%{http_code}", "--json", body];
            curl(&format!("berth.v1.Admin/{method}"), &options)
        };
        assert_eq!(
            [("GetVSwitch", "--http2"), ("DeleteVSwitch", "--http1.1")].map(call),
            statuses,
            "{name}"
        );
    }
    assert!(
        world
            .ctl("history --vswitch pods")
            .contains("delete-vswitch by admin/two")
    );
}
