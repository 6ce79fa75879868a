use super::*;
use crate::eni_model::{AddressKind, EniUsage, NodeEnis, Primary, Shortage, Status, Step};
use berth_domain::capacity::NodeMode;
use berth_domain::row::{EniState, NodePool, VSwitchChoice};

mod slots;

const H: VSwitchId = VSwitchId(1);
const I: VSwitchId = VSwitchId(2);

fn groups(name: &str) -> Vec<SecurityGroup> {
    vec![SecurityGroup::new(name).expect("a name")]
}

/// In a pool of H and I. Each ENI is old, ordinary and in H, with so many pods and warm addresses; its number is its index.
fn node(eni_slots: u32, addresses_per_eni: u32, enis: &[(u32, u32)]) -> Inventory {
    let pool = NodePool {
        id: NodePoolId(1),
        name: NodePoolName::new("web").expect("a name"),
        mode: NodeMode::Shared,
        vswitches: vec![H, I],
        draining: Vec::new(),
        choice: VSwitchChoice::Ordered,
        security_groups: Vec::new(),
        idle: Default::default(),
        blocked: Vec::new(),
        eni_tags: Vec::new(),
        acceleration: false,
        network_policy: false,
        network_policy_exempt: false,
    };
    let mut model = NodeEnis::new(NodeSpec {
        name: NodeName::new("n1").expect("a name"),
        zone: Zone::new("z").expect("a name"),
        pool: Arc::new(pool),
        pool_groups: groups("sg-pool"),
        eni_slots,
        addresses_per_eni,
        member_slots: Some(0),
        supports_ipv6: true,
    });
    let mut details = Vec::new();
    for (number, &(pods, warm)) in (0..).zip(enis) {
        let row = Arc::new(row(number));
        model.enis.push(EniUsage {
            number: Some(row.number),
            pods,
            warm,
            primary: if pods == 0 && warm > 0 {
                Primary::Warm
            } else {
                Primary::Taken
            },
            ..EniUsage::new(row.kind, Class::of(&row))
        });
        details.push(EniDetail {
            row,
            warm: (pods..pods + warm)
                .map(|last| address(number, last))
                .collect(),
            parked: Vec::new(),
            missing: Vec::new(),
            left: Vec::new(),
            withheld: 0,
            in_doubt: 0,
            is_ready: true,
            is_dispensable: false,
            is_old: true,
        });
    }
    Inventory {
        model,
        details,
        dry: [].into(),
        tight: [].into(),
        bulk: [].into(),
        member_creates: 0,
        is_blocked: false,
        keeps_all: false,
    }
}

fn address(eni: u64, last: u32) -> IpAddr {
    IpAddr::from([10, 0, eni as u8, last as u8])
}

fn row(number: u64) -> Eni {
    Eni {
        number: EniNumber(number),
        id: None,
        mac: None,
        node: NodeId(9),
        vswitch: H,
        kind: EniKind::Secondary,
        security_groups: Vec::new(),
        primary: address(number, 0),
        state: EniState::InUse,
        late_detach: None,
        last_instance: None,
        planned_at_ms: None,
        has_own_groups: false,
        vlan: None,
    }
}

fn set_kind(node: &mut Inventory, index: usize, kind: EniKind) {
    node.model.enis[index].kind = kind;
    Arc::make_mut(&mut node.details[index].row).kind = kind;
}

fn need(vswitches: &[VSwitchId]) -> Need {
    Need {
        vswitches: vswitches.to_vec(),
        ..Need::default()
    }
}

/// "secondary@1 +10" creates an ENI in vSwitch 1, and "0 +3" and "0 -3" change ENI 0. "!" may reclaim other nodes' addresses.
fn text(actions: Vec<Action>) -> String {
    let one = |action| match action {
        Action::Fetch {
            intent,
            sets,
            scarce,
        } => {
            let eni = match intent {
                Intent::Create { kind, class } => format!("{}@{}", kind.name(), class.vswitch.0),
                Intent::Assign { eni, .. } => eni.0.to_string(),
            };
            format!("{eni} +{sets}{}", if scarce { "!" } else { "" })
        }
        Action::Unassign(eni, addresses) => format!("{} -{}", eni.0, addresses.len()),
        Action::Delete(eni) => format!("delete {}", eni.0),
        Action::Detach(eni) => format!("detach {}", eni.0),
    };
    Vec::from_iter(actions.into_iter().map(one)).join(", ")
}

fn plan_for(node: &Inventory, need: &Need, pods: u32) -> String {
    let mut planner = Planner::new(node);
    for _ in 0..pods {
        let _ = planner.plan_waiting_pod(need);
    }
    text(planner.finish(0))
}

fn plan(node: &Inventory, pods: u32) -> String {
    plan_for(node, &need(&[H, I]), pods)
}

fn trim(node: &Inventory, surplus: u32) -> String {
    text(Planner::new(node).finish(surplus))
}

/// Promise: a cold node creates all ENIs that its pods need at once, and no more. In a trunk pool the first is the trunk.
#[test]
fn a_cold_node_creates_its_enis_at_once() {
    let mut cold = node(7, 30, &[]);
    assert_eq!(plan(&cold, 3), "secondary@1 +3");
    assert_eq!(plan(&cold, 100), ["secondary@1 +10"; 4].join(", "));
    assert_eq!(plan(&cold, 300), ["secondary@1 +10"; 7].join(", "));
    assert_eq!(plan(&node(7, 1, &[]), 6), ["secondary@1 +1"; 6].join(", "));
    cold.model.spec.member_slots = Some(2);
    assert_eq!(plan(&cold, 31), "trunk@1 +10, secondary@1 +1");
    cold.model.can_create = false;
    assert_eq!(plan(&cold, 3), "");
}

/// Promise: what is warm or under way is not fetched again, and one call fills an attached ENI where the cloud allows that.
#[test]
fn what_is_under_way_counts() {
    let mut node = node(7, 30, &[(0, 10), (0, 10)]);
    assert_eq!(plan(&node, 20), "");
    assert_eq!(plan(&node, 60), "0 +10, 1 +10");
    node.bulk.insert(H);
    assert_eq!(plan(&node, 60), "0 +20, 1 +20");
    node.details[0].is_ready = false;
    assert_eq!(plan(&node, 60), "1 +20");
}

/// Promise: a full vSwitch blocks only itself. Without another way, waiting pods get other nodes' warm addresses; a warm pool never does.
#[test]
fn a_full_vswitch_blocks_only_itself() {
    let mut node = node(2, 30, &[(1, 0)]);
    node.dry.insert(H);
    assert_eq!(plan(&node, 3), "secondary@2 +3");
    node.model.spec.eni_slots = 1;
    assert_eq!(plan(&node, 3), "0 +3!");
    let mut planner = Planner::new(&node);
    planner.keep_warm(&need(&[H, I]), 3);
    assert_eq!(planner.finish(0), []);
    node.model.free.insert(H, 0);
    assert_eq!(node.model.serve(&need(&[H, I])), Err(Shortage::Slots));
}

/// Promise: a new ENI's vSwitch follows the need's order, or has the most free addresses after what the same plan takes.
#[test]
fn the_choice_of_a_vswitch() {
    let mut node = node(7, 10, &[]);
    assert_eq!(plan_for(&node, &need(&[I, H]), 1), "secondary@2 +1");
    node.model.free = [(H, 100), (I, 105)].into();
    let most_free = Need {
        choice: VSwitchChoice::MostFree,
        ..need(&[H, I])
    };
    assert_eq!(
        plan_for(&node, &most_free, 11),
        "secondary@2 +10, secondary@1 +1"
    );
}

/// Promise: a surplus goes back from the emptiest ENI, as a whole if nobody uses it; never a young one, never the trunk.
#[test]
fn the_emptiest_goes_first() {
    let mut node = node(7, 30, &[(12, 8), (0, 4)]);
    assert_eq!(trim(&node, 0), "");
    assert_eq!(trim(&node, 7), "delete 1");
    node.details[1].is_old = false;
    assert_eq!(trim(&node, 7), "1 -3");
    node.details[1].is_old = true;
    set_kind(&mut node, 1, EniKind::Trunk);
    assert_eq!(trim(&node, 7), "1 -3");
    node.keeps_all = true;
    assert_eq!(trim(&node, 7), "");
}

/// Promise: a closed ENI gets nothing new, and goes without a surplus. One that is not Berth's to change stays as it is.
#[test]
fn what_is_closed_goes() {
    let mut node = node(7, 30, &[(0, 3), (1, 2)]);
    node.model
        .enis
        .iter_mut()
        .for_each(|eni| eni.status = Status::Closed);
    assert_eq!(plan(&node, 1), "secondary@1 +1");
    assert_eq!(trim(&node, 0), "1 -2, delete 0");
    node.details.iter_mut().for_each(|eni| eni.is_ready = false);
    assert_eq!(trim(&node, 3), "");
    assert_eq!(jobs_to_yield(&node, &[], H, 3, 3), []);
}

/// Promise: after the cloud has refused a batch, one address is tried, and the other pods do not wait for that ENI.
#[test]
fn after_a_refusal_one_is_tried() {
    let mut node = node(2, 30, &[(20, 0)]);
    node.model.enis[0].limit = Some(20);
    assert_eq!(plan(&node, 10), "secondary@1 +10");
    node.model.enis[0].limit = Some(21);
    assert_eq!(plan(&node, 10), "0 +1, secondary@1 +9");
    node.model.enis[0].limit = None;
    node.tight.insert(H);
    assert_eq!(plan(&node, 10), "0 +1");
}

/// Promise: for pods elsewhere a primary address goes last, with its ENI, and only if a pod waits for it. The trunk stays, and so
/// does what a pod here waits for.
#[test]
fn others_get_whole_enis() {
    let mut node = node(7, 30, &[(0, 1), (0, 1), (1, 0), (3, 2), (0, 1)]);
    set_kind(&mut node, 4, EniKind::Trunk);
    assert_eq!(text(jobs_to_yield(&node, &[], H, 9, 2)), "3 -2");
    assert_eq!(
        text(jobs_to_yield(&node, &[&need(&[I])], H, 9, 3)),
        "3 -2, delete 1"
    );
    assert_eq!(jobs_to_yield(&node, &[&need(&[H])], H, 9, 3), []);
    assert_eq!(jobs_to_yield(&node, &[], I, 9, 9), []);
}

/// Promise: a vSwitch that had nothing is asked again after five seconds, or at once after it gave something.
#[test]
fn a_dry_vswitch_rests() {
    let mut supply = Supply::default();
    let why = || Failure::Busy {
        what: "a test",
        retry_after_ms: 1,
    };
    supply.mark_dry(H, false, why(), 1_000);
    assert_eq!(supply.is_dry(H, 5_999), (true, false));
    assert!(supply.why_dry(&[H], 5_999).is_some());
    assert_eq!(supply.is_dry(H, 6_000), (false, false));
    supply.mark_dry(H, true, why(), 6_000);
    assert_eq!(supply.is_dry(H, 6_001), (true, true));
    supply.clear_dry(H);
    assert_eq!(supply.is_dry(H, 6_001), (false, false));
}

/// Promise: a new leader counts an ENI's ten minutes from its row, and wakes a quiet node when they are over.
#[test]
fn an_eni_keeps_its_age() {
    let row = |number, planned_at_ms| {
        Arc::new(Eni {
            planned_at_ms,
            ..row(number)
        })
    };
    let mut supply = Supply::new(vec![row(1, Some(0)), row(2, None)], Vec::new());
    supply.note_ages(5, super::ENI_YOUNG_MS - 1_000);
    assert_eq!(supply.next_try_ms(5), Some(1_005));
    assert!(!supply.is_old(EniNumber(1), 1_004) && supply.is_old(EniNumber(1), 1_005));
    assert_eq!(supply.next_try_ms(1_005), Some(5 + super::ENI_YOUNG_MS));
}

/// Promise: if withheld addresses fill an ENI, the next pod gets a new ENI. The control: with one
/// address fewer, it gets an address on the same ENI.
#[test]
fn withheld_addresses_take_room() {
    for (withheld, is_new) in [(9, true), (8, false)] {
        let mut node = node(2, 10, &[(1, 0)]);
        node.details[0].withheld = withheld;
        let usage = &mut node.model.enis[0];
        usage.limit = node.details[0].limit(usage, &node.model.spec, &Default::default(), 0);
        let steps = node.model.serve(&need(&[H])).expect("there is room");
        assert_eq!(matches!(steps[0], Step::Create(..)), is_new, "{steps:?}");
    }
}
