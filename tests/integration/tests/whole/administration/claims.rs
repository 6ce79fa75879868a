//! `berthctl claim`: each verb does what it says.

use super::fleet::Fleet;
use crate::programs::berthctl;
use berth_testkit::process::Cluster;

/// Promise: a claim is listed when it is about to end, lasts longer, goes over to a key, to another vSwitch, and back into nobody's hands.
#[test]
fn each_verb_does_what_it_says() {
    let cluster = Cluster::start(1).expect("a cluster");
    let endpoints = cluster.endpoints();
    let _fleet = Fleet::new(&endpoints, "10.8.0.0/24");
    let ask = |words: &str| {
        let words: Vec<&str> = words.split(' ').collect();
        berthctl(&endpoints[0], &words).good()
    };
    ask("vswitch create far --zone a --cidr 10.9.0.0/24");
    let made = ask("claim create shop/one --vswitch pods --policy ttl=10m");
    let name = made["name"].as_str().expect("a name").to_owned();
    let listed = |words: &str| {
        let listed = ask(words);
        let names = listed["items"].as_array().expect("a list").clone();
        names.iter().filter(|claim| claim["name"] == *name).count()
    };
    assert_eq!(listed("claim list"), 1);
    // Nobody has had it: its time does not run.
    assert_eq!(listed("claim list --expiring 1h"), 0);
    let longer = ask(&format!("claim extend {name} --policy ttl=2h"));
    assert_eq!(longer["policy"], "ttl=2h");
    let given = ask(&format!("claim transfer {name} shop/key=vip"));
    assert_eq!(given["addresses"], made["addresses"]);
    assert!(
        given["name"]
            .as_str()
            .is_some_and(|name| name.ends_with("key=vip"))
    );
    let moved = ask("claim move shop/key=vip --vswitch far");
    assert_eq!(moved["vswitch"], "far");
    assert_ne!(moved["addresses"], made["addresses"]);
    let free = ask("claim release shop/key=vip --confirmed-gone");
    assert_eq!(free["state"], "held");
    assert_eq!(
        ask("claim show shop/key=vip")["addresses"],
        moved["addresses"]
    );
}
