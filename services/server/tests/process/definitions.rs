//! Networks whose configuration names subnets and ranges, as those of Whereabouts and host-local do.

use crate::harness::*;
use berth_proto::v1::admin_client::AdminClient;
use berth_proto::v1::allocator_client::AllocatorClient;
use berth_proto::v1::{self, RefusalCode};
use tonic::transport::Channel;

/// A server with the vSwitch "pods" (10.0.3.0/24) and the node worker-1.
pub struct Site {
    pub berthd: Berthd,
    pub admin: AdminClient<Channel>,
    pub allocator: AllocatorClient<Channel>,
    _directory: tempfile::TempDir,
}

impl Site {
    pub async fn new() -> Self {
        let directory = directory();
        let berthd = Berthd::dev(directory.path(), &[]);
        let (mut admin, allocator) = (berthd.admin().await, berthd.allocator().await);
        world(&mut admin, "10.0.3.0/24").await;
        Self {
            berthd,
            admin,
            allocator,
            _directory: directory,
        }
    }

    /// The first address.
    pub async fn given(&mut self, request: v1::AllocateRequest) -> String {
        let given = self.allocator.allocate(request).await.expect("an address");
        given.into_inner().addresses.remove(0).address
    }

    pub async fn refused(&mut self, request: v1::AllocateRequest) -> v1::Refusal {
        refusal(&refused_add(&mut self.allocator, request).await)
    }

    /// The DEL of that ADD.
    pub async fn end(&mut self, request: &v1::AllocateRequest) {
        let del = v1::ReleaseRequest {
            attachment: request.attachment.clone(),
            ..del("")
        };
        let released = self.allocator.release(del).await.expect("released");
        assert!(released.into_inner().released);
    }

    /// What `berthctl check` warns of, and the operator writes as events, about pods that have their addresses.
    async fn troubles(&mut self) -> Vec<v1::Trouble> {
        let mut checks = v1::checks_client::ChecksClient::new(self.berthd.channel().await);
        let listed = checks
            .list_troubles(v1::ListTroublesRequest::default())
            .await;
        let mut troubles = listed.expect("a list").into_inner().troubles;
        troubles.retain(|trouble| {
            trouble.reason.ends_with("Ignored")
                || ["NoStaticAddress", "AddressDiffers", "AddressNotHeld"]
                    .contains(&trouble.reason.as_str())
        });
        troubles
    }

    pub async fn warnings(&mut self) -> String {
        let troubles = self.troubles().await.into_iter();
        troubles.map(|trouble| trouble.message).collect()
    }

    pub async fn events(&mut self) -> Vec<String> {
        let troubles = self.troubles().await.into_iter();
        troubles.map(|trouble| trouble.reason).collect()
    }
}

/// An ADD of net1 in a network that may use `range` of `cidr`.
pub fn defined(container: &str, network: &str, (cidr, range): (&str, &str)) -> v1::AllocateRequest {
    let mut request = add(container);
    let key = request.attachment.as_mut().expect("a key");
    (key.network, key.interface) = (network.into(), "net1".into());
    request.definition = Some(Box::new(v1::NetworkDefinition {
        subnets: vec![v1::DefinedSubnet {
            key: "ipam.subnet".into(),
            cidr: cidr.into(),
            ranges: vec![range.into()],
            may_create: true,
            ..Default::default()
        }],
        ..Default::default()
    }));
    request
}

pub fn changed(
    mut request: v1::AllocateRequest,
    change: impl FnOnce(&mut v1::NetworkDefinition),
) -> v1::AllocateRequest {
    change(request.definition.as_mut().expect("a definition"));
    request
}

const TWO: (&str, &str) = ("10.0.3.0/24", "10.0.3.100-101");

/// Promise: a network gets only addresses of its ranges, also when they are full or a pod asks for another; a network without ranges is not
/// limited (the control).
#[tokio::test]
async fn ranges_hold() {
    let mut site = Site::new().await;
    assert_eq!(site.given(defined("a", "n", TWO)).await, "10.0.3.100");
    assert_eq!(site.given(defined("b", "n", TWO)).await, "10.0.3.101");
    let full = site.refused(defined("c", "n", TWO)).await;
    assert_eq!(full.code(), RefusalCode::Exhausted);
    assert!(full.message.contains("10.0.3.100-10.0.3.101"), "{full:?}");
    let mut outside = defined("c", "n", TWO);
    outside.requested_addresses = vec!["10.0.3.7".into()];
    assert_eq!(site.refused(outside).await.code(), RefusalCode::OutOfRange);
    assert_eq!(site.given(add("d")).await, "10.0.3.1");
    assert_eq!(site.warnings().await, "");
}

/// Promise: in a vSwitch that an administrator has created, no pod starts outside its network's
/// range, even if its claim was created before the network's first ADD. A moved claim, a new claim
/// and a template's slot all get addresses within the range. Control: a claim that a pod has used
/// keeps working after the range is edited.
#[tokio::test]
async fn claims_keep_to_the_range() {
    const RANGE: (&str, &str) = ("10.0.3.0/24", "10.0.3.100-102");
    let mut site = Site::new().await;
    let claim = |pod: &str| v1::CreateClaimRequest {
        cluster: "main".into(),
        namespace: "web".into(),
        pod: format!("{pod}@net1"),
        vswitch: "pods".into(),
        policy: "never".into(),
        ..Default::default()
    };
    site.admin.create_claim(claim("a")).await.expect("a claim");
    let early = site.refused(defined("a", "n", RANGE)).await;
    assert_eq!(early.code(), RefusalCode::OutOfRange);
    assert!(
        early.message.contains("claim move main/web/a@net1"),
        "{early:?}"
    );
    let mut claims = v1::claims_client::ClaimsClient::new(site.berthd.channel().await);
    let relocation = v1::MoveClaimRequest {
        name: "main/web/a@net1".into(),
        vswitch: "pods".into(),
        ..Default::default()
    };
    claims.move_claim(relocation).await.expect("moved");
    assert_eq!(site.given(defined("a", "n", RANGE)).await, "10.0.3.100");
    let late = site.admin.create_claim(claim("b")).await.expect("a claim");
    assert_eq!(late.into_inner().addresses, ["10.0.3.101"]);
    let template = |slots| v1::SetClaimTemplateRequest {
        cluster: "main".into(),
        namespace: "web".into(),
        name: "front".into(),
        workload: "Deployment/front".into(),
        vswitch: "pods".into(),
        slots,
        ..Default::default()
    };
    let too_many = claims.set_claim_template(template(2)).await;
    let too_many = refusal(&too_many.expect_err("one address is left"));
    assert!(
        too_many.message.contains("10.0.3.100-10.0.3.102"),
        "{too_many:?}"
    );
    claims
        .set_claim_template(template(1))
        .await
        .expect("a template");

    site.end(&defined("a", "n", RANGE)).await;
    let mut edited = defined("a", "n", ("10.0.3.0/24", "10.0.3.200-202"));
    edited.invoked_at_ms = 60_000;
    assert_eq!(site.given(edited).await, "10.0.3.100");
}

/// Promise: a full range gets the addresses back that cool in it, and those that nodes keep warm.
#[tokio::test]
async fn a_full_range_gets_its_addresses_back() {
    let mut site = Site::new().await;
    let mut quick = vswitch("quick", "10.0.4.0/24");
    (quick.zone, quick.cooling_ms) = ("b".into(), 200);
    site.admin.create_v_switch(quick).await.expect("created");
    let mut warm = node("worker-2");
    (warm.zone, warm.warm_target) = ("b".into(), 4);
    site.admin.register_node(warm).await.expect("registered");
    let mut first = add("first");
    first.node = "worker-2".into();
    site.given(first).await;
    let show = v1::GetVSwitchRequest {
        name: "quick".into(),
        stale: false,
    };
    eventually("four warm addresses", async || {
        let row = site.admin.get_v_switch(show.clone()).await.expect("there");
        row.into_inner().counts[0].idle == "4"
    })
    .await;
    let one = ("10.0.4.0/24", "10.0.4.3");
    assert_eq!(site.given(defined("a", "n", one)).await, "10.0.4.3");
    site.end(&defined("a", "n", one)).await;
    assert_eq!(site.given(defined("b", "n", one)).await, "10.0.4.3");
}

/// Promise: `subnet` creates its vSwitch once, for pods that come together; Whereabouts' `range` does not, because its pods may live there.
#[tokio::test]
async fn a_subnet_creates_its_vswitch() {
    let mut site = Site::new().await;
    let whole = ("10.0.9.0/24", "10.0.9.0/24");
    let range = changed(defined("a", "storage", whole), |one| {
        one.subnets[0].may_create = false
    });
    let said = site.refused(range).await.message;
    assert!(said.contains("berthctl import whereabouts"), "{said}");
    let calls = (0..8).map(|number| {
        let mut allocator = site.allocator.clone();
        async move {
            allocator
                .allocate(defined(&format!("c{number}"), "storage", whole))
                .await
        }
    });
    let mut addresses = std::collections::BTreeSet::new();
    for given in futures::future::join_all(calls).await {
        let given = given.expect("an address").into_inner().addresses.remove(0);
        assert_eq!((&*given.vswitch, &*given.gateway), ("storage", "10.0.9.1"));
        addresses.insert(given.address);
    }
    assert_eq!(addresses.len(), 8);
    let namesake = defined("d", "storage", ("10.0.8.0/24", "10.0.8.0/24"));
    let namesake = changed(namesake, |one| one.is_minimal = true);
    assert_eq!(site.given(namesake).await, "10.0.8.2");
}

/// Promise: definitions that overlap never get one address twice. Another prefix or address space is refused, and ranges that overlap in
/// part are reported.
#[tokio::test]
async fn overlapping_definitions_share_nothing() {
    let mut site = Site::new().await;
    site.given(defined("a", "one", TWO)).await;
    let half = site
        .refused(defined("b", "two", ("10.0.3.0/25", "10.0.3.0/25")))
        .await;
    assert!(
        half.message.contains("vSwitch pods (10.0.3.0/24)"),
        "{half:?}"
    );
    let apart = changed(defined("b", "two", TWO), |one| {
        one.network_name = "blue".into()
    });
    let said = site.refused(apart).await.message;
    assert!(
        said.contains("network_name") && said.contains("network one"),
        "{said}"
    );
    let wider = defined("b", "two", ("10.0.3.0/24", "10.0.3.100-109"));
    assert_eq!(site.given(wider).await, "10.0.3.101");
    let warnings = site.warnings().await;
    assert!(
        warnings.contains("overlap those of network one"),
        "{warnings}"
    );
}

/// Promise: a key that cannot be honoured stops a new network by its name. A network that has pods goes on as it did, with a warning and an
/// event, until its keys are mended.
#[tokio::test]
async fn an_upgrade_stops_no_network() {
    type Change = fn(&mut v1::NetworkDefinition);
    let changes: [(Change, &str); 4] = [
        (
            |one| one.refused_keys = vec!["ipam.dataDir".into()],
            "ipam.dataDir",
        ),
        (
            |one| one.subnets[0].gateway = "10.0.3.254".into(),
            "--gateway 10.0.3.254",
        ),
        (
            |one| one.subnets[0].cidr = "10.0.3.0/25".into(),
            "10.0.3.0/25",
        ),
        (
            |one| {
                let subnet = &mut one.subnets[0];
                (subnet.cidr, subnet.ranges) = ("10.7.0.0/24".into(), vec!["10.7.0.0/24".into()]);
                subnet.may_create = false;
            },
            "10.7.0.0",
        ),
    ];
    let mut site = Site::new().await;
    for (number, (change, named)) in changes.into_iter().enumerate() {
        let network = format!("n{number}");
        let of = |pod: &str| {
            defined(
                &format!("{pod}{number}"),
                &network,
                ("10.0.3.0/24", "10.0.3.0-127"),
            )
        };
        let said = site.refused(changed(of("new"), change)).await.message;
        assert!(said.contains(named), "{said}");
        let old = |pod| v1::AllocateRequest {
            definition: None,
            ..of(pod)
        };
        site.given(old("old")).await;
        let next = site.given(changed(of("next"), change)).await;
        assert!(next.starts_with("10.0.3."), "{next}");
        let warnings = site.warnings().await;
        assert!(warnings.contains(named), "{warnings}");
        assert_eq!(site.events().await, ["NetworkKeysIgnored"]);
        site.given(old("mended")).await;
        assert_eq!(site.warnings().await, "");
    }
}

/// Promise: a definition whose ranges cannot be read gives no address, also in a network that has pods. An older one goes on (the control).
#[tokio::test]
async fn unreadable_ranges_give_no_address() {
    let mut site = Site::new().await;
    site.given(defined("a", "n", TWO)).await;
    let unreadable = |is_minimal| {
        changed(defined("b", "n", TWO), |one| {
            one.subnets.clear();
            one.refused_keys = vec!["ipam.exclude".into()];
            one.is_minimal = is_minimal;
        })
    };
    let said = site.refused(unreadable(true)).await.message;
    assert!(said.contains("ipam.exclude"), "{said}");
    site.refused(unreadable(false)).await;
    let old = v1::AllocateRequest {
        definition: None,
        ..defined("old", "n", TWO)
    };
    site.given(old).await;
    site.refused(unreadable(true)).await;
    site.given(unreadable(false)).await;
}

/// Promise: a network that outgrew its range while that was ignored gets addresses of the range first, and then others.
#[tokio::test]
async fn a_network_that_outgrew_its_range_goes_on() {
    let mut site = Site::new().await;
    let old = v1::AllocateRequest {
        definition: None,
        ..defined("old", "n", TWO)
    };
    site.given(old).await;
    for (pod, expected) in [("a", "10.0.3.100"), ("b", "10.0.3.101"), ("c", "10.0.3.2")] {
        assert_eq!(site.given(defined(pod, "n", TWO)).await, expected);
    }
    let warnings = site.warnings().await;
    assert!(
        warnings.contains("2 of its pods have other addresses"),
        "{warnings}"
    );
}
