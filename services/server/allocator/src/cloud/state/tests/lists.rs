//! The periodic lists, when they contain odd ENIs or fail.

use super::*;
use berth_cloud::call::DescribeNetworkInterfaces;
use berth_cloud::eni::PartialEni;
use berth_cloud::id::VpcId;
use berth_cloud::reply::Page;
use berth_cloud::vswitch::CloudVSwitch;

/// A leader with one node in a pool, and the vSwitches `vsw-1` and `vsw-2` in `vpc-1`.
struct Scene {
    state: CloudState,
    troubles: CloudErrors,
    now_ms: u64,
    /// The effects so far, other than calls.
    effects: Vec<Effect>,
}

type Listed = Result<Vec<PartialEni>, error::Cause>;

impl Scene {
    fn new() -> Self {
        let mut state = state_of(&identified(0));
        state.vswitches = [1, 2]
            .map(|number| (VSwitchId(number), vswitch(number)))
            .into();
        for node in state.nodes.values_mut() {
            let node = Arc::make_mut(node);
            node.pool = Some(NodePoolId(1));
            node.eni_slots = 3;
        }
        Self {
            state,
            troubles: CloudErrors::default(),
            now_ms: 0,
            effects: Vec::new(),
        }
    }

    /// Runs for so many seconds. `enis` answers each list of ENIs, and all other calls succeed.
    fn run(&mut self, seconds: u64, enis: impl Fn(&DescribeNetworkInterfaces) -> Listed) {
        for _ in 0..seconds {
            self.now_ms += 1_000;
            let mut out = Vec::new();
            self.state
                .on_wake(self.now_ms, &mut self.troubles, &mut out);
            while let Some(effect) = out.pop() {
                let Effect::Send { ticket, call } = effect else {
                    self.effects.push(effect);
                    continue;
                };
                let answer = answer(&call, &enis)
                    .map(|body| Reply { call: None, body })
                    .map_err(|cause| Error::of(call.action().name(), cause, "planted"));
                self.state
                    .on_answer(ticket, answer, self.now_ms, &mut self.troubles, &mut out);
            }
        }
    }

    fn reported(&mut self) -> Vec<String> {
        let lists = self.state.observe_in_detail().failing_lists;
        lists.into_iter().map(|list| list.subject).collect()
    }

    /// Returns the foreign addresses that each finished scan of a vSwitch found.
    fn scans(&self) -> Vec<(VSwitchId, Vec<IpAddr>)> {
        let scans = self.effects.iter().filter_map(|effect| match effect {
            Effect::ForeignAddresses(scan) => Some(scan),
            _ => None,
        });
        scans
            .map(|scan| (scan.vswitch, Vec::from_iter(scan.current.clone())))
            .collect()
    }
}

fn vswitch(number: u64) -> CloudVSwitchId {
    CloudVSwitchId::new(format!("vsw-{number}")).expect("a name")
}

fn answer(
    call: &Call,
    enis: impl Fn(&DescribeNetworkInterfaces) -> Listed,
) -> Result<Body, error::Cause> {
    Ok(match call {
        Call::DescribeNetworkInterfaces(filter) => Body::Enis(EniPage {
            partial: enis(filter)?,
            ..EniPage::default()
        }),
        Call::DescribeVSwitches(filter) => Body::VSwitches(Page {
            items: vec![CloudVSwitch {
                id: filter.vswitch.clone().expect("one vSwitch"),
                name: String::new(),
                vpc: VpcId::new("vpc-1").expect("a name"),
                zone: ZoneId::new("zone-a").expect("a name"),
                cidr: "10.0.0.0/24".into(),
                ipv6_cidr: None,
                available: 9,
            }],
            next: None,
        }),
        Call::ListVSwitchCidrReservations { .. } => Body::Reservations(Page {
            items: Vec::new(),
            next: None,
        }),
        _ => Body::Instances(Vec::new()),
    })
}

/// Promise: an odd ENI of another user takes its slot and addresses, and fails no list. Control:
/// with this cluster's tag, the same ENI fails the lists.
#[test]
fn only_berths_own_enis_must_be_readable() {
    let address = IpAddr::from([10, 0, 0, 7]);
    for (tags, is_ours) in [
        (tags_of_cluster("another"), false),
        (orphan(EniStatus::InUse).tags, true),
    ] {
        let mut scene = Scene::new();
        let instance = scene.state.instances.values().next().expect("a node");
        let odd = PartialEni {
            id: "eni-odd".into(),
            flaw: "ZoneId is missing".into(),
            kind: EniKind::Secondary,
            status: EniStatus::InUse,
            attachment: Some(EniAttachment {
                instance: instance.clone(),
                trunk: None,
                vlan: None,
            }),
            addresses: [address].into(),
            prefixes: Vec::new(),
            tags,
        };
        scene.run(80, |filter| {
            Ok(Vec::from_iter(filter.tags.is_empty().then(|| odd.clone())))
        });
        let has_lost_slot = scene.effects.iter().any(|effect| {
            matches!(effect, Effect::Propose { proposal, .. }
                if format!("{proposal:?}").contains("eni_slots: 2"))
        });
        let is_avoided = scene.scans().contains(&(VSwitchId(1), vec![address]));
        assert_eq!([has_lost_slot, is_avoided], [!is_ours; 2]);
        assert_eq!(scene.reported().is_empty(), !is_ours);
    }
}

/// Promise: a list is reported from its second failure in a row until it succeeds, although other
/// lists of the same action succeed meanwhile. A forbidden list is reported at once.
#[test]
fn a_list_that_keeps_failing_is_reported() {
    let failing = |cause| {
        move |filter: &DescribeNetworkInterfaces| match filter.vpc {
            Some(_) => Err(cause),
            None => Ok(Vec::new()),
        }
    };
    let mut scene = Scene::new();
    scene.run(60, failing(error::Cause::Internal));
    assert!(scene.reported().is_empty());
    scene.run(60, failing(error::Cause::Internal));
    assert_eq!(scene.reported(), ["the ENIs of VPC vpc-1"]);
    let audit = scene.state.last_audit(&scene.troubles).expect("an audit");
    assert!(audit.inventory.unchecked["DescribeNetworkInterfaces"].contains("planted"));
    scene.run(60, |_| Ok(Vec::new()));
    assert!(scene.reported().is_empty());
    scene.run(60, failing(error::Cause::Forbidden));
    assert_eq!(scene.reported(), ["the ENIs of VPC vpc-1"]);
    scene.state.vswitches.clear();
    scene.run(180, failing(error::Cause::Forbidden));
    assert!(scene.reported().is_empty(), "nothing needs the list now");
}

/// Promise: failing audits and scans are reported. A vSwitch's failed scan is repeated after a
/// minute, and does not keep the other vSwitches from being scanned.
#[test]
fn a_failing_scan_stops_no_other() {
    let mut scene = Scene::new();
    scene.run(90, |filter| {
        let fails = !filter.tags.is_empty() || filter.vswitch == Some(vswitch(2));
        if fails {
            return Err(error::Cause::Internal);
        }
        Ok(Vec::new())
    });
    let expected = ["the ENIs of vSwitch vsw-2", "this cluster's ENIs"];
    assert_eq!(scene.reported(), expected);
    assert_eq!(scene.scans(), [(VSwitchId(1), Vec::new())]);
    scene.run(60, |_| Ok(Vec::new()));
    assert!(scene.reported().is_empty());
}
