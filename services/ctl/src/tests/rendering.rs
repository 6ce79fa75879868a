//! Promise: what people read and the names that programs use stay as committed in `rendering/`.
//!
//! After a wanted change: `cargo xtask regenerate`, and read the difference.

mod makers;

use std::fs;
use std::path::PathBuf;

use berthctl_common::output::{Document, Format, render};

fn compare(name: &str, document: &dyn Document) {
    let text = render(document, Format::Table).expect("renders");
    let json = render(document, Format::Json).expect("renders");
    let shown = format!("{text}\n\n---- json\n{json}\n");
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR"))
        .join("tests/rendering")
        .join(name)
        .with_extension("txt");
    if std::env::var_os("BERTH_REGENERATE").is_some() {
        fs::write(&path, &shown).expect("the file can be written");
    }
    let committed = fs::read_to_string(&path).unwrap_or_default();
    assert!(shown == committed, "{name} is shown otherwise:\n{shown}");
}

/// Promise: a vSwitch shows every state, for both families.
#[test]
fn a_vswitch() {
    compare("vswitch", &makers::vswitch());
}

/// Promise: an announced vSwitch shows how, and that it is not masqueraded.
#[test]
fn an_announced_vswitch() {
    compare("vswitch_announced", &makers::announced_vswitch());
}

/// Promise: a peer for all nodes differs from one for none, and a session that is down says why.
#[test]
fn bgp_peers_and_sessions() {
    compare("bgp_peer", &makers::bgp_peer());
    compare("bgp_peers", &makers::bgp_peers());
    compare("bgp_sessions", &makers::bgp_sessions());
}

/// Promise: a list has a line per vSwitch and family.
#[test]
fn a_list_of_vswitches() {
    compare("vswitches", &makers::vswitches());
}

/// Promise: an empty list says what to do next.
#[test]
fn an_empty_list() {
    compare("no_vswitches", &makers::no_vswitches());
}

/// Promise: a node without limits says so, and one with limits shows them.
#[test]
fn a_list_of_nodes() {
    compare("nodes", &makers::nodes());
}

/// Promise: a node that gets no addresses says why.
#[test]
fn a_node_in_trouble() {
    compare("node_in_trouble", &makers::node_in_trouble());
}

/// Promise: a pool shows which of its vSwitches drain, and what it has.
#[test]
fn a_node_pool() {
    compare("pool", &makers::pool());
    compare("pools", &makers::pools());
}

/// Promise: a rule shows whom it selects and whom it is for, a dry run says that nothing was changed, and a pod's rules each have a reason.
#[test]
fn pod_networkings() {
    compare("policy", &makers::policy());
    compare("policy_dry_run", &makers::policy_dry_run());
    compare("policies", &makers::policies());
    compare("no_policies", &makers::no_policies());
    compare("match", &makers::matched());
    compare("match_none", &makers::matched_none());
}

/// Promise: what holds the leader back from asking the cloud is said with its reason, and no cloud says what to do.
#[test]
fn a_cloud_status() {
    compare("cloud_status", &makers::cloud_status());
    compare("cloud_none", &makers::cloud_none());
}

/// Promise: what the cloud would not do is listed with whose trouble it is and why, also where the level is normal.
#[test]
fn troubles_of_the_cloud() {
    compare("cloud_troubles", &makers::cloud_troubles());
}

/// Promise: each difference between cloud and ledger is shown with its explanation and with what is safe to do; only a look that found none
/// holds.
#[test]
fn cloud_and_ledger_compared() {
    let (differ, equal) = (makers::comparison(), makers::comparison_equal());
    let unknown = makers::comparison_unknown();
    compare("comparison", &differ);
    compare("comparison_equal", &equal);
    compare("comparison_unknown", &unknown);
    assert!(equal.is_success() && !differ.is_success() && !unknown.is_success());
}

/// Promise: an ENI that is not made yet is shown without a name.
#[test]
fn a_list_of_enis() {
    compare("enis", &makers::enis());
}

/// Promise: a cloud call shows what keeps it, and none says so.
#[test]
fn a_list_of_jobs() {
    compare("jobs", &makers::jobs());
    compare("no_jobs", &makers::no_jobs());
}

/// Promise: a list shows which claims end, and when.
#[test]
fn claims_that_end() {
    compare("claims", &makers::claims());
}

/// Promise: a claim template shows who has which slot, and what will hurt.
#[test]
fn a_claim_template() {
    compare("claim_template", &makers::claim_template());
}

/// Promise: a claim shows its addresses, its holder and its end.
#[test]
fn a_claim() {
    compare("claim", &makers::claim());
}

/// Promise: an egress claim shows its exceptions, and one line of ports for each node, with adjacent blocks merged and their total.
#[test]
fn an_egress_claim() {
    compare("claim_egress", &makers::egress_claim());
}

/// Promise: an agent that is silent shows when its session ends, and none says who asks instead.
#[test]
fn a_list_of_sessions() {
    compare("sessions", &makers::sessions());
    compare("no_sessions", &makers::no_sessions());
}

/// Promise: members are shown with who leads, who is silent, and whose history has a part missing.
#[test]
fn a_list_of_members() {
    compare("members", &makers::members());
}

/// Promise: an allocation is a line, with the pod first.
#[test]
fn a_list_of_allocations() {
    compare("allocations", &makers::allocations());
}

/// Promise: history says revision, time, who and why once per command, then one line per changed row.
#[test]
fn a_history() {
    compare("history", &makers::history());
}

/// Promise: who holds an address is the first line, now and in the past.
#[test]
fn holders() {
    compare("holder_then", &makers::holder_then());
    compare("holder_nobody", &makers::holder_nobody());
    compare("holder_foreign", &makers::holder_foreign());
    compare("holder_nowhere", &makers::holder_nowhere(None));
    compare("holder_nowhere_then", &makers::holder_nowhere_then());
}

/// Promise: what a pod waits for and what to do stands before everything else.
#[test]
fn an_explanation() {
    compare("explanation", &makers::explanation());
}

/// Promise: the replicas' table names the leader and who did not answer.
#[test]
fn raft_status() {
    compare("raft_status", &makers::raft_status());
}

/// Promise: a check that does not hold says why.
#[test]
fn checks() {
    compare("check_holds", &makers::check(true));
    compare("check_fails", &makers::check(false));
}

/// Promise: the cluster version is shown with what each member can apply, one that has not said so too, and what it waits for.
#[test]
fn versions() {
    compare("version", &makers::versions());
}

/// Promise: a type's capacity is a line per mode, what is not known says so, and why it may not join stands below.
#[test]
fn capacities() {
    let (large, small) = (makers::capacity(), makers::capacity_too_small());
    compare("capacity", &large);
    compare("capacity_too_small", &small);
    assert!(large.is_success() && !small.is_success());
}

/// Promise: a plan's findings are a line each, and only what is refused makes it one that does not hold.
#[test]
fn plans() {
    let overlap = "Service CIDR 10.1.0.0/16 overlaps 10.1.0.0/24 of node vSwitch nodes-a";
    let refused = ["refused", "service_overlap", overlap];
    let few = "the node vSwitches cover 2 zones; at least 3 are recommended";
    let warned = ["warning", "few_zones", few];
    let (holds, fails) = (makers::plan(&[warned]), makers::plan(&[refused, warned]));
    compare("plan_fails", &fails);
    assert!(holds.is_success() && !fails.is_success());
    compare("plan_holds", &makers::plan(&[]));
}
