use berth_policy::Member;
use berth_proto::v1::peer_rule::Peer;
use berth_proto::v1::{AddressBlocks, PeerRule, PortRange};

use super::*;
use crate::kernel::nftables::{Chain, Table};
use crate::tests::{assert_golden, nft, parse};

const CLIENTS: u64 = 1;
const NAMED_PORT: u64 = 2;

fn policies() -> Policies {
    let set = |addresses: [&str; 2], port| {
        let members = addresses.map(parse).map(|address| Member { address, port });
        Arc::new(PeerSet {
            has_ports: port != 0,
            members: members.into(),
        })
    };
    let (mut state, mut policies) = (NodeState::default(), Policies::default());
    state
        .sets
        .insert(CLIENTS, set(["10.88.1.1", "fd00:88::11"], 0));
    state
        .sets
        .insert(NAMED_PORT, set(["10.88.2.1", "10.88.2.2"], 5432));
    policies.set(state, Vec::new());
    policies
}

fn rule(peer: Option<Peer>, protocol: i32, first: u32, last: u32) -> PeerRule {
    let ports = vec![PortRange {
        protocol,
        first,
        last,
    }];
    PeerRule { peer, ports }
}

/// Two replicas with every kind of rule, a closed pod and an open one. A pod's own table has only the first.
fn table(policies: &Policies, place: Place, mode: PolicyMode) -> Table {
    let cidrs = [
        "192.0.2.0/25",
        "192.0.2.128/26",
        "240.0.0.0/4",
        "2001:db8::/32",
    ];
    let blocks = Peer::Blocks(AddressBlocks {
        cidrs: cidrs.map(Into::into).into(),
    });
    let ingress = Rules::from(vec![rule(Some(Peer::Set(CLIENTS)), 6, 80, 80)]);
    let egress = Rules::from(vec![
        rule(None, 17, 53, 53),
        rule(Some(Peer::Set(NAMED_PORT)), 6, 0, 0),
        rule(Some(blocks), 6, 8000, 8999),
    ]);
    let web = Isolation {
        ingress: Some(&ingress),
        egress: Some(&egress),
    };
    let links = match place {
        Place::Pod => vec![link("eth0", 1, web)],
        Place::Node => vec![
            link("berth-web1", 1, web),
            link("berth-web2", 2, web),
            link("berth-closed", 3, Isolation::closed(true, true)),
            link("berth-open", 4, Isolation::default()),
        ],
    };
    policies.table(place, mode, &links)
}

fn link<'a>(name: &str, host: u8, isolation: Isolation<'a>) -> Link<'a> {
    Link {
        name: name.into(),
        addresses: vec![[10, 88, 0, host].into(), parse(&format!("fd00:88::{host}"))],
        isolation,
    }
}

/// Promise: the node's policy tables are those of the golden files.
#[test]
fn the_nodes_tables_are_golden() {
    let mut policies = policies();
    let open = [link("berth-open", 4, Isolation::default())];
    assert_golden(
        "policy-none",
        &nft::table(&policies.table(Place::Node, PolicyMode::Enforce, &open)),
    );
    assert_golden(
        "policy-audit",
        &nft::table(&table(&policies, Place::Node, PolicyMode::Audit)),
    );
    policies.trust_fast_path();
    let mut enforced = table(&policies, Place::Node, PolicyMode::Enforce);
    enforced.chains.extend(crate::pods::detour::for_policies(
        &["bside-db".into()],
        &[parse("10.88.0.5")],
    ));
    assert_golden("policy-on-node", &nft::table(&enforced));
}

/// Promise: the tables inside a pod on its own ENI are those of the golden file.
#[test]
fn a_pods_tables_are_golden() {
    let mut rules = table(&policies(), Place::Pod, PolicyMode::Enforce);
    rules.chains.extend(crate::pods::detour::in_pod(true));
    let frames = sources::in_pod(&[sources::Interface {
        name: "eth0".into(),
        addresses: vec![parse("10.88.0.1"), parse("fd00:88::1")],
        has_egress_rules: true,
    }]);
    assert_golden(
        "policy-in-pod",
        &(nft::table(&rules) + &nft::table(&frames)),
    );
}

/// Promise (negative control): the printed form shows the loss of any step of any rule, but not the key of the names' hashes.
#[test]
fn the_printed_form_shows_every_step() {
    let [whole, again] =
        [policies(), policies()].map(|one| table(&one, Place::Node, PolicyMode::Enforce));
    assert_ne!(whole, again);
    assert_eq!(nft::table(&whole), nft::table(&again));
    for rule in whole.chains.iter().flat_map(|chain| chain.rules.iter()) {
        let mut alone = Table::empty(id());
        alone
            .chains
            .push(Chain::regular("only", vec![rule.clone()]));
        for at in 0..rule.steps.len() {
            let mut broken = alone.clone();
            Arc::make_mut(&mut broken.chains[0].rules)[0]
                .steps
                .remove(at);
            assert_ne!(nft::table(&broken), nft::table(&alone));
        }
    }
}

/// Promise: after any change of a peer set, the table is the one that a node without cached chains builds.
#[test]
fn cached_chains_follow_the_sets() {
    let shown = |one: &Policies| nft::table(&table(one, Place::Node, PolicyMode::Enforce));
    let changes: [fn(&mut PeerSet); 4] = [
        |set| set.members.retain(|one| one.address.is_ipv4()),
        |set| {
            set.members.extend([Member {
                address: parse("10.88.1.2"),
                port: 0,
            }])
        },
        |set| set.has_ports = true,
        |set| set.members.clear(),
    ];
    let mut cached = policies();
    for change in changes {
        let (before, mut fresh) = (shown(&cached), Policies::default());
        let mut state = cached.state.clone().expect("it was set");
        change(Arc::make_mut(state.sets.get_mut(&CLIENTS).expect("a set")));
        cached.set(state.clone(), Vec::new());
        fresh.set(state, Vec::new());
        assert_eq!(shown(&cached), shown(&fresh));
        assert_ne!(shown(&cached), before);
    }
}
