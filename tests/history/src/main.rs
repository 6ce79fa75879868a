//! `berth-long-history DIRECTORY EVENTS` writes the data directory of a server that has run for a week, for the benchmark.
//! Pods replace each other in sixteen /16s, under the load tester's names. A rare job has a namespace and a vSwitch of its own.
//!
//! Knows nothing of gRPC or actors: the shipped ledger and history store write it, many times faster than a server would.

use berth_domain::Ledger;
use berth_domain::address::{NetworkKind, Subnet};
use berth_domain::command::*;
use berth_domain::id::*;
use berth_raft::start::{BOOTSTRAP_INDEX, initialize_cluster};
use berth_store::directory::{Directory, Options};
use berth_store::history::HistoryWriter;
use berthd_replica::codec::SnapshotChunks;
use berthd_replica::history::record;
use berthd_replica::versions::server_proposal;
use std::net::Ipv4Addr;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const SUBNETS: u64 = 16;
const HOSTS: u64 = 65_534;
const PODS_PER_NODE: u64 = 180;
const WEEK_MS: u64 = 7 * 86_400_000;
const PODS_PER_ENTRY: u64 = 16;
/// The rare job runs so often in the week.
const JOBS: u64 = 300;
const COMMIT_EVENTS: usize = 8_192;
const BOOT: &str = "5b1c9d0e-7f42-4a86-9d13-2c60f7e8ab94";

struct Week {
    ledger: Ledger,
    history: HistoryWriter,
    events: u64,
    began_wall_ms: u64,
}

fn main() -> Result<()> {
    let [_, path, events] = &std::env::args().collect::<Vec<_>>()[..] else {
        return Err("usage: berth-long-history DIRECTORY EVENTS".into());
    };
    let fill = |directory: &Directory| -> Result<()> {
        let mut week = Week {
            ledger: Ledger::new(ClusterId::new("dev-week")?),
            history: directory.history()?.0,
            events: events.parse()?,
            began_wall_ms: berthd_leader::wall_clock::now_wall_ms() - WEEK_MS,
        };
        week.live()?;
        week.history.complete_through_index(BOOTSTRAP_INDEX);
        week.history.commit()?;
        initialize_cluster(
            &mut directory.log()?,
            1,
            &[1],
            SnapshotChunks::new(week.ledger.records()),
        )?;
        Ok(())
    };
    Directory::build(path.as_ref(), "dev-week", 1, Options::default(), fill).map(drop)
}

impl Week {
    fn live(&mut self) -> Result<()> {
        let pods = self.events * 9 / 100;
        self.apply([Ok(Command::SetClusterVersion(SetClusterVersion {
            to: berth_domain::version::supported_versions().highest,
        }))])?;
        self.apply((0..SUBNETS).map(vswitch))?;
        self.apply((0..(pods / PODS_PER_NODE + 1).next_multiple_of(SUBNETS)).map(node))?;
        let vswitches: Vec<VSwitchId> = self.ledger.vswitches().map(|row| row.id).collect();
        let nodes: Vec<NodeId> = self.ledger.nodes().map(|row| row.id).collect();
        let on = |pod: u64| nodes[pod as usize % nodes.len()];
        let mut next = 0..PODS_PER_ENTRY;
        let mut jobs = 0;
        while self.ledger.revision().0 < self.events {
            if self.ledger.revision().0 * JOBS > self.events * (jobs + 1) {
                self.run_job(jobs)?;
                jobs += 1;
            }
            let dels = next
                .clone()
                .filter_map(|pod| pod.checked_sub(pods))
                .map(|pod| release(pod, on(pod)));
            let adds = next
                .clone()
                .map(|pod| bind(pod, on(pod), vswitches[(pod % SUBNETS) as usize]));
            self.apply(
                dels.chain(adds)
                    .chain([Ok(Command::Expire(Expire { limit: 512 }))]),
            )?;
            next = next.end..next.end + PODS_PER_ENTRY;
        }
        Ok(())
    }

    /// Its few events lie all over the history, so only an index finds them quickly.
    fn run_job(&mut self, number: u64) -> Result<()> {
        if number == 0 {
            self.apply([job_vswitch(), job_node()])?;
        }
        let node = self
            .ledger
            .nodes()
            .map(|row| row.id)
            .max()
            .ok_or("no node")?;
        let vswitch = self
            .ledger
            .vswitches()
            .map(|row| row.id)
            .max()
            .ok_or("no vSwitch")?;
        let pod = self.events + number;
        let mut add = bind(pod, node, vswitch)?;
        if let Command::Bind(bind) = &mut add {
            bind.pod.namespace = Namespace::new("rare")?;
            bind.pod.name = PodName::new(&format!("rare-{number}"))?;
            bind.addresses =
                vec![Ipv4Addr::from_bits(172 << 24 | 16 << 16 | (number as u32 + 1)).into()];
        }
        self.apply([Ok(add), release(pod, node)])
    }

    fn apply(&mut self, commands: impl IntoIterator<Item = Result<Command>>) -> Result<()> {
        let ledger_time_ms = WEEK_MS * self.ledger.revision().0 / self.events;
        let header = Header {
            ledger_time_ms,
            wall_time_ms: self.began_wall_ms + ledger_time_ms,
        };
        let proposals = commands
            .into_iter()
            .map(|command| Ok(server_proposal("", command?)));
        let applied = self
            .ledger
            .apply(&header, proposals.collect::<Result<_>>()?);
        applied
            .answers
            .into_iter()
            .try_for_each(|answer| answer.result.map(drop))?;
        self.history.append(
            applied
                .groups
                .iter()
                .map(|group| record(0, group))
                .collect(),
        )?;
        if self.history.buffered() >= COMMIT_EVENTS {
            self.history.commit()?;
        }
        Ok(())
    }
}

fn vswitch(number: u64) -> Result<Command> {
    Ok(Command::CreateVSwitch(CreateVSwitch {
        name: VSwitchName::new(&format!("load-{number}"))?,
        zone: Zone::new(&format!("load-zone-{number}"))?,
        ipv4: Some(Subnet {
            cidr: format!("10.{number}.0.0/16").parse()?,
            gateway: None,
        }),
        ipv6: None,
        exclusions: Vec::new(),
        cooling_ms: 1_000,
        kind: NetworkKind::Routed,
        cloud: None,
        lease: false,
        overlay_fencing: false,
        outside: Default::default(),
    }))
}

/// The names are those of another load test, since the load tester refuses a cluster that others use.
fn job_vswitch() -> Result<Command> {
    let mut command = vswitch(0)?;
    if let Command::CreateVSwitch(create) = &mut command {
        create.name = VSwitchName::new("storm-0")?;
        create.zone = Zone::new("storm-zone-0")?;
        create.ipv4 = Some(Subnet {
            cidr: "172.16.0.0/16".parse()?,
            gateway: None,
        });
    }
    Ok(command)
}

fn job_node() -> Result<Command> {
    let mut command = node(999_999)?;
    if let Command::RegisterNode(register) = &mut command {
        register.name = NodeName::new("storm-node-000")?;
        register.identity = NodeIdentity::new("machine-of-storm-node-000")?;
        register.zone = Zone::new("storm-zone-0")?;
    }
    Ok(command)
}

fn node(number: u64) -> Result<Command> {
    Ok(Command::RegisterNode(RegisterNode {
        name: NodeName::new(&format!("load-node-{number:03}"))?,
        identity: NodeIdentity::new(&format!("machine-of-load-node-{number:03}"))?,
        zone: Zone::new(&format!("load-zone-{}", number % SUBNETS))?,
        instance_type: InstanceType::new("")?,
        eni_slots: 0,
        addresses_per_eni: 0,
        warm_target: 0,
        pool: None,
        joined: false,
    }))
}

/// As random as a runtime's, so that it compresses no better.
fn key(pod: u64) -> Result<AttachmentKey> {
    Ok(AttachmentKey {
        cluster: ClusterName::new("default")?,
        network: NetworkName::new("pod-network")?,
        container: ContainerId::new(&blake3::hash(&pod.to_le_bytes()).to_hex())?,
        interface: InterfaceName::new("eth0")?,
    })
}

fn bind(pod: u64, node: NodeId, vswitch: VSwitchId) -> Result<Command> {
    let address = Ipv4Addr::from_bits(
        (10 << 24 | (pod % SUBNETS) << 16 | (1 + pod / SUBNETS % HOSTS)) as u32,
    );
    let key = key(pod)?;
    Ok(Command::Bind(Bind {
        pod: PodIdentity {
            namespace: Namespace::new("load-pods")?,
            name: PodName::new(&format!("week-{pod}"))?,
            uid: PodUid::new(&key.container.as_str()[..36])?,
        },
        key: key.into(),
        node,
        boot: BootId::new(BOOT)?,
        invoked_at_ms: pod,
        vswitch,
        eni: None,
        addresses: vec![address.into()],
        claim: BindClaim::None,
        parameters: [0; 16],
        session: None,
        owners: None,
        machine: None,
    }))
}

fn release(pod: u64, node: NodeId) -> Result<Command> {
    Ok(Command::Release(Release {
        key: key(pod)?,
        node,
        boot: BootId::new(BOOT)?,
        invoked_at_ms: pod + 1,
        generation: None,
        proof: Proof::Del,
        pod_gone: false,
    }))
}
