//! Tests of the old rules. Most compare a command's result at the last version of an old rule with
//! its result at later versions.

mod binds;
mod claims;
mod enis;
mod jobs;
mod recovery;
mod settings;
mod storage;

use crate::apply::JUMP_MIN;
use crate::apply::testing::jobs::Cloudy;
use crate::apply::testing::*;
use crate::capacity::NodeMode;
use crate::command::*;
use crate::id::*;
use crate::row::*;
use crate::version::*;
use std::fmt::Debug;
use std::sync::Arc;

/// Checks that `observe` returns `old` at the cluster version before `version`, and `new` both at
/// `version` and at the newest one.
#[track_caller]
fn changed_in<T: Debug + PartialEq>(
    version: ClusterVersion,
    [old, new]: [T; 2],
    observe: impl Fn(ClusterVersion) -> T,
) {
    let before = ClusterVersion(version.0 - 1);
    assert_eq!(observe(before), old, "at cluster version {before}");
    for later in [version, newest()] {
        assert_eq!(observe(later), new, "at cluster version {later}");
    }
}

/// Applies a command, and returns true unless it is refused. It checks no invariant, because some
/// old rules were changed for breaking one.
fn accepts(world: &mut World, command: Command) -> bool {
    assert!(
        command.min_version() <= world.ledger.version(),
        "the command is too new to reach the old rule"
    );
    let header = Header {
        ledger_time_ms: world.now_ms,
        wall_time_ms: world.now_ms,
    };
    let applied = world.ledger.apply(&header, vec![proposal(command, "")]);
    applied.answers[0].result.is_ok()
}

fn accepts_plan(cloud: &mut Cloudy, plan: Plan) -> bool {
    let node = cloud.node;
    accepts(&mut cloud.world, Command::BeginJob(BeginJob { node, plan }))
}

fn create_claim(pod: &str, vswitch: VSwitchId, address: &str) -> CreateClaim {
    CreateClaim {
        name: claim_name(pod),
        vswitch,
        addresses: vec![ip(address)],
        policy: Policy::Never,
        security_groups: Vec::new(),
    }
}

fn only_claim(world: &World) -> Arc<Claim> {
    world.ledger.claims().next().expect("a claim").clone()
}

fn only_eni(world: &World) -> Arc<Eni> {
    world.ledger.enis().next().expect("an ENI").clone()
}

/// A cloud whose node is in a pool of this mode. Its vSwitch is 10.2.0.0/24.
fn in_pool(version: ClusterVersion, mode: NodeMode, slots: u32, per_eni: u32) -> Cloudy {
    let (mut cloud, pool) = Cloudy::pooled_at(version);
    let settings = SetNodePool {
        mode,
        ..cloud.set_pool()
    };
    cloud.world.done(Command::SetNodePool(settings));
    cloud.node = cloud.world.node(RegisterNode {
        eni_slots: slots,
        addresses_per_eni: per_eni,
        pool: Some(pool),
        ..register_node("worker-5", "i-5")
    });
    cloud
}

/// A cloud in which something outside Berth uses 10.1.0.9.
fn with_foreign_address(version: ClusterVersion) -> Cloudy {
    let mut cloud = Cloudy::at(version);
    cloud.world.done(Command::NoteForeign(NoteForeign {
        vswitch: cloud.vswitch,
        come: vec![ip("10.1.0.9")],
        gone: Vec::new(),
    }));
    cloud
}

fn remove_node(cloud: &mut Cloudy) {
    let remove = RemoveNode {
        node: cloud.node,
        confirmed_dead: true,
    };
    assert!(accepts(&mut cloud.world, Command::RemoveNode(remove)));
}

fn end_pod(cloud: &mut Cloudy, container: &str) {
    let del = Release {
        node: cloud.node,
        ..cloud.world.del(container)
    };
    assert!(accepts(&mut cloud.world, Command::Release(del)));
}

fn restore(world: &mut World) {
    let cluster = format!("after-{}", world.ledger.revision());
    world.done(Command::Recover(Recover {
        cluster: name(&cluster, ClusterId::new),
        kind: RecoveryKind::Restored,
        revision_jump: JUMP_MIN,
        unknown_nodes: false,
    }));
}

/// Returns the sandbox of this ADD, as its node reports it after a restore.
fn running(add: Bind) -> Live {
    Live {
        key: (*add.key).clone(),
        boot: add.boot,
        invoked_at_ms: add.invoked_at_ms,
        pod: add.pod,
        eni: add.eni,
        addresses: add.addresses,
        bind: None,
    }
}

fn report(world: &mut World, node: NodeId, live: Vec<Live>) {
    let word = Word::Report;
    let report = Command::ConfirmNode(ConfirmNode { node, word, live });
    assert!(accepts(world, report));
}

/// Closes the recovery. The nodes that have not reported yet run no pods.
fn report_the_rest(world: &mut World) {
    let waiting = world.ledger.recovery().expect("one").waiting.clone();
    for node in waiting {
        report(world, node, Vec::new());
    }
}
