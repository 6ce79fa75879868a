use crate::apply::testing::jobs::*;
use crate::apply::testing::*;
use crate::command::*;
use crate::id::*;
use crate::outcome::Refusal;
use crate::row::*;

const AT: &str = "10.1.0.5";

/// Two nodes whose pods have ENIs of their own, and a static pod on the first.
struct Exclusive {
    cloud: Cloudy,
    nodes: [NodeId; 2],
    eni: EniNumber,
    claim: ClaimId,
    generation: Generation,
}

impl Exclusive {
    fn new() -> Self {
        let mut cloud = Cloudy::new();
        let nodes = [5, 6].map(|n| {
            cloud.world.node(RegisterNode {
                eni_slots: 1,
                addresses_per_eni: 1,
                ..register_node(&format!("worker-{n}"), &format!("i-{n}"))
            })
        });
        cloud.node = nodes[0];
        let eni = cloud.in_use(&[AT]);
        let mut bind = cloud.world.add("a", AT);
        bind.node = nodes[0];
        bind.vswitch = cloud.vswitch;
        bind.eni = Some(name("eni-1", EniId::new));
        bind.claim = BindClaim::New {
            name: claim_name("pod-a"),
            policy: Policy::Never,
        };
        let held = cloud.world.bind(bind);
        Self {
            cloud,
            nodes,
            eni,
            claim: held.claim.expect("static"),
            generation: held.generation,
        }
    }

    fn end_pod(&mut self) {
        let mut del = self.cloud.world.del("a");
        del.node = self.nodes[0];
        assert!(self.cloud.world.release(del));
    }

    fn begin(&mut self, node: NodeId, plan: Plan) -> JobId {
        self.cloud.node = node;
        self.cloud.begin(plan)
    }

    fn come(&self, holder: Option<Generation>) -> Plan {
        let eni = self.eni;
        Plan::MoveEni { eni, holder }
    }

    fn claim_generation(&self) -> Generation {
        let claim = self.cloud.world.ledger.claim(self.claim);
        claim.expect("it stays").generation
    }

    fn held_on(&self) -> Option<OnEni> {
        match self.cloud.world.state(AT) {
            Some(AddressState::Held { claim, on }) if claim == self.claim => on,
            other => panic!("{other:?}"),
        }
    }

    fn row(&self) -> Eni {
        let row = self.cloud.world.ledger.eni(self.eni);
        (**row.expect("it stays")).clone()
    }

    fn is_on(&self, node: NodeId) -> bool {
        self.held_on().is_some_and(|on| on.node == node) && self.row().node == node
    }
}

/// Promise: the ENI comes with its address, which is the job's until the cloud has it there; until it has left its node it takes a slot on both.
#[test]
fn it_comes_with_its_address() {
    let mut own = Exclusive::new();
    let [old, new] = own.nodes;
    own.cloud.node = new;
    let address = ip(AT);
    let living = own.cloud.refused(own.come(None));
    assert_eq!(living, Refusal::Taken { address });
    own.end_pod();
    let job = own.begin(new, own.come(None));
    let reserved = AddressState::Reserved { node: new, job };
    assert_eq!(own.cloud.world.state(AT), Some(reserved));
    for node in own.nodes {
        own.cloud.node = node;
        let full = own.cloud.refused(own.cloud.create(&["10.1.0.7"]));
        assert!(matches!(full, Refusal::NoEniSlot { .. }), "{full}");
    }
    own.cloud.through(job, [Report::Accepted, Report::Detached]);
    assert_eq!(own.cloud.job(job).step, Step::Attach);
    own.begin(old, own.cloud.create(&["10.1.0.7"]));
    own.cloud.through(job, [Report::Accepted, Report::Attached]);
    assert!(own.is_on(new));
}

/// Promise: from a deleted pod it is taken by its bind alone, and stands where the new one is only after it has left the old one.
#[test]
fn it_is_taken_from_a_deleted_pod() {
    let mut own = Exclusive::new();
    let new = own.nodes[1];
    own.cloud.node = new;
    let stale = own.cloud.refused(own.come(Some(Generation(1))));
    assert!(matches!(stale, Refusal::Taken { .. }), "{stale}");
    let job = own.begin(new, own.come(Some(own.generation)));
    assert_eq!(own.cloud.world.ledger.allocation(&key("a")), None);
    own.cloud.through(job, [Report::Detached, Report::Attached]);
    assert!(own.is_on(new));
}

/// Promise: what the cloud does not let onto a node waits on nothing, takes no slot, and needs one call to come to the next.
#[test]
fn refused_it_waits_on_nothing() {
    let mut own = Exclusive::new();
    own.end_pod();
    let [old, new] = own.nodes;
    let job = own.begin(new, own.come(None));
    own.cloud
        .through(job, [Report::Detached, refused(Cause::Quota)]);
    assert!(own.is_on(NO_NODE));
    assert_eq!(own.row().state, EniState::Kept);
    let job = own.begin(new, own.cloud.create(&["10.1.0.7"]));
    own.cloud.through(job, [refused(Cause::Quota)]);
    let job = own.begin(old, own.come(None));
    assert_eq!(own.cloud.job(job).step, Step::Attach);
    // It does not come about: it may be half there, and leaves again.
    own.cloud
        .through(job, [Report::Accepted, refused(Cause::WrongState)]);
    assert_eq!(own.cloud.job(job).step, Step::Detach);
    own.cloud.through(job, [Report::Detached]);
    assert!(own.is_on(NO_NODE));
}

/// Promise: a static pod's ENI outlives its node, also on its way there; it goes when the claim is gone.
#[test]
fn it_outlives_its_node() {
    let mut own = Exclusive::new();
    let [old, new] = own.nodes;
    let remove = |node| {
        Command::RemoveNode(RemoveNode {
            node,
            confirmed_dead: true,
        })
    };
    own.cloud.world.done(remove(old));
    let job = own.cloud.world.ledger.jobs().next().expect("it leaves").id;
    own.cloud.through(job, [Report::Detached]);
    assert!(own.is_on(NO_NODE));
    let job = own.begin(new, own.come(None));
    own.cloud.through(job, [Report::Accepted]);
    own.cloud.world.done(remove(new));
    assert_eq!(own.cloud.job(job).step, Step::Detach);
    own.cloud.through(job, [Report::Detached]);
    assert!(own.is_on(NO_NODE));
    own.cloud.world.done(Command::DeleteClaim(DeleteClaim {
        claim: own.claim,
        override_holder: false,
        policy_fired: false,
    }));
    let plan = Plan::DeleteEni {
        eni: own.eni,
        trunk_too: false,
    };
    own.cloud.node = NO_NODE;
    let cooling = own.cloud.refused(plan.clone());
    assert!(matches!(cooling, Refusal::Taken { .. }), "{cooling}");
    own.cloud.world.now_ms += COOLING_MS;
    own.cloud.world.expire();
    let job = own.cloud.begin(plan);
    own.cloud.through(job, [Report::Accepted, Report::Deleted]);
    assert_eq!(own.cloud.world.ledger.eni(own.eni), None);
}

/// Promise: while a detach that nobody heard the end of may still come, the ENI does not go back to where it would be cut off.
#[test]
fn a_late_detach_is_heeded() {
    let mut own = Exclusive::new();
    own.end_pod();
    let [old, new] = own.nodes;
    let job = own.begin(new, own.come(None));
    own.cloud
        .through(job, [Report::Unknown, Report::Detached, Report::Attached]);
    own.cloud.node = old;
    let late = own.cloud.refused(own.come(None)).to_string();
    assert!(late.contains("a delayed cloud API call"), "{late}");
    own.cloud.world.now_ms += CALL_LIFE_MS;
    own.begin(old, own.come(None));
}

/// Promise: after a restore nobody takes an ENI that can move for being where it was at the backup: without a pod it is kept, and one on which a
/// pod lives is where that is.
#[test]
fn after_a_restore_it_is_where_its_pod_is() {
    for lives in [true, false] {
        let mut own = Exclusive::new();
        own.end_pod();
        let (world, new) = (&mut own.cloud.world, own.nodes[1]);
        world.done(Command::Recover(Recover {
            cluster: name("other", ClusterId::new),
            kind: RecoveryKind::Restored,
            revision_jump: crate::apply::JUMP_MIN,
            unknown_nodes: false,
        }));
        assert!(own.is_on(NO_NODE));
        let world = &mut own.cloud.world;
        let bind = world.add("b", AT);
        let live = Live {
            key: (*bind.key).clone(),
            boot: bind.boot.clone(),
            invoked_at_ms: bind.invoked_at_ms,
            pod: PodIdentity {
                name: name("pod-a", PodName::new),
                ..bind.pod
            },
            eni: Some(name("eni-1", EniId::new)),
            addresses: bind.addresses,
            bind: None,
        };
        let nodes: Vec<NodeId> = world.ledger.nodes().map(|node| node.id).collect();
        for node in nodes {
            let is_here = lives && node == new;
            world.done(Command::ConfirmNode(ConfirmNode {
                node,
                word: Word::Report,
                live: { is_here.then(|| live.clone()) }.into_iter().collect(),
            }));
        }
        world.done(Command::NoteCloud(NoteCloud::TakeOver));
        let node = if lives { new } else { NO_NODE };
        assert_eq!(own.row().node, node);
        let job = if lives {
            own.begin(own.nodes[0], own.come(Some(own.claim_generation())))
        } else {
            own.begin(own.nodes[0], own.come(None))
        };
        let from = own.cloud.job(job).from.clone().map(|from| from.node);
        assert_eq!(from, lives.then_some(new));
    }
}

/// Promise: a pod's own ENI is made on a node's trunk only, takes no slot, has the VLAN id that the cloud says, and another one on the next node's; the
/// trunk stays as long as one is on it.
#[test]
fn a_member_comes_to_another_trunk() {
    let mut cloud = Cloudy::new();
    cloud.world.vswitch = cloud.vswitch;
    let claim = cloud.world.claim(AT, Policy::Never);
    let of_kind = |cloud: &Cloudy, kind: EniKind, at: &str| match cloud.create(&[at]) {
        Plan::CreateEni {
            vswitch,
            security_groups,
            addresses,
            ..
        } => Plan::CreateEni {
            vswitch,
            kind,
            security_groups,
            addresses,
            has_own_groups: false,
        },
        other => other,
    };
    let member = of_kind(&cloud, EniKind::Member, AT);
    let none = cloud.refused(member.clone());
    assert!(
        matches!(none, Refusal::NotFound { what: "trunk", .. }),
        "{none}"
    );
    let far = cloud.world.node(RegisterNode {
        eni_slots: 1,
        addresses_per_eni: 3,
        ..register_node("worker-7", "i-7")
    });
    let near = cloud.node;
    let made = |number: u8, at: &str| Report::Created {
        eni: name(&format!("eni-{number}"), EniId::new),
        mac: name("00:16:3e:00:00:01", MacAddress::new),
        addresses: vec![ip(at)],
    };
    for (number, node, at) in [(7, near, "10.1.0.20"), (8, far, "10.1.0.21")] {
        cloud.node = node;
        let job = cloud.begin(of_kind(&cloud, EniKind::Trunk, at));
        cloud.through(job, [made(number, at), Report::Attached]);
    }
    cloud.node = near;
    let trunk = cloud
        .world
        .ledger
        .enis_of(near)
        .next()
        .expect("there")
        .number;
    let job = cloud.begin(member);
    let eni = cloud.job(job).eni;
    let on = |vlan| [Report::Accepted, Report::AttachedToTrunk { vlan }];
    cloud.through(job, [made(9, AT)]);
    cloud.through(job, on(1));
    assert_eq!(cloud.world.ledger.eni(eni).expect("there").vlan, Some(1));
    assert_eq!(cloud.world.ledger.eni_slots_used(near), 1);
    let trunk_too = true;
    let used = cloud.refused(Plan::DeleteEni {
        eni: trunk,
        trunk_too,
    });
    assert!(matches!(used, Refusal::InUse { .. }), "{used}");
    cloud.node = far;
    let job = cloud.begin(Plan::MoveEni { eni, holder: None });
    assert_eq!(cloud.world.ledger.eni(eni).expect("there").vlan, None);
    cloud.through(job, [Report::Accepted, Report::Detached]);
    cloud.through(job, on(4));
    let row = cloud.world.ledger.eni(eni).expect("there");
    assert_eq!((row.node, row.vlan), (far, Some(4)));
    let held = cloud.world.state(AT);
    assert!(
        matches!(held, Some(AddressState::Held { claim: of, on: Some(on) }) if of == claim && on.node == far)
    );
}
