//! The drill of a lost quorum, in short: `cargo xtask outage --minutes 10` is the long one.

use std::time::Duration;

use berth_cni_tests::outage::drill;

/// Promise: without a quorum, while every node's agent is upgraded and killed, running pods lose no packet, with a cloud or without; ordinary pods
/// start from warm addresses, and DELs are acknowledged; all of that is in the ledger when the servers are back, which then is found clean.
#[test]
fn nobody_notices_a_lost_quorum() {
    // Exactly the two rounds that every drill has, however fast the machine is.
    let survived = drill(Duration::ZERO, |_| ());
    let text = survived.text();
    assert_eq!(survived.faults(), Vec::<String>::new(), "{text}");
    assert_eq!(
        (survived.agents_upgraded, survived.agents_killed),
        (4, 4),
        "{text}"
    );
    assert_eq!((survived.dels, survived.pods), (8, 8), "{text}");
    let asked = (survived.adds_routed.asked, survived.adds_in_cloud.asked);
    assert_eq!(asked, (8, 8), "{text}");
}
