//! Who can apply what, and when that is enough.

use super::*;
use berth_domain::version::{V12, V13};

fn seen(id: u64, is_active: bool) -> MemberView {
    MemberView {
        id: MemberId(id),
        is_me: id == 1,
        is_active,
    }
}

/// Promise: the version rises only if every member has said that it can apply it, and was heard of lately.
#[test]
fn everybody_counts() {
    let versions = Versions::new();
    versions.set_current(V12);
    let two = MemberId(2);
    let members = [seen(1, false), seen(2, true)];
    assert_eq!(
        versions.highest_common_version(&members),
        Err(Wait::NotReported { member: two })
    );
    versions.admit(two, range(1, 12)).expect("release 0.9.0");
    let behind = Wait::Behind {
        member: two,
        applies: V12,
        wanted: supported_versions().highest,
    };
    assert_eq!(versions.highest_common_version(&members), Err(behind));
    versions.admit(two, range(1, 99)).expect("any version");
    assert_eq!(
        versions.highest_common_version(&members),
        Ok(supported_versions().highest)
    );
    let silent = [seen(1, false), seen(2, false)];
    assert_eq!(
        versions.highest_common_version(&silent),
        Err(Wait::Unresponsive { member: two })
    );
    // Nobody has to be there for a version that the cluster has already.
    versions.set_current(supported_versions().highest);
    assert_eq!(
        versions.highest_common_version(&silent),
        Ok(supported_versions().highest)
    );
}

/// Promise: a program that cannot apply the cluster's version is turned away, with both versions
/// and the way out. A later program is let in.
#[test]
fn who_cannot_apply_it_is_turned_away() {
    let versions = Versions::new();
    let admit = |lowest, highest| versions.admit(MemberId(2), range(lowest, highest));
    versions.set_current(V13);
    let text = admit(1, 12).expect_err("too old").to_string();
    assert!(
        text.contains("supports cluster version 1 to 12, but the cluster is at 13"),
        "{text}"
    );
    assert!(text.contains("run the same release as the other servers"));
    admit(1, 13).expect("it can");
    admit(13, 19).expect("it can");
    admit(14, 19).expect_err("it does not read this cluster's log any more");
}

/// Promise: a server before 0.9.0 is refused with the upgrade step, even if it could apply the
/// ledger's version. The control: 0.9.0 is admitted.
#[test]
fn a_server_before_0_9_0_is_told_the_upgrade_step() {
    let versions = Versions::new();
    // Release 0.1.0 sends no range, which arrives as zeros.
    for old in [range(0, 0), range(1, 11)] {
        let refused = versions.admit(MemberId(2), old).expect_err("too old");
        let step = "upgrade to 0.9.0 first, then to this release";
        assert!(refused.to_string().contains(step), "{refused}");
    }
    versions.admit(MemberId(2), range(1, 12)).expect("0.9.0");
}
