//! Opens the recorded data directories of three servers of an earlier release. The servers were all
//! killed at the same time, while pods were being added.

use super::{releases_with, sample};
use crate::programs::client;
use berth_domain::version::supported_versions;
use berth_proto::v1::{ClusterStatusRequest, ListAllocationsRequest};
use berth_testkit::berthd::{Listeners, Server, test_defaults};
use berth_testkit::polling::eventually;
use berth_testkit::process::{Process, binary};
use std::collections::BTreeSet;
use std::fs;
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;
use tempfile::TempDir;

const ARCHIVE: &str = "killed.tar.gz";
/// Each line has a pod and an address that the release's servers gave to it.
const ANSWERED: &str = "answered.txt";
/// The port on which the recorded servers call each other, by their names.
const PEER_PORT: u16 = 7391;

/// Starts today's servers on the three directories in `folder`.
fn start(folder: &Path) -> Vec<(Server, Process)> {
    let servers = [1, 2, 3].map(|number| {
        let mut listeners = Listeners::reserve(Ipv4Addr::LOCALHOST).expect("free ports");
        // The recorded data fixes the peer port, so each server needs its own loopback address. The
        // address is derived from a reserved port, so that no other test uses it.
        let [high, low] = listeners.peer.port().to_be_bytes();
        listeners.peer = (Ipv4Addr::new(127, 91, high, low), PEER_PORT).into();
        Server::new(&format!("berth-{number}"), folder, listeners)
    });
    let hosts = folder.join("hosts");
    let line = |server: &Server| format!("{} {}\n", server.listeners.peer.ip(), server.name);
    fs::write(&hosts, String::from_iter(servers.iter().map(line))).expect("written");
    Vec::from(servers.map(|server| {
        let mut command = Command::new(binary("berthd").expect("it is built"));
        command.envs(test_defaults(3));
        command.args(["--cluster-version-hold-off-s=0", "--hosts-file"]);
        let process = server.start(command.arg(&hosts)).expect("it starts");
        (server, process)
    }))
}

/// Promise: today's servers open what three killed servers of a release left behind, form a
/// cluster, and reach the newest cluster version. Each server still has every address that the
/// killed servers had given to a pod.
#[tokio::test]
async fn killed_servers_of_every_release_lose_no_answered_address() {
    for release in sample(releases_with(ARCHIVE)) {
        let folder = TempDir::with_prefix("berth-golden-").expect("a folder");
        super::extract(&release.join(ARCHIVE), folder.path());
        let answered = fs::read_to_string(release.join(ANSWERED)).expect("the answers");
        assert!(answered.lines().count() >= 100);

        let servers = start(folder.path());
        for (server, process) in &servers {
            let endpoint = server.endpoint();
            let client = client(std::slice::from_ref(&endpoint));
            let client = client.only(&endpoint).expect("an endpoint");
            // The log entry that raises the version comes after all recorded allocations. So a
            // server that reports the new version has applied all of them.
            eventually("the newest cluster version", async || {
                let status = client.cluster_status(ClusterStatusRequest {}).await;
                let version = status.map_or(0, |status| status.cluster_version);
                let is_newest = version == supported_versions().highest.0;
                is_newest.then_some(()).ok_or_else(|| process.log().tail())
            })
            .await;
            let request = ListAllocationsRequest {
                page_size: 500,
                stale: true,
                ..ListAllocationsRequest::default()
            };
            let page = client.list_allocations(request).await.expect("read");
            let held = BTreeSet::from_iter(page.allocations.into_iter().map(|row| {
                let pod = row.pod.unwrap_or_default().name;
                format!("{pod} {}", row.addresses.join(" "))
            }));
            let lost = Vec::from_iter(answered.lines().filter(|line| !held.contains(*line)));
            assert!(lost.is_empty(), "{} lacks {lost:?}", server.name);
        }
    }
}
