//! Builds the data directory of a single server at cluster version 7. Today's server cannot write
//! one, but the ledger still has that version's rules.

use berth_domain::Ledger;
use berth_domain::command::*;
use berth_domain::event::EventGroup;
use berth_domain::id::*;
use berth_domain::outcome::Outcome;
use berth_domain::row::Policy;
use berth_domain::version::V7;
use berth_raft::start::{BOOTSTRAP_INDEX, initialize_cluster};
use berth_store::Directory;
use berth_store::directory::Options;
use berth_testkit::process::{Cluster, Setup};
use berthd_replica::codec::SnapshotChunks;
use berthd_replica::history::record;
use berthd_replica::samples::{add_pod, create_vswitch, ip, key, proposal, register_node};
use std::error::Error;
use std::time::{SystemTime, UNIX_EPOCH};
use tempfile::TempDir;

const CLUSTER: &str = "dev-old";
const MEMBER: u64 = 1;
const NODE: &str = "worker-1";

/// The state of the directory's history: with or without the events that led to its ledger.
pub enum History {
    Kept,
    Expired,
}

/// A ledger with the vSwitch 10.8.0.0/24 and one node, and its history.
pub struct OldData {
    ledger: Ledger,
    groups: Vec<EventGroup>,
}

fn claim_name(pod: &str) -> ClaimName {
    ClaimName {
        cluster: key(pod).cluster,
        namespace: Namespace::new("shop").expect("a name"),
        identity: ClaimIdentity::Pod(PodName::new(pod).expect("a name")),
    }
}

impl OldData {
    pub fn new() -> Self {
        let mut old = Self {
            ledger: Ledger::new(ClusterId::new(CLUSTER).expect("a name")),
            groups: Vec::new(),
        };
        old.apply(Command::SetClusterVersion(SetClusterVersion { to: V7 }));
        old.apply(create_vswitch("pods", "10.8.0.0/24", 1_000).command);
        old.apply(register_node(NODE, 0).command);
        old
    }

    fn apply(&mut self, command: Command) -> Outcome {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let header = Header {
            ledger_time_ms: 1_000,
            wall_time_ms: now.expect("after 1970").as_millis() as u64,
        };
        let mut applied = self.ledger.apply(&header, vec![proposal(command)]);
        self.groups.extend(applied.groups);
        applied.answers.remove(0).result.expect("applied")
    }

    fn vswitch(&self) -> VSwitchId {
        self.ledger.vswitches().next().expect("a vSwitch").id
    }

    /// Creates a claim for a pod of the namespace `shop` in the cluster `one`.
    pub fn create_claim(&mut self, pod: &str, address: &str, policy: Policy) {
        self.apply(Command::CreateClaim(CreateClaim {
            name: claim_name(pod),
            vswitch: self.vswitch(),
            addresses: vec![ip(address)],
            policy,
            security_groups: Vec::new(),
        }));
    }

    /// Starts a pod with a new `delete` claim, and ends it by an agent's DEL. At this version, the
    /// claim's row then looks as if no pod had used it.
    pub fn leak_claim(&mut self, pod: &str, address: &str) {
        let node = self.ledger.nodes().next().expect("a node").id;
        let mut add = add_pod(pod, NODE, pod);
        let name = claim_name(pod);
        add.pod.namespace = name.namespace.clone();
        let Outcome::Session(session) = self.apply(Command::OpenSession(OpenSession {
            node,
            boot: add.boot.clone(),
            after: None,
            fences: true,
            fenced: Revision(0),
            long_lease: false,
        })) else {
            panic!("no session");
        };
        self.apply(Command::Bind(Bind {
            parameters: add.parameters(),
            key: add.key.clone().into(),
            node,
            boot: add.boot.clone(),
            invoked_at_ms: add.invoked_at_ms,
            pod: add.pod,
            vswitch: self.vswitch(),
            eni: None,
            addresses: vec![ip(address)],
            claim: BindClaim::New {
                name,
                policy: Policy::Delete,
            },
            session: None,
            owners: None,
            machine: None,
        }));
        self.apply(Command::Release(Release {
            key: add.key,
            node,
            boot: add.boot,
            invoked_at_ms: add.invoked_at_ms + 1,
            generation: None,
            proof: Proof::LinkGone { session },
            pod_gone: false,
        }));
        assert!(self.ledger.claims().all(|claim| claim.has_unknown_use()));
    }

    /// Writes the data directory, and starts today's server on it.
    pub fn start_server(self, history: History) -> (TempDir, Cluster) {
        let folder = TempDir::with_prefix("berth-old-").expect("a folder");
        let path = folder.path().join("directory");
        let options = Options {
            ballast_bytes: 0,
            ..Options::default()
        };
        Directory::build(&path, CLUSTER, MEMBER, options, |directory| {
            let (mut writer, _) = directory.history()?;
            let records = self.groups.iter();
            writer.append(
                records
                    .map(|group| record(BOOTSTRAP_INDEX, group))
                    .collect(),
            )?;
            writer.complete_through_index(BOOTSTRAP_INDEX);
            writer.commit()?;
            if let History::Expired = history {
                writer.drop_before(self.ledger.revision().0 + 1)?;
            }
            let chunks = SnapshotChunks::new(self.ledger.records());
            initialize_cluster(&mut directory.log()?, MEMBER, &[MEMBER], chunks)?;
            Ok::<(), Box<dyn Error>>(())
        })
        .expect("written");
        let cluster = Cluster::start_with(1, &Setup::default().on(&path)).expect("a server");
        (folder, cluster)
    }
}
