//! Scheduled backups in a real S3 server, SeaweedFS, on loopback. Needs `weed`.

use crate::backups::{FAILED, listed, next_backup, offline, one_pod};
use crate::harness::*;
use berth_testkit::process::{Process, reserve_port};
use serde_json::json;
use std::fs;
use std::io::{self, Write};
use std::net::TcpStream;
use std::process::Command;
use tempfile::TempDir;

const KEY: &str = "berth-test";
const SECRET: &str = "berth-test-secret";
const TO: &str = "s3://backups/prod/berth";

struct Seaweed {
    _process: Process,
    endpoint: String,
    _folder: TempDir,
}

impl Seaweed {
    /// Returns when it has the bucket.
    fn start() -> Self {
        let folder = directory();
        let credentials = json!([{"accessKey": KEY, "secretKey": SECRET}]);
        let identity = json!({"name": "berth", "credentials": credentials, "actions": ["Admin"]});
        let identities = json!({"identities": [identity]}).to_string();
        fs::write(folder.path().join("s3.json"), identities).expect("written");
        let port = || reserve_port().expect("a port");
        let (s3_port, filer_port) = (port(), port());
        let mut command = Command::new("weed");
        command.args([
            "server",
            "-ip=127.0.0.1",
            "-dir=.",
            "-master.telemetry=false",
        ]);
        command.args([
            "-master.volumeSizeLimitMB=64",
            "-volume.max=100",
            "-volume.minFreeSpace=0",
        ]);
        command.args(["-s3", "-s3.config=s3.json", "-s3.port.iceberg=0"]);
        command.args(["-s3.localSocket=s3.sock", "-filer.localSocket=filer.sock"]);
        command.args([
            format!("-s3.port={s3_port}"),
            format!("-s3.port.grpc={}", port()),
        ]);
        for (part, http_port) in [
            ("master", port()),
            ("volume", port()),
            ("filer", filer_port),
        ] {
            command.arg(format!("-{part}.port={http_port}"));
            command.arg(format!("-{part}.port.grpc={}", port()));
        }
        command
            .current_dir(folder.path())
            .env("TMPDIR", folder.path());
        let seaweed = Self {
            _process: Process::start(&mut command, &folder.path().join("log"))
                .expect("this test needs SeaweedFS' weed on the PATH"),
            endpoint: format!("http://127.0.0.1:{s3_port}"),
            _folder: folder,
        };
        wait_for("SeaweedFS has the bucket", || {
            create_bucket(filer_port).unwrap_or(false)
        });
        seaweed
    }

    fn variables<'a>(&'a self, secret: &'a str) -> [(&'a str, &'a str); 3] {
        [
            ("AWS_ENDPOINT_URL", &self.endpoint),
            ("AWS_ACCESS_KEY_ID", KEY),
            ("AWS_SECRET_ACCESS_KEY", secret),
        ]
    }
}

/// A bucket is a folder of its filer.
fn create_bucket(filer_port: u16) -> io::Result<bool> {
    let mut stream = TcpStream::connect(("127.0.0.1", filer_port))?;
    stream.set_read_timeout(Some(PATIENCE))?;
    stream.write_all(b"POST /buckets/backups/ HTTP/1.0\r\n\r\n")?;
    Ok(io::read_to_string(stream)?.starts_with("HTTP/1.0 201"))
}

/// Promise: backups go to S3, old ones leave it, and a restore reads from it; with a wrong key the server says so and serves on.
#[tokio::test]
#[ignore = "needs SeaweedFS"]
async fn backups_go_to_s3_and_come_back() {
    let (s3, data) = (Seaweed::start(), directory());
    let variables = s3.variables(SECRET);
    let flags = [
        "--backup-to",
        TO,
        "--backup-interval-s",
        "1",
        "--backup-keep",
        "2",
    ];
    let mut berthd = Berthd::dev_with(data.path(), &flags, &variables);
    let revision = one_pod(&berthd).await;
    let first = next_backup(&mut berthd, revision);
    next_backup(&mut berthd, revision);
    next_backup(&mut berthd, revision);
    berthd.kill();

    let names = listed(TO, &variables);
    assert!(
        matches!(names.len(), 2 | 3) && !names.contains(&first),
        "{names:?}"
    );
    let (newest, anew) = (format!("{TO}/{}", names[names.len() - 1]), directory());
    let contents = offline(&["snapshot", "inspect", &newest], &variables).expect("sound");
    assert_eq!(contents["allocations"], 1);
    let into = anew.path().to_str().expect("a path");
    let restore = [
        "snapshot", "restore", &newest, "--into", into, "--reason", "drill",
    ];
    assert_eq!(
        offline(&restore, &variables).expect("restored")["waits_for"],
        2
    );
    let missing = offline(&["snapshot", "inspect", &format!("{TO}/none")], &variables);
    assert!(missing.expect_err("not there").contains("not found"));

    let mut berthd = Berthd::dev_with(data.path(), &flags, &s3.variables("wrong"));
    assert!(berthd.until(FAILED).contains("SignatureDoesNotMatch"));
    let mut allocator = berthd.allocator().await;
    allocator.allocate(add("two")).await.expect("an address");
}
