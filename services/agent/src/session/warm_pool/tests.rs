use std::path::Path;

use berth_proto::v1::{
    AllocateRequest, AssignedAddress, AttachmentKey, Lending, LentSet, PodAnnotations, PodIdentity,
    ReservedNamespace,
};
use tempfile::TempDir;

use super::{List, WarmPool, texts};

const BOOT: &str = "boot-1";

fn set(address: &str) -> LentSet {
    LentSet {
        addresses: vec![AssignedAddress {
            address: address.to_owned(),
            vswitch: "zone-a".to_owned(),
            ..AssignedAddress::default()
        }],
        ..LentSet::default()
    }
}

fn list(addresses: &[&str], revision: u64) -> List {
    let lending = Lending {
        sets: addresses.iter().map(|address| set(address)).collect(),
        ..Lending::default()
    };
    List {
        lending: Some(lending),
        revision,
    }
}

fn open(path: &Path, boot_id: &str, used: &[String]) -> WarmPool {
    WarmPool::open(path, boot_id, used).expect("it opens")
}

/// All that it gives to pods, in order.
fn given(lent: &WarmPool) -> Vec<String> {
    let mut all = Vec::new();
    while let Some(offer) = lent.give(|_| true) {
        all.extend(texts(offer.set()));
        offer.settle();
    }
    all
}

fn folder() -> TempDir {
    TempDir::with_prefix("berth-lent-").expect("a folder")
}

/// Promise: what an agent was lent it has after a restart too, but for what it was ready to offer to the servers, which may be a pod's by now, and what
/// it gave to pods. That is half of it at most. After a reboot no offer is under way any more.
#[test]
fn what_was_offered_is_not_trusted_after_a_crash() {
    let (folder, all) = (folder(), ["10.0.0.1", "10.0.0.2", "10.0.0.3"]);
    let path = folder.path().join("lent");
    let lent = open(&path, BOOT, &[]);
    lent.apply_list(list(&all, 1), |_| false);
    assert_eq!(given(&open(&path, BOOT, &[])), all);
    let used = ["10.0.0.2".to_owned()];
    assert_eq!(given(&open(&path, BOOT, &used)), ["10.0.0.1", "10.0.0.3"]);

    assert!(lent.offer().is_none(), "it stands in the file still");
    lent.unlock();
    let offer = lent.offer().expect("it is struck off");
    assert_eq!(texts(offer.set()), ["10.0.0.1"]);
    let crashed = open(&path, BOOT, &[]);
    assert_eq!(given(&crashed), ["10.0.0.3"]);
    crashed.apply_list(list(&all, 2), |_| false);
    assert_eq!(given(&crashed), [""; 0], "a late call may still bind it");
    let rebooted = open(&path, "boot-2", &[]);
    rebooted.apply_list(list(&all, 2), |_| false);
    assert_eq!(given(&rebooted), all);
}

/// Promise: an agent that stops in good order keeps all that it did not offer; what it did is not trusted, as after a crash.
#[test]
fn what_was_not_offered_outlives_a_stop() {
    let (folder, all) = (folder(), ["10.0.0.1", "10.0.0.2", "10.0.0.3"]);
    let path = folder.path().join("lent");
    let lent = open(&path, BOOT, &[]);
    lent.apply_list(list(&all, 1), |_| false);
    lent.unlock();
    let _under_way = lent.offer().expect("one");
    lent.close().expect("it is written");
    assert_eq!(given(&open(&path, BOOT, &[])), ["10.0.0.2", "10.0.0.3"]);
}

/// Promise: a list brings nothing back that a pod has, that an ADD under way was offered or one that failed, or that changed since it was asked
/// for; what is left of it is given out.
#[test]
fn a_list_is_older_than_what_happened_since() {
    let folder = folder();
    let lent = open(&folder.path().join("lent"), BOOT, &[]);
    let all = ["10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.4", "10.0.0.5"];
    lent.apply_list(list(&all, 1), |_| false);
    lent.unlock();
    let under_way = lent.offer().expect("one");
    drop(lent.offer().expect("one that fails"));
    lent.expect_list();
    lent.offer().expect("one that is bound").settle();
    lent.apply_list(list(&all, 2), |address| address == "10.0.0.4");
    assert_eq!(given(&lent), ["10.0.0.5"]);
    under_way.settle();
    // Negative control: once nothing speaks against them they are there again.
    lent.expect_list();
    lent.apply_list(list(&all, 3), |_| false);
    assert_eq!(
        given(&lent),
        ["10.0.0.1", "10.0.0.3", "10.0.0.4", "10.0.0.5"]
    );
}

/// Promise: what the servers want back is struck off, on the disk too, before they hear that it is returned; what a pod has is not returned.
#[test]
fn what_is_wanted_back_is_returned() {
    let folder = folder();
    let path = folder.path().join("lent");
    let lent = open(&path, BOOT, &[]);
    let mut wanted = list(&["10.0.0.1", "10.0.0.2", "10.0.0.3"], 7);
    let sets = wanted
        .lending
        .iter_mut()
        .flat_map(|lending| &mut lending.sets);
    sets.skip(1).for_each(|set| set.wanted_back = true);
    assert!(lent.apply_list(wanted.clone(), |address| address == "10.0.0.3"));
    assert_eq!(given(&open(&path, BOOT, &[])), ["10.0.0.1"]);
    assert_eq!(lent.expect_list(), (vec!["10.0.0.2".to_owned()], 7));
    let again = lent.apply_list(wanted, |address| address == "10.0.0.3");
    assert!(
        !again,
        "they have heard it, and there is no hurry to repeat it"
    );
}

/// Promise: the servers are asked for more once half of their list is used, and not again and again where they have no more.
#[test]
fn more_is_asked_for_in_time() {
    let folder = folder();
    let lent = open(&folder.path().join("lent"), BOOT, &[]);
    let use_one = || lent.give(|_| true).expect("one").settle();
    lent.apply_list(list(&["10.0.0.1", "10.0.0.2", "10.0.0.3"], 1), |_| false);
    use_one();
    assert!(!lent.is_low());
    use_one();
    assert!(lent.is_low());
    lent.apply_list(list(&["10.0.0.3"], 2), |_| false);
    assert!(!lent.is_low());
    use_one();
    assert!(lent.is_low());
    lent.apply_list(list(&[], 3), |_| false);
    assert!(!lent.is_low());
}

/// A pod of "shop" that asks for an address.
fn asked(annotations: Option<&[&str]>) -> AllocateRequest {
    let own = |keys: &[&str]| PodAnnotations {
        own: keys
            .iter()
            .map(|key| ((*key).to_owned(), "x".to_owned()))
            .collect(),
    };
    AllocateRequest {
        attachment: Some(AttachmentKey {
            cluster: "one".to_owned(),
            ..AttachmentKey::default()
        }),
        pod: Some(PodIdentity {
            namespace: "shop".to_owned(),
            name: "web-0".to_owned(),
            ..PodIdentity::default()
        }),
        annotations: annotations.map(own),
        ..AllocateRequest::default()
    }
}

/// Promise: a pod that may be static is never served without a leader, and the reason says what would make it certain.
#[test]
fn only_certainly_ordinary_pods_are_served() {
    let folder = folder();
    let lent = open(&folder.path().join("lent"), BOOT, &[]);
    let why = |change: &dyn Fn(&mut Lending), request: AllocateRequest| {
        let mut terms = Lending::default();
        change(&mut terms);
        let lending = Some(terms);
        lent.apply_list(
            List {
                lending,
                revision: 1,
            },
            |_| false,
        );
        lent.why_leader_is_needed(&request)
    };
    let annotated: &dyn Fn(&mut Lending) =
        &|terms| terms.annotated_clusters = vec!["one".to_owned()];
    let pods_reserved = |cluster: &'static str, namespace: &'static str, pod: &'static str| {
        move |terms: &mut Lending| {
            terms.reserved = vec![ReservedNamespace {
                cluster: cluster.to_owned(),
                namespace: namespace.to_owned(),
                pods: pod.split_whitespace().map(str::to_owned).collect(),
            }]
        }
    };
    let reserved = |cluster, namespace| pods_reserved(cluster, namespace, "");
    assert_eq!(why(&|_| {}, asked(None)), None);
    assert_eq!(why(annotated, asked(Some(&["berth.io/vswitch"]))), None);
    assert_eq!(why(&reserved("one", "bank"), asked(None)), None);
    assert_eq!(why(&reserved("two", "shop"), asked(None)), None);
    let others = pods_reserved("one", "shop", "db-0 api-* web");
    assert_eq!(why(&others, asked(None)), None);
    let certain = AllocateRequest {
        requested_addresses: vec!["10.0.0.9".to_owned()],
        ..asked(None)
    };
    for (change, request, word) in [
        (annotated, asked(None), "io.kubernetes.cri.pod-annotations"),
        (
            annotated,
            asked(Some(&["berth.io/static-address"])),
            "berth.io/static-address",
        ),
        (&reserved("one", "shop"), asked(None), "namespace shop"),
        (&reserved("", "shop"), asked(None), "namespace shop"),
        (
            &pods_reserved("one", "shop", "db-0 web-0"),
            asked(None),
            "namespace shop",
        ),
        (
            &pods_reserved("one", "shop", "db-0 web-*"),
            asked(None),
            "namespace shop",
        ),
        (
            &|terms| terms.reserved_everywhere = true,
            asked(None),
            "PodNetworking",
        ),
        (&|_| {}, certain, "specific address"),
    ] {
        let said = why(change, request).expect("it waits");
        assert!(said.contains(word), "{said}");
    }
}

/// Promise: a set that an ADD has taken is void once the node gives up its addresses. An ordinary list leaves it valid (the control).
#[test]
fn a_restore_voids_offers() {
    let folder = tempfile::tempdir().expect("a folder");
    let pool = WarmPool::open(&folder.path().join("lent"), "boot", &[]).expect("it opens");
    let one_set = || List {
        lending: Some(Lending {
            sets: vec![LentSet::default()],
            ..Lending::default()
        }),
        revision: 1,
    };
    pool.apply_list(one_set(), |_| false);
    let offer = pool.give(|_| true).expect("one");
    pool.apply_list(one_set(), |_| false);
    assert!(!offer.is_void());
    pool.apply_list(List::default(), |_| false);
    assert!(offer.is_void());
}
