//! Certificates over the years: made by the manual's commands, renewed while the server runs, expired.

use crate::harness::*;
use crate::tls::{Authority, secure};
use berth_client::{Client, Error, Options, TlsFiles};
use berth_proto::v1;
use berth_proto::v1::admin_client::AdminClient;
use rustix::process::Signal;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// As long as people are told that a call may take; nothing here waits for it.
const DEADLINE: Duration = Duration::from_secs(60);
const SERVER: &str = "spiffe://example.org/berth/member/dev";

fn client(berthd: &Berthd, authority: &Path, identity: Option<(&Path, &Path)>) -> Client {
    let mut options = Options::endpoints([berthd.client.clone()]);
    options.deadline = DEADLINE;
    options.tls = Some(TlsFiles {
        authority: authority.to_owned(),
        identity: identity.map(|(certificate, key)| (certificate.to_owned(), key.to_owned())),
        server_name: None,
    });
    Client::new(options).expect("the files are good")
}

async fn ask(client: &Client) -> Result<v1::ClusterStatusResponse, Error> {
    client.cluster_status(v1::ClusterStatusRequest {}).await
}

fn is_refused_before_the_deadline(error: &Error, cause: &str) {
    assert!(error.to_string().contains(cause), "{error}");
    assert!(!matches!(error, Error::DeadlineExceeded { .. }), "{error}");
}

/// The manual's code block that begins with this line.
fn of_the_manual(begin: &str) -> String {
    let path = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../deploy/docs/operate/servers.md"
    );
    let manual = fs::read_to_string(path).expect("the manual");
    let blocks = manual
        .split("```")
        .filter_map(|block| block.strip_prefix("sh\n"));
    let mut found = blocks.filter(|block| block.starts_with(begin));
    found.next().expect("the commands are there").to_owned()
}

/// Promise: the manual's commands make a set with which every role is let in.
#[tokio::test]
#[ignore = "needs openssl"]
async fn the_manuals_commands_make_a_working_set() {
    let folder = directory();
    let file = |name: &str| folder.path().join(name);
    let commands = of_the_manual("authority()");
    let mut shell = Command::new("sh");
    shell.args(["-euc", &commands]).current_dir(folder.path());
    let made = shell.output().expect("there is a shell");
    let said = String::from_utf8_lossy(&made.stderr).into_owned();
    assert!(made.status.success(), "{said}");

    let mut flags = vec!["--name".to_owned(), "berth-1".to_owned()];
    for group in ["client", "peer"] {
        for (kind, name) in [
            ("ca", format!("{group}-ca.pem")),
            ("cert", format!("berth-1-{group}.pem")),
            ("key", format!("berth-1-{group}.key")),
        ] {
            flags.push(format!("--tls-{group}-{kind}"));
            flags.push(file(&name).display().to_string());
        }
    }
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let berthd = Berthd::dev(&file("data"), &flags);
    let caller = |name: &str| {
        let (certificate, key) = (file(&format!("{name}.pem")), file(&format!("{name}.key")));
        client(&berthd, &file("client-ca.pem"), Some((&certificate, &key)))
    };
    let admin = caller("eve");
    ask(&admin).await.expect("an administrator");
    ask(&caller("dashboard")).await.expect("an observer");
    let status = v1::StatusRequest {
        node: "worker-1".into(),
        ..Default::default()
    };
    let status = caller("worker-1").status(status).await.expect("a node");
    assert!(status.reason.contains("not registered"), "{status:?}");
    let facts = berth_client::FactsSource::new("default", "operator");
    let facts = facts.start(caller("operator"), []);
    facts.settled(DEADLINE).await.expect("an operator");
}

/// Whether an administrator with a certificate of this authority is served.
async fn lets_in(berthd: &Berthd, authority: &Authority) -> bool {
    let identity = authority.issue("spiffe://example.org/berth/admin/eve");
    let Ok(channel) = authority.connect(berthd, Some(identity)).await else {
        return false;
    };
    let mut admin = AdminClient::new(channel);
    let status = admin.cluster_status(v1::ClusterStatusRequest {});
    status.await.is_ok()
}

/// Promise: renewed files are in use without a restart; half of a new set changes nothing, and the log says why.
#[tokio::test]
async fn renewed_files_are_loaded() {
    let folder = directory();
    let (before, after) = (Authority::new(), Authority::new());
    let mut berthd = secure(&before, folder.path());
    assert!(lets_in(&berthd, &before).await && !lets_in(&berthd, &after).await);

    let (certificate, _) = after.issue(SERVER);
    fs::write(folder.path().join("client-cert.pem"), certificate).expect("written");
    berthd.signal(Signal::HUP);
    let line = berthd.until("cannot load the changed certificate files");
    assert!(line.contains("client-cert.pem"), "{line}");
    assert!(lets_in(&berthd, &before).await);

    after.flags("client", SERVER, folder.path());
    berthd.signal(Signal::HUP);
    berthd.until("loaded renewed certificates");
    assert!(lets_in(&berthd, &after).await && !lets_in(&berthd, &before).await);
}

/// Promise: a certificate that has expired, is missing or is a stranger's is named at once, by the caller with its file and in the server's log
/// with its name; the server is not asked for a whole deadline.
#[tokio::test]
async fn a_bad_certificate_is_named_at_once() {
    let folder = directory();
    let authority = Authority::new();
    let mut berthd = secure(&authority, folder.path());
    let own = |name: &str, (certificate, key): &(String, String)| {
        let path = |kind: &str| folder.path().join(format!("{name}-{kind}.pem"));
        fs::write(path("own"), certificate).expect("written");
        fs::write(path("own-key"), key).expect("written");
        (path("own"), path("own-key"))
    };
    let eve = "spiffe://example.org/berth/admin/eve";
    let trusted = folder.path().join("client-ca.pem");
    let expired = authority.issue_until(eve, 2020);
    let stranger = Authority::new().issue(eve);
    let (old, strange) = (own("old", &expired), own("strange", &stranger));
    for (identity, said) in [
        (Some(&old), "old-own.pem expired on 2020-01-01"),
        (
            Some(&strange),
            "strange-own.pem; check that it trusts the CA",
        ),
        (None, "requires a client certificate"),
    ] {
        let identity = identity.map(|(certificate, key)| (certificate.as_path(), key.as_path()));
        let error = ask(&client(&berthd, &trusted, identity)).await;
        is_refused_before_the_deadline(&error.expect_err("not let in"), said);
    }
    berthd.until("presented no client certificate");
    let clear = berthd.client.replace("https://", "http://");
    let clear = Client::new(Options::endpoints([clear])).expect("an endpoint");
    let error = ask(&clear.within(DEADLINE))
        .await
        .expect_err("TLS is spoken there");
    is_refused_before_the_deadline(&error, "use an https:// endpoint");

    // One that does not look at its own certificate.
    if let Ok(channel) = authority.connect(&berthd, Some(expired)).await {
        let status = AdminClient::new(channel)
            .cluster_status(v1::ClusterStatusRequest {})
            .await;
        status.expect_err("it has expired");
    }
    let line = berthd.until("expired on 2020-01-01");
    assert!(
        line.contains("admin/eve") && line.contains("127.0.0.1"),
        "{line}"
    );
}

/// Promise: a CA that ends within a month is a finding, although the server's own certificate lasts. The control: a later end is none.
#[tokio::test]
async fn an_expiring_authority_is_a_finding() {
    for days in [20, 40] {
        let folder = directory();
        let life = Duration::from_secs(days * 86_400);
        let authority = berth_testkit::certificates::Authority::lasting(life);
        let [own, admin] =
            ["member/dev", "admin/ada"].map(|name| authority.issue(name, folder.path()));
        let flags = [("ca", &own.ca), ("cert", &own.cert), ("key", &own.key)]
            .map(|(kind, path)| format!("--tls-client-{kind}={}", path.display()));
        let berthd = Berthd::dev(
            &folder.path().join("data"),
            &flags.each_ref().map(String::as_str),
        );
        let client = client(&berthd, &admin.ca, Some((&admin.cert, &admin.key)));
        let listed = client.list_warnings(Default::default()).await;
        let all = listed.expect("a list").warnings;
        let is_reported = all.iter().any(|one| one.id.contains("AuthorityExpiring"));
        assert_eq!(is_reported, days == 20, "{all:?}");
    }
}
