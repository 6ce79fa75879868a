//! Which of backup, copy and report wins.

use crate::world::{WALL_MS, World, address, claim_name};
use berth_domain::command::{Command, ConfirmNode, DeleteClaim, Live, SetRevoked, Word};
use berth_domain::id::{Generation, Principal, Reason, SerialNumber};
use berth_domain::invariant;
use berth_domain::row::{Policy, RecoveryKind, ReportedBind};
use berthd_recovery::offline::{RecoveryRequest, recover_ledger};
use berthd_replica::backup::copy::read;
use berthd_replica::samples::{key, local};

fn rebuild(backup: &World, copied: Option<&World>) -> World {
    let order = RecoveryRequest {
        cluster: None,
        principal: local(),
        reason: Reason::new("a test").expect("a reason"),
        unknown_nodes: false,
        wall_ms: WALL_MS + 3_600_000,
        copy: copied.map(|world| read(world.mounted().path()).expect("a copy")),
    };
    let new =
        recover_ledger(backup.ledger.clone(), RecoveryKind::Restored, &order).expect("a ledger");
    assert_eq!(invariant::check_all(&new.ledger), []);
    assert_eq!(
        invariant::replays(&backup.ledger, &new.groups, &new.ledger),
        Ok(())
    );
    World { ledger: new.ledger }
}

/// Promise: a newer copy's deletions and revocations win over the backup. Control: without the copy they are lost.
#[test]
fn deletions_and_revocations_win() {
    let mut world = World::new();
    world.start_static("db-0", 1);
    let backup = world.clone();
    world.stop("db-0");
    let claim = world.ledger.claims().next().expect("a claim").id;
    world.apply(Command::DeleteClaim(DeleteClaim {
        claim,
        override_holder: false,
        policy_fired: false,
    }));
    world.apply(Command::SetRevoked(SetRevoked {
        identity: Principal::new("admin/anna").expect("a name"),
        serial: SerialNumber::new("").expect("all certificates"),
        revoked: true,
    }));
    let rebuilt = rebuild(&backup, Some(&world)).ledger;
    assert_eq!(rebuilt.claims_len(), 0);
    assert_eq!(rebuilt.identities().len(), 1);
    let restored = rebuild(&backup, None).ledger;
    assert_eq!(restored.claims_len(), 1);
    assert_eq!(restored.identities().len(), 0);
}

/// Promise: an older copy takes nothing from a backup.
#[test]
fn an_older_copy_is_ignored() {
    let mut backup = World::new();
    backup.start_static("db-0", 1);
    assert_eq!(rebuild(&backup, Some(&World::new())).ledger.claims_len(), 1);
}

/// Promise (A1): the backup's pods stay, except one whose address a claim has got since.
#[test]
fn a_claim_displaces_only_its_address_former_pod() {
    let mut world = World::new();
    world.start_static("db-0", 1);
    world.start("stays", 2);
    world.start("leaves", 3);
    let backup = world.clone();
    world.stop("leaves");
    world.start_static("db-1", 3);
    let ledger = rebuild(&backup, Some(&world)).ledger;
    let kept = ["db-0", "stays", "leaves"].map(|pod| ledger.allocation(&key(pod)).is_some());
    assert_eq!(kept, [true, true, false]);
    assert_eq!(
        ledger.claim_with(address(3)).expect("a claim").name,
        claim_name("db-1")
    );
}

/// Promise (A3): another pod's report ends a copied claim only if that pod got the address after the copy was made.
#[test]
fn only_a_later_bind_ends_a_copied_claim() {
    let mut other = World::new();
    other.start("web-1", 1);
    let pod = other.ledger.holder(address(1)).expect("a pod");
    let mut world = World::new();
    world.start_static("db-0", 1);
    world.stop("db-0");
    world.start_static("db-0", 1);
    let copied = world.ledger.revision().0;
    for (bound, claims) in [(copied - 1, 1), (copied + 1, 0)] {
        let bind = Some(ReportedBind {
            generation: Generation(bound),
            claim: None,
            policy: Policy::Never,
            is_standby: false,
            subnets: Vec::new(),
        });
        let mut rebuilt = rebuild(&World::new(), Some(&world));
        let live = vec![Live {
            bind,
            ..Live::from(&**pod)
        }];
        rebuilt.apply(Command::ConfirmNode(ConfirmNode {
            node: world.node(),
            word: Word::Report,
            live,
        }));
        assert_eq!(rebuilt.ledger.claims_len(), claims, "bound at {bound}");
    }
}
