use super::*;
use crate::pod_networking::Labels;

/// Promise: a kind counts in each spelling that kubectl takes, and no other kind or name does.
#[test]
fn kinds_are_spelt_as_for_kubectl() {
    for typed in ["deployment/web", "DEPLOY/web", "deployments.v1.apps/web"] {
        assert!(is_same(typed, "Deployment/web"), "{typed}");
        assert_eq!(canonical(typed), "Deployment/web");
        assert!(!is_same(typed, "StatefulSet/web") && !is_same(typed, "Deployment/web-2"));
    }
    assert!(is_same("proxies.example.com/edge", "Proxy/edge"));
    assert!(!is_same("JobSet/train", "Job/train"));
}

/// Promise: a pod must match workload and labels, and without facts only a well-known kind rules a name out.
#[test]
fn a_selection_needs_all_that_it_names() {
    let selector = LabelSelector::parse("app=pay").expect("a selector");
    let labels = Labels::from([("app".to_owned(), "pay".to_owned())]);
    let owners = ["ReplicaSet/pay-6cf78", "Rollout/pay"];
    let pod = |name| PodName::new(name).expect("a name");
    for workload in ["", "ro/pay", "ReplicaSet/pay-6cf78"] {
        let selector = Some(&selector);
        let selection = Selection { workload, selector };
        assert!(selection.selects(&owners, &labels));
        assert!(!selection.selects(&owners, &Labels::new()));
        assert_eq!(selection.selects(&[""], &labels), workload.is_empty());
        assert!(selection.may_select(&pod("pay-6cf78-x7k2p")));
        assert_eq!(selection.may_select(&pod("db-0")), workload.is_empty());
    }
}
