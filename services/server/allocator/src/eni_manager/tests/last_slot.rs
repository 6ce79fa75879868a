//! Slots that remember their pods' names.

use super::shared::template;
use super::world::{Play, told};
use crate::claims::{Inputs, Sweep};
use berth_domain::command::{Command, SetClaimTemplate};
use berth_domain::id::{ClaimIdentity, WorkloadName};
use berth_domain::row::{ClaimTemplate, LabelSelector, Overflow, Policy};
use berth_proto::v1::{self, facts_report::Report};
use berthd_facts::Session;
use berthd_replica::samples::{add_pod, del, ip};

const DB: &str = "StatefulSet/db";

/// A template of three slots for the label app=db, and the StatefulSet db with three replicas.
struct Site {
    play: Play,
    session: Session,
    /// The pod of each sandbox so far. A sandbox is named after its index.
    started: Vec<&'static str>,
}

impl Site {
    fn new(workload: &str) -> Self {
        let mut play = Play::new();

        let answer = play.apply(Command::SetClaimTemplate(SetClaimTemplate {
            template: ClaimTemplate {
                workload: WorkloadName::new(workload).expect("a name"),
                selector: LabelSelector::parse("app=db").ok(),
                policy: Policy::OnScaleDown,
                ..template(3, Overflow::Wait)
            },
            addresses: ["10.0.0.50", "10.0.0.51", "10.0.0.52"].map(ip).into(),
            adopted: Vec::new(),
        }));
        answer.result.expect("accepted");
        let session = play.begin_facts();
        let mut site = Self {
            play,
            session,
            started: Vec::new(),
        };
        site.scale(DB, 0, 3);
        site.say(Report::Synced(v1::FactsSynced {}));
        site
    }

    fn say(&mut self, report: Report) {
        self.play.say(&mut self.session, report);
    }

    fn scale(&mut self, set: &str, first_ordinal: u32, replicas: u32) {
        self.say(Report::Workload(v1::WorkloadFact {
            namespace: "web".into(),
            name: set.into(),
            first_ordinal,
            replicas,
            ..Default::default()
        }));
    }

    /// The pod's slot; none = it waits.
    fn start(&mut self, pod: &'static str, owner: &str) -> Option<u32> {
        let request = add_pod(&format!("c{}", self.started.len()), "n1", pod);
        self.say(Report::Pod(v1::PodFact {
            owner: owner.into(),
            uid: request.pod.uid.to_string(),
            ..fact(pod)
        }));
        let mut answer = self.play.add(request);
        self.started.push(pod);
        self.play.settle();
        match told(&mut answer)?
            .expect("bound")
            .claim
            .expect("static")
            .identity
        {
            ClaimIdentity::Slot { number, .. } => Some(number),
            other => panic!("{other} is no slot"),
        }
    }

    fn delete(&mut self, pod: &str) {
        let index = self
            .started
            .iter()
            .rposition(|one| *one == pod)
            .expect("started");
        drop(self.play.del(del(&format!("c{index}"), "n1")));
        self.play.settle();
        self.play.clock.advance(3_000);
        self.say(Report::Pod(v1::PodFact {
            gone: true,
            ..fact(pod)
        }));
    }

    /// Starts three pods in order, and deletes them.
    fn run_once(&mut self, owner: &str) {
        let pods = ["db-0", "db-1", "db-2"];
        assert_eq!(pods.map(|pod| self.start(pod, owner)), [0, 1, 2].map(Some));
        for pod in pods {
            self.delete(pod);
        }
    }
}

fn fact(pod: &str) -> v1::PodFact {
    v1::PodFact {
        namespace: "web".into(),
        name: pod.into(),
        labels: [("app".into(), "db".into())].into(),
        ..Default::default()
    }
}

/// Promise: a pod of any controller that keeps names gets its slot again. The control uses
/// pods with generated names.
#[test]
fn a_name_gets_its_last_slot() {
    for (owner, slot) in [("StrimziPodSet/db", 2), ("Deployment/db", 0)] {
        let mut site = Site::new(owner);
        site.run_once(owner);
        assert_eq!(site.start("db-2", owner), Some(slot), "{owner}");
    }
}

/// Promise: a pod that is restored without its owner gets its slot, even if the template names that owner.
#[test]
fn a_restored_pod_gets_its_slot() {
    for workload in ["", DB] {
        let mut site = Site::new(workload);
        site.run_once(DB);
        assert_eq!(site.start("db-2", ""), Some(2));
    }
}

/// Promise: when the first ordinal rises, pods keep their slots, and a new pod gets the retired one's.
#[test]
fn a_new_first_ordinal_moves_no_pod() {
    let mut site = Site::new(DB);
    site.run_once(DB);
    site.scale(DB, 1, 3);
    let slots = ["db-3", "db-2", "db-1"].map(|pod| site.start(pod, DB));
    assert_eq!(slots, [0, 2, 1].map(Some));
}

/// Promise: a second StatefulSet takes no slot from a pod that restarts. Control: it takes the slot of one that was scaled away.
#[test]
fn two_sets_share_a_template() {
    for (replicas, slot) in [(3, None), (2, Some(2))] {
        let mut site = Site::new("");
        site.run_once(DB);
        site.scale(DB, 0, replicas);
        site.scale("StatefulSet/kv", 0, 1);
        assert_eq!(site.start("kv-0", "StatefulSet/kv"), slot);
    }
}

/// Promise: `scale-down` ends the retired pod's slot, and not the one with the highest number.
#[test]
fn scale_down_follows_the_pod() {
    let mut site = Site::new(DB);
    site.run_once(DB);
    site.scale(DB, 1, 2);
    let play = &mut site.play;
    let mut sweep = Sweep::default();
    for ledger_ms in [10_000, 40_000] {
        let inputs = Inputs {
            view: &play.view,
            facts: &play.facts,
            ledger_ms,
        };
        for due in sweep.advance(&inputs) {
            play.apply(due.command);
        }
    }
    let kept = Vec::from_iter(
        play.ledger
            .claims()
            .map(|row| row.name.identity.to_string()),
    );
    assert_eq!(kept, ["web#1", "web#2"]);
}
