use super::*;
use crate::apply::testing::*;
use crate::command::{ClaimNote, Command, CreateClaim, ExtendClaim, NoteClaim};
use crate::id::{ClaimId, PodUid};
use crate::row::{MoveSource, Phase, Policy};
use crate::version::V13;

const PRESENT: &str = "10.0.0.7";
const NEXT: &str = "10.0.0.8";

/// A claim whose pod is running.
struct Running {
    world: World,
    claim: ClaimId,
    uid: PodUid,
}

impl Running {
    fn start() -> Self {
        let mut world = World::new();
        world.raise(V13);
        let claim = world.claim(PRESENT, Policy::Never);
        let uid = world.bind(world.add_static("c1", PRESENT)).pod.uid.clone();
        Self { world, claim, uid }
    }

    fn set_next(&self, address: Option<&str>) -> Command {
        let next = address.map(|address| NextAddress {
            vswitch: self.world.vswitch,
            addresses: vec![ip(address)],
            source: MoveSource::Command,
        });
        let claim = self.claim;
        Command::SetNextAddress(SetNextAddress { claim, next })
    }

    fn take_next(&self, pod: &PodUid, is_required: bool) -> Command {
        Command::TakeNextAddress(TakeNextAddress {
            claim: self.claim,
            pod: pod.clone(),
            is_required,
        })
    }

    fn row(&self) -> &Claim {
        self.world.ledger.claim(self.claim).expect("it exists")
    }

    /// Returns the claim's address after the pod with this UID has asked for the next one.
    fn address_for(&mut self, pod: &PodUid) -> IpAddr {
        self.world.done(self.take_next(pod, false));
        self.row().addresses[0]
    }
}

fn new_pod(text: &str) -> PodUid {
    name(text, PodUid::new)
}

/// Promise: the next address is held at once, and only a pod with a new UID takes it, after the old
/// sandbox has ended.
#[test]
fn only_a_new_pod_takes_the_next_address() {
    let mut it = Running::start();
    it.world.done(it.set_next(Some(NEXT)));
    let neighbour = it.world.refused(Command::Bind(it.world.add("c2", NEXT)));
    assert!(matches!(neighbour, Refusal::Taken { .. }));
    assert_eq!(it.address_for(&new_pod("second")), ip(PRESENT));
    it.world.release(it.world.del("c1"));
    assert_eq!(it.address_for(&it.uid.clone()), ip(PRESENT));
    assert_eq!(it.address_for(&new_pod("second")), ip(NEXT));
    assert_eq!(it.row().next, None);
    assert_eq!(it.world.ledger.phase(ip(PRESENT)), Phase::Cooling);
}

/// Promise: cancelling the next address frees it, and the claim keeps its address.
#[test]
fn a_next_address_can_be_cancelled() {
    let mut it = Running::start();
    it.world.done(it.set_next(Some(NEXT)));
    it.world.done(it.set_next(None));
    it.world.bind(it.world.add("c2", NEXT));
    it.world.release(it.world.del("c1"));
    assert_eq!(it.address_for(&new_pod("second")), ip(PRESENT));
}

/// Promise: a next address is never taken from a running pod. The claim's pod keeps the present
/// address meanwhile, and a later pod gets the next one.
#[test]
fn a_next_address_waits_for_its_running_pod() {
    let mut it = Running::start();
    it.world.bind(it.world.add("c2", NEXT));
    it.world.done(it.set_next(Some(NEXT)));
    it.world.release(it.world.del("c1"));
    it.world.refused(it.take_next(&new_pod("second"), true));
    assert_eq!(it.address_for(&new_pod("second")), ip(PRESENT));
    it.world.release(it.world.del("c2"));
    it.world.now_ms += 3_600_000;
    it.world.expire();
    assert_eq!(it.address_for(&new_pod("second")), ip(PRESENT));
    assert_eq!(it.address_for(&new_pod("third")), ip(NEXT));
}

/// Promise: a request to end a claim is stored until a new release policy withdraws it.
#[test]
fn a_request_to_end_is_stored_until_it_is_withdrawn() {
    let mut it = Running::start();
    let claim = it.claim;
    it.world.done(Command::NoteClaim(NoteClaim {
        claim,
        name: it.row().name.clone(),
        note: ClaimNote::Ending,
    }));
    it.world.release(it.world.del("c1"));
    assert!(it.row().is_ending());
    it.world.done(Command::ExtendClaim(ExtendClaim {
        claim,
        policy: Some(Policy::Never),
        for_ms: None,
    }));
    assert!(!it.row().is_ending());
}

/// Promise: a dual-stack claim can change one of its addresses, and keep the other.
#[test]
fn one_address_of_two_can_change() {
    let mut world = World::new();
    let dual = create_vswitch(
        "dual",
        subnet("10.7.0.0/24", None),
        subnet("fd00::/120", None),
    );
    let vswitch = world.vswitch(dual);
    let name = claim_name("dual-0");
    world.done(Command::CreateClaim(CreateClaim {
        name: name.clone(),
        vswitch,
        addresses: vec![ip("10.7.0.7"), ip("fd00::7")],
        policy: Policy::Never,
        security_groups: Vec::new(),
    }));
    let claim = world.ledger.claim_named(&name).expect("created").id;
    let addresses = vec![ip("10.7.0.8"), ip("fd00::7")];
    let next = Some(NextAddress {
        vswitch,
        addresses: addresses.clone(),
        source: MoveSource::Command,
    });
    world.done(Command::SetNextAddress(SetNextAddress { claim, next }));
    world.done(Command::TakeNextAddress(TakeNextAddress {
        claim,
        pod: new_pod("second"),
        is_required: false,
    }));
    let row = world.ledger.claim(claim).expect("it exists");
    assert_eq!(row.addresses, addresses);
    assert_eq!(world.ledger.phase(ip("10.7.0.7")), Phase::Cooling);
    assert_eq!(world.ledger.earmark(ip("fd00::7")), None);
}
