//! Servers with certificates that start at awkward moments, or at other addresses.

use crate::harness::*;
use crate::three::Plan;
use crate::tls::Authority;
use berth_testkit::process::reserve_port;

/// Three servers whose peer endpoints all have the host 127.0.0.1, wherever they listen.
struct Site {
    folder: tempfile::TempDir,
    authority: Authority,
    ports: [u16; 3],
}

impl Site {
    fn new() -> Self {
        Self {
            folder: directory(),
            authority: Authority::new(),
            ports: [(); 3].map(|()| reserve_port().expect("a port")),
        }
    }

    /// As the chart starts it, with so many members in its list.
    fn spawn(&self, place: usize, address: &str, members: usize, state: &str) -> Berthd {
        let (name, port) = (format!("berth-{place}"), self.ports[place]);
        let own = self.folder.path().join(&name);
        std::fs::create_dir_all(&own).expect("made");
        let uri = format!("spiffe://example.org/berth/member/{name}");
        let mut flags = self.authority.flags("peer", &uri, &own);
        flags.extend([
            format!("--name={name}"),
            format!("--data-dir={}", own.join("data").display()),
            format!(
                "--hosts-file={}",
                self.folder.path().join("hosts").display()
            ),
            format!("--listen-peer={address}:{port}"),
            format!("--advertise-peer=https://127.0.0.1:{port}"),
            format!("--initial-cluster-state={state}"),
            "--listen-client=127.0.0.1:0".into(),
            "--listen-metrics=127.0.0.1:0".into(),
        ]);
        flags.extend(self.ports[..members].iter().enumerate().map(|(place, port)| {
            format!("--member=name=berth-{place},client=http://127.0.0.1:1,peer=https://127.0.0.1:{port}")
        }));
        Berthd::spawn(&flags.iter().map(String::as_str).collect::<Vec<_>>())
    }

    fn publish(&self, address: &str) {
        let line = format!("{address} 127.0.0.1\n");
        std::fs::write(self.folder.path().join("hosts"), line).expect("written");
    }
}

fn until_it_votes(berthd: &mut Berthd) {
    berthd.until_ready();
    wait_for("its vote", || {
        berthd.get("/readyz?voter").contains("200 OK")
    });
}

/// Promise: two empty servers that meet each other's unserved port say so, and both join once a member is there.
#[test]
fn two_empty_servers_join_at_once() {
    let site = Site::new();
    let mut first = site.spawn(0, "127.0.0.1", 1, "new");
    first.until_ready();
    first.stop();
    let mut empty = [1, 2].map(|place| site.spawn(place, "127.0.0.1", 3, "existing"));
    for berthd in &mut empty {
        berthd.until("no answer to the handshake");
    }
    let mut first = site.spawn(0, "127.0.0.1", 3, "existing");
    first.until_ready();
    for berthd in &mut empty {
        berthd.until("joined the cluster as a learner");
    }
    empty.iter_mut().for_each(until_it_votes);
}

/// Promise: servers that all come back at another address find each other by the hosts file, without a restart. Negative control:
/// while the file is outdated they do not, and say what they wait for.
#[test]
fn servers_follow_the_hosts_file() {
    let site = Site::new();
    site.publish("127.0.0.2");
    let mut all = [0, 1, 2].map(|place| site.spawn(place, "127.0.0.2", 3, "new"));
    all.iter_mut().for_each(Berthd::until_ready);
    drop(all);
    let mut all = [0, 1, 2].map(|place| site.spawn(place, "127.0.0.3", 3, "existing"));
    all[0].until("no leader has answered yet");
    site.publish("127.0.0.3");
    all.iter_mut().for_each(until_it_votes);
}

/// Promise: a learner is ready for clients, but not for a disruption budget.
#[test]
fn a_learner_is_not_ready_as_a_voter() {
    let plan = Plan::new(2);
    let mut first = plan.spawn(0, 1, &["--bootstrap"]);
    until_it_votes(&mut first);
    let mut learner = plan.spawn(1, 0, &["--join", &plan.peer(0), "--learner"]);
    learner.until_ready();
    assert!(learner.get("/readyz").contains("200 OK"));
    assert!(learner.get("/readyz?voter").contains("has no vote yet"));
}
