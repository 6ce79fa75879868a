//! Lists the server data on all disks, and decides which cluster is the newest.

use std::fmt;

use berth_disks::{Folder, State, Summary, latest};

use crate::facts::{Facts, Node, Server, ledger_id};
use crate::finding::{Finding, Fix};
use crate::volumes::Placement;

/// One folder or volume that contains a server's data.
#[derive(Clone, Copy)]
pub struct Data<'a> {
    pub node: &'a str,
    /// The folder's name. Empty if another StorageClass provides the volume.
    pub folder: &'a str,
    /// Describes the cluster, revision and raft members that the data belongs to. `None` if Berth
    /// 0.8.0 or later has never opened the data.
    pub summary: Option<&'a Summary>,
    /// The server whose PVC is bound to this folder or volume, if there is one.
    pub server: Option<&'a Server>,
    /// The error from a server's last attempt to open the data, if that attempt failed.
    pub damage: Option<&'a str>,
}

/// All server data that the nodes and the running servers have reported.
pub struct Inventory<'a> {
    facts: &'a Facts,
    pub data: Vec<Data<'a>>,
    /// The newest raft cluster of this installation, with its latest known members. It is chosen
    /// from the operator's record, the ledger's copy in Kubernetes, and the data on the disks.
    /// `None` if Kubernetes has neither a recorded cluster nor a copy, and no server has just
    /// created a cluster.
    pub(crate) newest: Option<&'a Summary>,
}

impl<'a> Inventory<'a> {
    pub fn of(facts: &'a Facts) -> Self {
        let mut data = Vec::new();
        for (name, node) in facts.nodes.iter().filter(|(_, node)| !node.is_silent()) {
            data.extend(data_on(facts, name, node));
        }
        data.sort_by_key(|data| (data.node, data.folder));
        let copy = facts.copy.as_ref().map(|copy| &copy.summary);
        let recorded = facts.record.cluster.as_ref().or(copy);
        let installation = recorded.or_else(|| founded_cluster(facts, &data));
        let mut known = Vec::from_iter(copy.into_iter().chain(installation));
        let is_believed = |data: &&Data| {
            let is_dismissed = data.summary.is_some_and(|own| facts.is_decided(own));
            data.server.is_some() || facts.is_believed(&facts.nodes[data.node]) && !is_dismissed
        };
        known.extend(
            data.iter()
                .filter(is_believed)
                .flat_map(|data| data.summary),
        );
        known.retain(|own| installation.is_some_and(|reference| reference.is_related_to(own)));
        let newest = latest(known.iter().copied());
        // The ledger's backup copy in Kubernetes lists no raft members. So prefer a summary of the
        // same cluster that does list them.
        let is_same = |own: &&Summary| newest.is_some_and(|new| new.cluster_id == own.cluster_id);
        let with_members = known.iter().copied().filter(|own| !own.voters.is_empty());
        Self {
            facts,
            newest: latest(with_members.filter(is_same)).or(newest),
            data,
        }
    }

    /// Returns true if the summary belongs to this installation of Berth, even if a recovery has
    /// since replaced its cluster.
    pub(crate) fn is_ours(&self, summary: &Summary) -> bool {
        self.newest.is_some_and(|new| new.is_related_to(summary))
    }

    pub(crate) fn is_replaced(&self, summary: &Summary) -> bool {
        self.newest.is_some_and(|new| summary.is_replaced_by(new))
    }

    /// Checks whether `data` holds an unused ledger that an administrator might want to keep. If
    /// so, returns an identifier for that ledger.
    ///
    /// Before the raft cluster is created, this covers all data that is not bound to a server.
    /// Afterwards, it covers two kinds of ledger:
    /// - A ledger from an earlier installation.
    /// - A ledger that is newer than the current cluster, but was ignored because its node is not
    ///   allowed to run servers.
    pub fn other_ledger(&self, data: &Data) -> Option<String> {
        let Some(own) = data.summary else {
            let is_other = !self.facts.has_begun && data.server.is_none();
            return is_other.then(|| data.folder.to_owned());
        };
        let is_other = if self.facts.has_begun {
            self.newest.is_some_and(|new| {
                own.supersedes(new)
                    || !own.is_related_to(new) && own.founded_wall_ms < new.founded_wall_ms
            })
        } else {
            data.server.is_none()
        };
        is_other.then(|| ledger_id(own))
    }

    /// Returns the unused ledgers that an administrator still has to adopt or dismiss. Each entry
    /// is an identifier and a description.
    ///
    /// A PersistentVolume that is left over from an earlier server might contain such a ledger. So
    /// the volume is listed too, until its node has reported the volume's contents.
    pub fn undecided(&self) -> Vec<(String, String)> {
        let facts = self.facts;
        let mut all = Vec::new();
        for data in &self.data {
            let id = self.other_ledger(data);
            let id = id.filter(|_| !facts.decided.contains(data.folder));
            all.extend(id.map(|id| (id, data.to_string())));
        }
        for volume in &facts.retained {
            let node = volume.reported_by.as_ref();
            if !node.is_some_and(|node| has_reported(facts, node)) {
                let place = node.map_or(String::new(), |node| format!(" on node {node}"));
                let found = format!("the PersistentVolume {}{place} was a server's", volume.name);
                all.push((volume.name.clone(), found));
            }
        }
        all.retain(|(id, _)| !facts.decided.contains(id));
        all
    }

    /// Returns a finding that asks an administrator to adopt or dismiss a ledger that exists on
    /// disk but is not in use. Returns `None` if no ledger needs that decision.
    pub fn other_ledger_finding(&self) -> Option<Finding> {
        let (_, found) = self.undecided().into_iter().next()?;
        let cause =
            format!("another ledger of Berth exists, and may hold static addresses: {found}");
        Some(Finding::new(cause, [Fix::ContinueOtherLedger]))
    }
}

/// Returns the cluster on the PVC that the operator chose for a new cluster. The operator records a
/// cluster only after its leader has answered. Until then, this summary shows that the new
/// cluster's data belongs to this installation and is not lost.
fn founded_cluster<'a>(facts: &Facts, all: &[Data<'a>]) -> Option<&'a Summary> {
    let chosen = facts.record.bootstrap_claim.as_ref()?;
    let is_chosen = |data: &&Data| data.server.and_then(Server::claim_uid) == Some(chosen);
    all.iter().find(is_chosen)?.summary
}

/// Returns the server data that is stored on one node. Both the node and a server that runs there
/// can describe the data. The server's description is more recent, so it is preferred.
fn data_on<'a>(facts: &'a Facts, name: &'a str, node: &'a Node) -> Vec<Data<'a>> {
    let here = || facts.servers.iter().filter(|own| own.node() == Some(name));
    let describe = |folder: &'a str, summary: Option<&'a Summary>| Data {
        node: name,
        folder,
        summary: summary.filter(|own| !own.cluster_id.is_empty()),
        server: here().find(|server| server.volume().is_some() && server.folder() == folder),
        damage: summary
            .map(|own| own.damage.as_str())
            .filter(|text| !text.is_empty()),
    };
    let listed = |folders: &'a [Folder]| {
        let all = folders.iter();
        Vec::from_iter(all.map(|found| describe(&found.name, found.summary.as_ref())))
    };
    let Some((server, disk)) = here().find_map(|own| Some((own, own.disk.as_ref()?))) else {
        return listed(node.report.as_ref().map_or(&[], |report| &report.folders));
    };
    let mut all = listed(&disk.others);
    // A server also fails to open data on a read-only disk. Do not report that data as damaged,
    // because the problem is with the node.
    let is_read_only = node.report.as_ref().is_some_and(|own| own.is_read_only);
    if disk.state != State::Empty {
        let mut own = describe(server.folder(), disk.own.summary.as_ref());
        own.server = Some(server);
        if !is_read_only {
            own.damage = (disk.state == State::Unreadable).then_some(&disk.cause);
        }
        all.push(own);
    }
    all
}

/// Returns true if the node, or a server on it, has said which folders the node has.
pub(crate) fn has_reported(facts: &Facts, name: &str) -> bool {
    let mut here = facts.servers.iter().filter(|own| own.node() == Some(name));
    facts.nodes.get(name).is_some_and(|node| {
        !node.is_silent() && (node.report.is_some() || here.any(|own| own.disk.is_some()))
    })
}

impl<'a> Data<'a> {
    /// Returns the placement that gives this node and folder to `server`.
    pub(crate) fn placement(&self, server: &'a Server) -> Placement<'a> {
        Placement {
            server,
            node: self.node,
            folder: self.folder,
        }
    }
}

impl fmt::Display for Data<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let last_server = self.summary.map(|own| own.server.as_str());
        let server = self.server.map(|own| own.name.as_str()).or(last_server);
        write!(
            f,
            "node {} has data of {}",
            self.node,
            server.unwrap_or("a server")
        )?;
        if let Some(summary) = self.summary {
            write!(f, " from cluster {}", summary.cluster_id.escape_debug())?;
        }
        match self.damage {
            Some(damage) => write!(f, ", which cannot be read ({})", damage.escape_debug()),
            None => Ok(()),
        }
    }
}
