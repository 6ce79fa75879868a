//! A running virtual machine whose address was imported from another IPAM.

use crate::definitions::Site;
use crate::facts::Source;
use crate::harness::*;
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{self, IpamClaimFact, VmInstanceFact, WorkloadFact};

const ADDRESS: &str = "10.0.3.77";
const SOURCE: &str = "virt-launcher-db-a";
const TARGET: &str = "virt-launcher-db-b";
const RESTARTED: &str = "virt-launcher-db-c";

/// The machine web/db, imported on worker-1.
struct Machine {
    site: Site,
    facts: Source,
    interface: &'static str,
    /// As if the source pod had asked Berth.
    imported: v1::AllocateRequest,
}

fn object(name: &str) -> WorkloadFact {
    WorkloadFact {
        namespace: "web".into(),
        name: name.into(),
        ..Default::default()
    }
}

impl Machine {
    async fn import(interface: &'static str, names_claim: bool) -> Self {
        let mut site = Site::new().await;
        site.admin
            .register_node(node("worker-2"))
            .await
            .expect("a node");
        let mut imported = add(SOURCE);
        let key = imported.attachment.as_mut().expect("a key");
        (key.network, key.interface) = ("imported".into(), interface.into());
        let adopt = v1::AdoptAllocationRequest {
            change: vswitch("", "").change,
            attachment: imported.attachment.clone(),
            pod: imported.pod.clone(),
            node: imported.node.clone(),
            addresses: vec![ADDRESS.into()],
        };
        let mut client = v1::usage_client::UsageClient::new(site.berthd.channel().await);
        client.adopt_allocation(adopt).await.expect("adopted");
        let facts = Source::begin(&site.berthd, 1).await.expect("begun");
        let mut machine = Self {
            site,
            facts,
            interface,
            imported,
        };
        let mut claim = object("IPAMClaim/db.pods");
        claim.ipam_claim = Some(IpamClaimFact {
            network: "pods".into(),
            vm: "db".into(),
            ..Default::default()
        });
        machine.say(Report::Workload(claim)).await;
        machine.pod(SOURCE, names_claim).await;
        machine.instance(&[SOURCE], false).await;
        machine.say(Report::Synced(v1::FactsSynced {})).await;
        machine
    }

    async fn say(&mut self, report: Report) {
        self.facts.say(report).await.expect("taken");
    }

    /// Reports a pod that names the instance as its owner; its ADD on worker-1.
    async fn pod(&mut self, name: &str, names_claim: bool) -> v1::AllocateRequest {
        let reference = names_claim.then(|| (self.interface.to_owned(), "db.pods".to_owned()));
        let fact = v1::PodFact {
            namespace: "web".into(),
            name: name.into(),
            uid: format!("uid-of-{name}"),
            owner: "VirtualMachineInstance/db".into(),
            ipam_claims: reference.into_iter().collect(),
            ..Default::default()
        };
        self.say(Report::Pod(fact)).await;
        let mut request = add(name);
        request.attachment.as_mut().expect("a key").interface = self.interface.into();
        request
    }

    /// With two pods it migrates from the first to the second.
    async fn instance(&mut self, pods: &[&str], arrived: bool) {
        let mut fact = object("VirtualMachineInstance/db");
        fact.instance = Some(VmInstanceFact {
            uid: "instance".into(),
            node: "worker-1".into(),
            pod_uids: pods.iter().map(|pod| format!("uid-of-{pod}")).collect(),
            migration: pods.get(1).map(|target| v1::VmMigrationState {
                source_pod: pods[0].into(),
                target_pod: (*target).into(),
                arrived,
                failed: false,
            }),
        });
        self.say(Report::Workload(fact)).await;
    }

    async fn await_holder(&mut self, claim: &str, pod: &str) {
        let request = v1::GetClaimRequest {
            name: format!("main/web/{claim}"),
            stale: false,
        };
        eventually(claim, async || {
            let claim = self.site.admin.get_claim(request.clone()).await;
            claim.is_ok_and(|claim| claim.get_ref().holder_pod == pod)
        })
        .await;
    }

    /// Returns the target's ADD.
    async fn migrate(&mut self, claim: &str) -> v1::AllocateRequest {
        let mut target = self.pod(TARGET, claim.starts_with("ipamclaim=")).await;
        target.node = "worker-2".into();
        self.instance(&[SOURCE, TARGET], false).await;
        assert_eq!(self.site.given(target.clone()).await, ADDRESS);
        self.await_holder(claim, SOURCE).await;
        self.instance(&[SOURCE, TARGET], true).await;
        self.await_holder(claim, TARGET).await;
        self.site.end(&self.imported).await;
        target
    }
}

/// Promise: the address survives the first migration on the pod network, and goes to an IPAMClaim that only the target names.
#[tokio::test]
async fn the_first_migration_keeps_the_address() {
    for (interface, claim) in [("eth0", "vm=db"), ("net1", "ipamclaim=db.pods")] {
        Machine::import(interface, false).await.migrate(claim).await;
    }
}

/// Promise: the IPAMClaim that the running pod names takes its address without any ADD.
#[tokio::test]
async fn an_ipam_claim_takes_the_address() {
    let mut machine = Machine::import("net1", true).await;
    machine.await_holder("ipamclaim=db.pods", SOURCE).await;
    machine.migrate("ipamclaim=db.pods").await;
}

/// Promise: without an IPAMClaim the machine keeps its secondary address too, and an IPAMClaim that comes later inherits it.
#[tokio::test]
async fn a_later_ipam_claim_inherits_the_address() {
    let mut machine = Machine::import("net1", false).await;
    let target = machine.migrate("vm=db@net1").await;
    let del = v1::ReleaseRequest {
        attachment: target.attachment,
        node: target.node,
        ..del("")
    };
    machine.site.allocator.release(del).await.expect("released");
    let restarted = machine.pod(RESTARTED, true).await;
    machine.instance(&[RESTARTED], false).await;
    assert_eq!(machine.site.given(restarted).await, ADDRESS);
    machine.await_holder("ipamclaim=db.pods", RESTARTED).await;
}

/// Promise (negative control): a pod that the instance does not list gets no imported address.
#[tokio::test]
async fn an_unlisted_pod_gets_nothing() {
    let mut machine = Machine::import("net1", false).await;
    machine.instance(&[SOURCE, TARGET], false).await;
    let mut forged = machine.pod("virt-launcher-db-x", false).await;
    (forged.node, forged.deadline_ms) = ("worker-2".into(), 2_000);
    let said = machine.site.refused(forged).await.message;
    assert!(said.contains("does not list this pod"), "{said}");
}
