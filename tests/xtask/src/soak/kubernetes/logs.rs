//! Keeps the logs of Berth's containers, which the kubelet deletes with them, and records the leader's warnings of a reuse.

use std::fs;
use std::net::IpAddr;
use std::os::unix::fs::DirEntryExt;
use std::path::Path;

use super::cluster::Cluster;
use super::record::{Event, Tail};
use super::workload::Node;
use crate::error::Result;

/// Words of the leader's warning. If they change, the soak reports forbidden packets that it should excuse.
const REUSE_WARNING: &str = "may still admit it";

#[derive(Default)]
pub struct Logs {
    servers: Vec<Tail>,
}

impl Logs {
    pub fn collect(&mut self, cluster: &Cluster) -> Result<()> {
        for node in Node::ALL {
            self.link(cluster, node)?;
        }
        for tail in &mut self.servers {
            while let Some(line) = tail.line()? {
                for address in warned_addresses(&line) {
                    cluster.record.add(Event::ReuseWarned(address))?;
                }
            }
        }
        Ok(())
    }

    /// The kubelet's layout is `NAMESPACE_POD_UID/CONTAINER/RESTARTS.log`.
    fn link(&mut self, cluster: &Cluster, node: Node) -> Result<()> {
        let kept = cluster.folder.join(format!("logs/{node}"));
        fs::create_dir_all(&kept)?;
        let pods = children(&cluster.var(node).join("log/pods"));
        let pods = pods.filter(|pod| pod.file_name().to_string_lossy().starts_with("berth_"));
        for container in pods.flat_map(|pod| children(&pod.path())) {
            let name = container.file_name();
            for log in children(&container.path()) {
                let link = kept.join(format!("{}-{}.log", name.display(), log.ino()));
                if fs::hard_link(log.path(), &link).is_ok() && name == "berthd" {
                    self.servers.push(Tail::open(&link)?);
                }
            }
        }
        Ok(())
    }
}

/// Nothing if the folder has just been deleted.
fn children(folder: &Path) -> impl Iterator<Item = fs::DirEntry> + use<> {
    fs::read_dir(folder).into_iter().flatten().flatten()
}

fn warned_addresses(line: &str) -> Vec<IpAddr> {
    if !line.contains("WARN") || !line.contains(REUSE_WARNING) {
        return Vec::new();
    }
    let words = line
        .split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '.' && letter != ':');
    words.filter_map(|word| word.parse().ok()).collect()
}
