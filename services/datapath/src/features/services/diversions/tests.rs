use super::*;
use crate::features::fast_path::foreign_rules::tests::Sets;
use crate::host::rules::legacy::Listing;
use crate::kernel::nftables::TableId;

fn in_listing(listed: &str, chain: &str) -> io::Result<Vec<Destination>> {
    let table = TableId::new(Family::Ip, "mangle");
    let listing = Listing::new(&table, &format!("-P {chain} ACCEPT\n{listed}"));
    find_in_chains(&listing.bases[0], false, &mut |_, name| {
        Ok(listing.rules(name, &mut Sets).into())
    })
}

/// Promise: rules count by what they match, also behind a jump. Those of kube-proxy and of host ports do not.
#[test]
fn only_foreign_rules_divert() {
    let listed = r#"-A PREROUTING -m comment --comment "not -d 1.1.1.1/32 at all" -j KUBE-SERVICES
-A PREROUTING -m addrtype --dst-type LOCAL -j DOCKER
-A PREROUTING -d 10.96.0.10/32 -j NOTRACK
-A PREROUTING -p tcp -m tcp --dport 80 -m addrtype ! --dst-type LOCAL -g PROXY
-A KUBE-SERVICES -d 10.96.0.1/32 -j DNAT --to-destination 10.0.0.1
-A DOCKER -j DNAT --to-destination 172.17.0.2
-A PROXY ! -d 10.0.0.0/24 -j REDIRECT"#;
    let found = in_listing(listed, "PREROUTING");
    let found = Vec::from_iter(found.expect("listed").iter().map(ToString::to_string));
    assert_eq!(found, ["10.96.0.10/32", "any address port 80"]);
}

/// Promise: a rule counts if it could tell a Service from its backend at that hook.
#[test]
fn rules_count_by_their_hook() {
    for (hook, rule, expected) in [
        ("PREROUTING", "-m set --match-set closed dst", "any address"),
        ("PREROUTING", "-m set --match-set banned src", ""),
        ("PREROUTING", "! -d 10.88.0.0/16", "any address"),
        ("PREROUTING", "-p tcp --dport 80", "any address port 80"),
        ("PREROUTING", "-p udp --dports 53,123", ""),
        ("INPUT", "-d 10.96.0.0/16", "10.96.0.0/16"),
        ("FORWARD", "-d 10.96.0.0/16", ""),
        (
            "FORWARD",
            "--dport 8080 --ctorigdst 10.96.0.7",
            "10.96.0.7/32",
        ),
    ] {
        let listed = format!("-A {hook} {rule} -j DROP");
        let found = in_listing(&listed, hook).expect("listed");
        assert_eq!(
            String::from_iter(found.iter().map(ToString::to_string)),
            expected,
            "{rule}"
        );
    }
}

/// Promise: IPVS keeps its Services unless it takes the backends in turn.
#[test]
fn a_scheduler_is_kept() {
    let kept = ["", "TCP  0A600001:01BB rr ", "TCP  0A600001:01BB sh "].map(|line| {
        has_other_scheduler(format!("Prot LocalAddress:Port Scheduler Flags\n{line}").as_bytes())
    });
    assert_eq!(kept, [false, false, true]);
}
