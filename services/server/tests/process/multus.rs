//! Static addresses on secondary interfaces. As with Multus, the ADDs have no annotations: only facts do.

use crate::definitions::{Site, changed, defined};
use crate::facts::Source;
use crate::harness::*;
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{self, RefusalCode};

const NETWORKS: &str = "k8s.v1.cni.cncf.io/networks";
const ADDRESS: &str = "berth.io/address";

/// The site also has the vSwitches storage (10.0.4.0/24) and backup (10.0.5.0/24), and facts.
pub async fn site() -> (Site, Source) {
    let mut site = Site::new().await;
    for (name, cidr) in [("storage", "10.0.4.0/24"), ("backup", "10.0.5.0/24")] {
        let created = site.admin.create_v_switch(vswitch(name, cidr)).await;
        created.expect("created");
    }
    let mut source = Source::begin(&site.berthd, 1).await.expect("begun");
    let synced = source.say(Report::Synced(v1::FactsSynced {})).await;
    synced.expect("taken");
    (site, source)
}

/// A pod whose uid is that of the sandbox `container`.
pub async fn pod(
    source: &mut Source,
    (container, name): (&str, &str),
    owner: &str,
    annotations: &[(&str, &str)],
) {
    let own = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
    let fact = v1::PodFact {
        namespace: "web".into(),
        name: name.into(),
        uid: format!("uid-of-{container}"),
        owner: owner.into(),
        annotations: annotations.iter().map(own).collect(),
        ..Default::default()
    };
    source.say(Report::Pod(fact)).await.expect("taken");
}

/// The ADD of eth0 in pods, net1 in storage, or net2 in backup.
pub fn on(interface: &str, (container, name): (&str, &str)) -> v1::AllocateRequest {
    let (network, cidr) = match interface {
        "eth0" => ("pods", "10.0.3.0/24"),
        "net1" => ("storage", "10.0.4.0/24"),
        _ => ("backup", "10.0.5.0/24"),
    };
    let mut request = defined(container, network, (cidr, cidr));
    request.attachment.as_mut().expect("a key").interface = interface.into();
    request.pod.as_mut().expect("a pod").name = name.into();
    request
}

pub async fn key_claim(site: &mut Site, key: &str, vswitch_name: &str, address: &str) {
    let claim = v1::CreateClaimRequest {
        change: vswitch("", "").change,
        cluster: "main".into(),
        namespace: "web".into(),
        key: key.into(),
        vswitch: vswitch_name.into(),
        addresses: vec![address.into()],
        policy: "never".into(),
        ..Default::default()
    };
    site.admin.create_claim(claim).await.expect("created");
}

/// Promise: a key's claim goes to the interface whose network has its vSwitch, or to the one that the annotation names. A pod that has no
/// such interface is refused or reported, never silently dynamic.
#[tokio::test]
async fn a_key_finds_its_interface() {
    let (mut site, mut source) = site().await;
    key_claim(&mut site, "vip", "backup", "10.0.5.77").await;
    key_claim(&mut site, "other", "storage", "10.0.4.77").await;
    let a = ("a", "a");
    let both = [
        (NETWORKS, "storage, backup"),
        ("berth.io/claim", "vip"),
        ("berth.io/claim.storage", "other"),
    ];
    pod(&mut source, a, "", &both).await;
    assert_eq!(site.given(on("eth0", a)).await, "10.0.3.1");
    assert_eq!(site.given(on("net1", a)).await, "10.0.4.77");
    assert!(site.warnings().await.contains("berth.io/claim: vip"));
    assert_eq!(site.given(on("net2", a)).await, "10.0.5.77");
    assert_eq!(site.warnings().await, "");

    let b = ("b", "b");
    pod(
        &mut source,
        b,
        "",
        &[(NETWORKS, "storage"), ("berth.io/claim", "vip")],
    )
    .await;
    let said = site.refused(on("net1", b)).await.message;
    assert!(said.contains("key=vip is in vSwitch backup"), "{said}");
}

/// Promise: a workload has a claim template for each of its secondary networks.
#[tokio::test]
async fn each_interface_takes_its_template() {
    let (mut site, mut source) = site().await;
    for (name, address) in [("backup", "10.0.5.50"), ("storage", "10.0.4.50")] {
        let template = v1::SetClaimTemplateRequest {
            change: vswitch("", "").change,
            cluster: "main".into(),
            namespace: "web".into(),
            name: name.into(),
            workload: "Deployment/api".into(),
            vswitch: name.into(),
            slots: 1,
            addresses: vec![address.into()],
            ..Default::default()
        };
        let mut claims = v1::claims_client::ClaimsClient::new(site.berthd.channel().await);
        claims.set_claim_template(template).await.expect("set");
    }
    let a = ("a", "api-x1");
    pod(
        &mut source,
        a,
        "Deployment/api",
        &[(NETWORKS, "storage, backup")],
    )
    .await;
    for (interface, expected) in [
        ("eth0", "10.0.3.1"),
        ("net1", "10.0.4.50"),
        ("net2", "10.0.5.50"),
    ] {
        assert_eq!(site.given(on(interface, a)).await, expected);
    }
    assert_eq!(site.warnings().await, "");
}

/// Promise: a StatefulSet's pods take a list's addresses by ordinal, from its first ordinal on, and each interface has its own list.
#[tokio::test]
async fn a_list_is_taken_by_ordinal() {
    let (mut site, mut source) = site().await;
    let set = v1::WorkloadFact {
        namespace: "web".into(),
        name: "StatefulSet/db".into(),
        replicas: 3,
        first_ordinal: 1,
        ..Default::default()
    };
    source.say(Report::Workload(set)).await.expect("taken");
    let lists = [
        ("berth.io/address.net1", "10.0.4.20, 10.0.4.10"),
        ("berth.io/address.net2", "10.0.5.10-11"),
    ];
    let (second, third, other) = (("a", "db-2"), ("b", "db-3"), ("c", "api-12345"));
    pod(&mut source, second, "StatefulSet/db", &lists).await;
    pod(&mut source, third, "StatefulSet/db", &lists).await;
    pod(&mut source, other, "Deployment/api", &lists).await;
    assert_eq!(site.given(on("net1", second)).await, "10.0.4.10");
    assert_eq!(site.given(on("net2", second)).await, "10.0.5.11");
    let said = site.refused(on("net1", third)).await.message;
    assert!(said.contains("none for pod db-3"), "{said}");
    let said = site.refused(on("net1", other)).await.message;
    assert!(said.contains("only for pods of a StatefulSet"), "{said}");
    assert_eq!(site.warnings().await, "");
}

/// Promise: of two pods with one annotated address, the second gets it only after the first has ended, and no dynamic pod gets it between.
#[tokio::test]
async fn two_pods_ask_for_one_address() {
    let (mut site, mut source) = site().await;
    let (a, b, c) = (("a", "a"), ("b", "b"), ("c", "c"));
    for one in [a, b] {
        pod(&mut source, one, "", &[(ADDRESS, "10.0.4.1")]).await;
    }
    pod(&mut source, c, "", &[]).await;
    assert_eq!(site.given(on("net1", a)).await, "10.0.4.1");
    let mut hasty = on("net1", b);
    hasty.deadline_ms = 2_000;
    let refused = site.refused(hasty).await;
    assert_eq!(refused.code(), RefusalCode::HeldByLiveHolder);
    assert!(
        refused.message.contains("requested 10.0.4.1 first"),
        "{refused:?}"
    );
    site.end(&on("net1", a)).await;
    assert_eq!(site.given(on("net1", c)).await, "10.0.4.2");
    assert_eq!(site.given(on("net1", b)).await, "10.0.4.1");

    let d = ("d", "d");
    pod(&mut source, d, "", &[(ADDRESS, "10.0.4.2")]).await;
    let said = site.refused(on("net1", d)).await.message;
    assert!(said.contains("held by web/c"), "{said}");
}

/// Promise: a re-created pod gets the address of its `ips` without cooling, but only when its old sandbox is proven gone. Another pod still
/// waits for the cooling (the control).
#[tokio::test]
async fn ips_need_no_cooling_for_the_same_pod() {
    let (mut site, mut source) = site().await;
    let mut slow = vswitch("slow", "10.0.6.0/24");
    slow.cooling_ms = 3_600_000;
    site.admin.create_v_switch(slow).await.expect("created");
    let asking = |who| v1::AllocateRequest {
        requested_addresses: vec!["10.0.6.7".into()],
        definition: None,
        ..on("net1", who)
    };
    let (first, second, stranger, renamed) =
        (("a", "api-1"), ("b", "api-1"), ("c", "db"), ("d", "api-2"));
    pod(&mut source, first, "Deployment/api", &[]).await;
    site.given(asking(first)).await;
    pod(&mut source, second, "Deployment/api", &[]).await;
    let said = site.refused(asking(second)).await.message;
    assert!(said.contains("state: bound"), "no proof yet: {said}");
    site.end(&asking(first)).await;
    pod(&mut source, stranger, "", &[]).await;
    let said = site.refused(asking(stranger)).await.message;
    assert!(said.contains("state: cooling"), "{said}");
    assert_eq!(site.given(asking(second)).await, "10.0.6.7");
    site.end(&asking(second)).await;
    pod(&mut source, renamed, "Deployment/api", &[]).await;
    assert_eq!(site.given(asking(renamed)).await, "10.0.6.7");

    // A newer sandbox of the very pod is a proof too.
    let mut newer = asking(renamed);
    newer.attachment.as_mut().expect("a key").container_id = "e".into();
    newer.invoked_at_ms += 1;
    assert_eq!(site.given(newer).await, "10.0.6.7");
}

/// Promise: the list of interfaces also names the vSwitch of the interface that is asked for, and an annotation without effect is reported.
#[tokio::test]
async fn no_annotation_is_ignored() {
    let (mut site, mut source) = site().await;
    pod(
        &mut source,
        ("a", "a"),
        "",
        &[("berth.io/interfaces", "storage@eth0=storage")],
    )
    .await;
    assert_eq!(site.given(add("a")).await, "10.0.4.1");
    assert_eq!(site.warnings().await, "");
    let b = ("b", "b");
    pod(
        &mut source,
        b,
        "",
        &[
            ("berth.io/vswitch", "backup"),
            ("berth.io/address.net9", "10.0.4.9"),
        ],
    )
    .await;
    site.given(on("net1", b)).await;
    let warnings = site.warnings().await;
    assert!(
        warnings.contains("berth.io/vswitch") && warnings.contains("no interface or network net9"),
        "{warnings}"
    );
    assert_eq!(site.events().await, ["AnnotationIgnored"]);
}

/// Promise: Calico's annotation is honoured on request, and otherwise reported; on a secondary interface it means nothing.
#[tokio::test]
async fn peers_annotations_count_on_request() {
    let (mut site, mut source) = site().await;
    let calico = |list| [("cni.projectcalico.org/ipAddrs", list)];
    let honouring = |request| changed(request, |one| one.peer_annotations = true);
    let (a, b) = (("a", "a"), ("b", "b"));
    pod(&mut source, a, "", &calico(r#"["10.0.3.70"]"#)).await;
    assert_eq!(site.given(honouring(on("eth0", a))).await, "10.0.3.70");
    assert_eq!(site.given(honouring(on("net1", a))).await, "10.0.4.1");
    assert_eq!(site.warnings().await, "");
    pod(&mut source, b, "", &calico(r#"["10.0.3.71"]"#)).await;
    assert_eq!(site.given(on("eth0", b)).await, "10.0.3.1");
    let warnings = site.warnings().await;
    assert!(
        warnings.contains("ipAddrs") && warnings.contains("peer_annotations"),
        "{warnings}"
    );
}

/// Starts and ends the pod db-0 with these networks; its addresses. Every network but backup is in the vSwitch storage.
async fn run_db(
    site: &mut Site,
    source: &mut Source,
    (container, networks): (&str, &str),
    is_static: bool,
) -> Vec<String> {
    let (who, mut annotations) = ((container, "db-0"), vec![(NETWORKS, networks)]);
    annotations.extend(is_static.then_some(("berth.io/static-address", "never")));
    pod(source, who, "", &annotations).await;
    let (mut requests, mut addresses) = (Vec::new(), Vec::new());
    for (place, network) in networks.split(", ").enumerate() {
        let mut request = on(if network == "backup" { "net2" } else { "net1" }, who);
        let key = request.attachment.as_mut().expect("a key");
        (key.network, key.interface) = (network.into(), format!("net{}", place + 1));
        addresses.push(site.given(request.clone()).await);
        requests.push(request);
    }
    for request in &requests {
        site.end(request).await;
    }
    addresses
}

/// Promise: a static address follows its network to any position, also past another network of the same vSwitch.
#[tokio::test]
async fn a_static_address_follows_its_network() {
    let (mut site, mut source) = site().await;
    let (storage, twin, backup) = ("10.0.4.1", "10.0.4.2", "10.0.5.1");
    for (pod, expected) in [
        (("a", "storage"), vec![storage]),
        (("b", "twin, backup, storage"), vec![twin, backup, storage]),
        (
            ("c", "backup, storage, twin, storage"),
            vec![backup, storage, twin, "10.0.4.3"],
        ),
    ] {
        assert_eq!(run_db(&mut site, &mut source, pod, true).await, expected);
    }
}

/// Promise: a claim without a recorded network, as earlier releases stored it, is found by its vSwitch, and survives a renamed network.
#[tokio::test]
async fn a_stored_claim_finds_its_network() {
    let (mut site, mut source) = site().await;
    let claim = v1::CreateClaimRequest {
        cluster: "main".into(),
        namespace: "web".into(),
        pod: "db-0@net1".into(),
        vswitch: "storage".into(),
        addresses: vec!["10.0.4.77".into()],
        policy: "never".into(),
        ..Default::default()
    };
    site.admin.create_claim(claim).await.expect("created");
    assert_eq!(
        run_db(&mut site, &mut source, ("a", "backup, storage"), false).await,
        ["10.0.5.1", "10.0.4.77"]
    );
    assert_eq!(
        run_db(&mut site, &mut source, ("b", "renamed"), false).await,
        ["10.0.4.77"]
    );
}

/// Promise: a claim stays with the second of two interfaces in one network, also when the definition's inner name changes.
#[tokio::test]
async fn a_claim_stays_where_the_list_is_unchanged() {
    let (mut site, mut source) = site().await;
    for (container, list, inner) in [
        ("a", "storage, storage", "storage"),
        ("b", "storage, storage", "storage"),
        ("c", "other, storage", "renamed"),
    ] {
        let who = (container, "db-0");
        pod(
            &mut source,
            who,
            "",
            &[(NETWORKS, list), ("berth.io/static-address.net2", "never")],
        )
        .await;
        let requests = ["net1", "net2"].map(|interface| {
            let mut request = on("net1", who);
            let key = request.attachment.as_mut().expect("a key");
            (key.network, key.interface) = (inner.into(), interface.into());
            request
        });
        site.given(requests[0].clone()).await;
        assert_eq!(site.given(requests[1].clone()).await, "10.0.4.2");
        site.end(&requests[1]).await;
    }
}
