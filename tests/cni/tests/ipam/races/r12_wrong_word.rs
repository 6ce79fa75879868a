//! R12: an administrator says that a sandbox, or its node, is gone for sure, and it lives. Peers: the address is given away, and both speak.

use berth_testkit::namespace::apart;

use super::moving::Moving;
use super::site::{Site, Wanted};

/// The word is said while everything lives, and the pod is started on the other node.
fn said_wrongly(say: impl Fn(&Site) + Sync) {
    apart(|| {
        let site = Site::new(&Wanted::fenced(2));
        let pod = Moving::begin(&site, 0, "db-0");
        say(&site);
        pod.start_on(&site, 1);
        let heard = pod.judge(&site);
        heard.unwrap_or_else(|heard| panic!("{heard}"));
    });
}

/// Promise: where addresses are fenced, a living node silences what an administrator calls gone before it speaks elsewhere, and for good.
#[test]
fn r12_a_living_sandbox_is_called_gone() {
    said_wrongly(|site| site.admin.confirm_gone("db-0"));
}

/// Promise: the same of a living node that is called dead.
#[test]
fn r12_a_living_node_is_called_dead() {
    said_wrongly(|site| site.admin.confirm_dead(&site.nodes[0].name));
}

/// Promise: the same of a node that cannot be told: its fence closes by itself first.
#[test]
fn r12_a_living_sandbox_out_of_reach_is_called_gone() {
    said_wrongly(|site| {
        site.nodes[0].cut_off();
        site.admin.confirm_gone("db-0");
    });
}

/// Promise (negative control): where pods are never cut off the word is taken as it is, and the same judgement finds two voices.
#[test]
fn r12_where_nothing_is_fenced_there_are_two_voices() {
    apart(|| {
        let site = Site::new(&Wanted {
            fencing: "manual",
            ..Wanted::fenced(2)
        });
        let pod = Moving::begin(&site, 0, "db-0");
        site.admin.confirm_gone("db-0");
        pod.start_on(&site, 1);
        let heard = pod.judge(&site).expect_err("the old one speaks");
        println!("{heard}");
    });
}
