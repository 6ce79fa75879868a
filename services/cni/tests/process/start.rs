//! The program as a process, without any server. (Conversations with servers are held in `tests/cni`.)

use std::fs;
use std::io::Write;
use std::net::{Shutdown, TcpListener};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Command, Stdio};

const PROGRAM: &str = env!("CARGO_BIN_EXE_berth-cni");

/// Promise: without an environment it says that people should use berthctl, and does not wait for input.
#[test]
fn a_person_is_told_what_to_use() {
    let output = Command::new(PROGRAM)
        .env_clear()
        .stdin(Stdio::null())
        .output()
        .expect("it runs");
    assert_eq!(output.status.code(), Some(1));
    let json: serde_json::Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert_eq!(json["code"], 4);
    assert!(String::from_utf8_lossy(&output.stderr).contains("berthctl"));
}

/// Promise: a caller that is gone is an exit status, not a panic: the DEL will come (containerd was killed).
#[test]
fn a_caller_that_is_gone_is_no_panic() {
    // A pipe would stay open while another test's child holds a copy of its reading end.
    let (stdout, caller) = UnixStream::pair().expect("two sockets");
    caller.shutdown(Shutdown::Both).expect("it is connected");
    let mut child = Command::new(PROGRAM)
        .env_clear()
        .env("CNI_COMMAND", "VERSION")
        .stdin(Stdio::piped())
        .stdout(OwnedFd::from(stdout))
        .stderr(Stdio::piped())
        .spawn()
        .expect("it starts");
    let mut stdin = child.stdin.take().expect("a pipe");
    stdin
        .write_all(b"{\"cniVersion\": \"1.0.0\"}")
        .expect("it reads");
    drop(stdin);
    let output = child.wait_with_output().expect("it ends");
    assert_eq!(output.status.code(), Some(1));
    let log = String::from_utf8_lossy(&output.stderr);
    assert!(
        log.contains("berth-cni: cannot write the result to stdout: Broken pipe"),
        "{log}"
    );
}

/// Promise: an input without end is refused at its limit, and nothing else of it is looked at.
#[test]
fn an_endless_input_is_refused() {
    let mut child = Command::new(PROGRAM)
        .env_clear()
        .envs([("CNI_COMMAND", "STATUS")])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .expect("it starts");
    let mut stdin = child.stdin.take().expect("a pipe");
    let spaces = vec![b' '; 2 * 1024 * 1024];
    let written = stdin.write_all(&spaces);
    assert!(written.is_err(), "it read more than its limit");
    drop(stdin);
    let output = child.wait_with_output().expect("it ends");
    let json: serde_json::Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert_eq!(json["code"], 6);
    assert!(
        json["msg"]
            .as_str()
            .expect("text")
            .contains("1048576 bytes")
    );
}

/// Promise: it runs on a node without any library, and finds a server's name there whichever modules nsswitch.conf names.
#[test]
#[ignore = "needs root"]
fn it_needs_nothing_of_the_node() {
    let root = Path::new(env!("CARGO_TARGET_TMPDIR")).join("bare-node");
    fs::create_dir_all(root.join("etc")).expect("a folder");
    // Another test's child could inherit this process's open copy, which then could not be executed.
    let copied = Command::new("cp").arg(PROGRAM).arg(&root).status();
    assert!(copied.expect("cp runs").success());
    let server = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = server.local_addr().expect("bound").port();
    let config = serde_json::json!({
        "cniVersion": "1.1.0", "name": "pods", "type": "bridge",
        "ipam": {"type": "berth-cni", "endpoints": [format!("http://berth.test:{port}")], "deadline_ms": 60_000},
    });
    for (name, text) in [
        ("etc/hosts", "127.0.0.1 berth.test\n"),
        ("etc/nsswitch.conf", "hosts: resolve\n"),
        ("input", &config.to_string()),
    ] {
        fs::write(root.join(name), text).expect("written");
    }
    let mut child = Command::new("chroot")
        .arg(&root)
        .arg("/berth-cni")
        .env("CNI_COMMAND", "STATUS")
        .stdin(fs::File::open(root.join("input")).expect("written"))
        .spawn()
        .expect("chroot runs");
    server.set_nonblocking(true).expect("a socket");
    let has_called = loop {
        let has_ended = child.try_wait().expect("a child").is_some();
        let has_called = server.accept().is_ok();
        if has_called || has_ended {
            break has_called;
        }
        std::thread::yield_now();
    };
    child.kill().and(child.wait()).expect("it ends");
    fs::remove_dir_all(&root).expect("removed");
    assert!(has_called);
}
