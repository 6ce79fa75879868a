//! R3: the DEL of the old sandbox arrives when the address is the new one's. Peers: it frees it.

use std::thread;

use berth_cni_tests::late::Late;
use berth_testkit::namespace::apart;

use super::moving::Moving;
use super::site::{Site, Wanted};

/// Promise: a DEL that comes after an administrator's word, or after a hand-over, changes nothing for who has the address now.
/// Negative control: the new sandbox's own DEL ends what it has.
#[test]
fn r3_a_del_of_the_former_holder_frees_nothing() {
    apart(|| {
        let site = Site::new(&Wanted::default());
        let pod = Moving::begin(&site, 0, "db-0");
        let late = Late::before(&site.nodes[0].agent.socket());
        let network = site.network_by(0, &late.endpoint());
        thread::scope(|scope| {
            scope.spawn(|| site.del_by(0, &pod.old, &network));
            late.has_caller();
            site.admin.confirm_gone("db-0");
            pod.start_on(&site, 1);
            late.open();
        });
        // Runtimes say it again.
        site.del(0, &pod.old);
        assert_eq!(site.held_by(&pod.new), [pod.address.as_str()]);
        let heard = pod.judge(&site);
        heard.unwrap_or_else(|heard| panic!("{heard}"));
        site.del(1, &pod.new);
        site.await_released(&pod.new);
        assert!(site.admin.allocations().is_empty(), "the control");
    });
}
