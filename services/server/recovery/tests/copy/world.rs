//! A ledger with one vSwitch and one node.

use berth_conventions::rebuild::CURRENT;
use berth_domain::Ledger;
use berth_domain::command::*;
use berth_domain::id::*;
use berth_domain::row::Policy;
use berth_domain::version::V12;
use berthd_replica::backup::copy::encode;
use berthd_replica::samples::{add, boot, create_vswitch, key, proposal, register_node};
use prost::Message;
use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use tempfile::TempDir;

pub const WALL_MS: u64 = 1_800_000_000_000;

#[derive(Clone)]
pub struct World {
    pub ledger: Ledger,
}

pub fn address(number: u32) -> IpAddr {
    Ipv4Addr::from(0x0a00_0000 + number).into()
}

pub fn claim_name(pod: &str) -> ClaimName {
    let request = add(pod, "n1");
    ClaimName {
        cluster: request.key.cluster,
        namespace: request.pod.namespace,
        identity: ClaimIdentity::Pod(request.pod.name),
    }
}

impl World {
    pub fn new() -> Self {
        let mut world = Self {
            ledger: Ledger::new(ClusterId::new("first").expect("an id")),
        };
        world.apply(Command::SetClusterVersion(SetClusterVersion { to: V12 }));
        world.apply(create_vswitch("pods", "10.0.0.0/12", 1_000).command);
        world.apply(register_node("n1", 0).command);
        world
    }

    /// Each command comes some seconds after the last, so that addresses have cooled.
    pub fn apply(&mut self, command: Command) {
        let ledger_time_ms = self.ledger.ledger_time_ms() + 3_001;
        let header = Header {
            ledger_time_ms,
            wall_time_ms: WALL_MS + ledger_time_ms,
        };
        let applied = self.ledger.apply(&header, vec![proposal(command)]);
        applied.answers[0].result.as_ref().expect("accepted");
    }

    pub fn node(&self) -> NodeId {
        self.ledger.nodes().next().expect("a node").id
    }

    fn bind(&mut self, pod: &str, number: u32, claim: BindClaim) {
        let vswitch = self.ledger.vswitches().next().expect("a vSwitch").id;
        self.apply(Command::Bind(Bind {
            key: key(pod).into(),
            node: self.node(),
            boot: boot(),
            invoked_at_ms: self.ledger.ledger_time_ms(),
            pod: add(pod, "n1").pod,
            vswitch,
            eni: None,
            addresses: vec![address(number)],
            claim,
            parameters: [0; 16],
            session: None,
            owners: None,
            machine: None,
        }));
    }

    pub fn start(&mut self, pod: &str, number: u32) {
        self.bind(pod, number, BindClaim::None);
    }

    pub fn start_static(&mut self, pod: &str, number: u32) {
        let name = claim_name(pod);
        let claim = match self.ledger.claim_named(&name) {
            Some(claim) => BindClaim::Existing(claim.id),
            None => BindClaim::New {
                name,
                policy: Policy::Never,
            },
        };
        self.bind(pod, number, claim);
    }

    pub fn stop(&mut self, pod: &str) {
        self.apply(Command::Release(Release {
            key: key(pod),
            node: self.node(),
            boot: boot(),
            invoked_at_ms: self.ledger.ledger_time_ms(),
            generation: None,
            proof: Proof::Del,
            pod_gone: true,
        }));
        self.apply(Command::Expire(Expire { limit: 100 }));
    }

    pub fn parts(&self) -> Vec<Vec<u8>> {
        encode(&self.ledger, &BTreeSet::new()).1
    }

    /// The copy as a pod has mounted it.
    pub fn mounted(&self) -> TempDir {
        let folder = TempDir::new().expect("a folder");
        let (mut copy, parts) = encode(&self.ledger, &[key("any").cluster].into());
        copy.slot = "a".into();
        fs::write(folder.path().join(CURRENT), copy.encode_to_vec()).expect("written");
        for (number, part) in parts.iter().enumerate() {
            fs::write(folder.path().join(format!("a-{number}")), part).expect("written");
        }
        folder
    }
}
