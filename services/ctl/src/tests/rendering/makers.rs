//! Answers as a server would give them, for the rendering tests.

use berth_proto::v1;
use berthctl_common::error::Error;
use berthctl_common::output::Document;
use berthctl_common::output::view::check::Observations;
use berthctl_common::output::view::event::Events;
use berthctl_common::output::view::explanation::Explanation;
use berthctl_common::output::view::holder::Holder;
use berthctl_common::output::view::plan::Findings;
use berthctl_common::output::view::pod_networking::{DryRun, Match};
use berthctl_common::output::view::raft::RaftStatus;
use berthctl_common::output::view::version::Versions;
use berthctl_common::output::view::{Item, List};
use berthctl_common::time::Moment;

mod bgp;
mod cloud;
mod egress;
pub use bgp::*;
pub use cloud::*;
pub use egress::egress_claim;

/// 2026-01-31T14:02:11.250Z
const WALL_MS: u64 = 1_769_868_131_250;

fn word(text: &str) -> String {
    text.to_owned()
}

fn counts(family: v1::AddressFamily, size: &str, free: &str) -> v1::StateCounts {
    let zero = || word("0");
    v1::StateCounts {
        family: family.into(),
        size: word(size),
        free: word(free),
        reserved: zero(),
        idle: word("2"),
        bound: word("5"),
        cooling: word("1"),
        releasing: zero(),
        held: word("3"),
        disputed: zero(),
        quarantined: word("1"),
        foreign: zero(),
        excluded: word("3"),
    }
}

fn wire_vswitch() -> v1::VSwitch {
    v1::VSwitch {
        auto_assign: Some(true),
        warnings: Vec::new(),
        namespaces: Vec::new(),
        available: word("241"),
        tags: [("team".into(), "shop".into())].into(),
        reservations: Vec::new(),
        id: 1,
        name: word("zone-a"),
        description: word("pods of the shop"),
        zone: word("a"),
        ipv4_cidr: word("10.0.3.0/24"),
        ipv6_cidr: word("fd00:3::/64"),
        ipv4_gateway: word("10.0.3.1"),
        ipv6_gateway: String::new(),
        exclusions: vec![word("10.0.3.9"), word("10.0.3.20-10.0.3.30")],
        cooling_ms: 30_000,
        network_kind: word("routed"),
        counts: vec![
            counts(v1::AddressFamily::Ipv4, "256", "241"),
            counts(
                v1::AddressFamily::Ipv6,
                "18446744073709551616",
                "18446744073709551601",
            ),
        ],
        cloud_id: word("vsw-0abc"),
        fencing: word("lease"),
        revision: 12,
        strangers: vec![v1::Stranger {
            address: word("10.0.3.12"),
            host: word("02:00:00:00:00:07"),
        }],
        gateways_taken: Vec::new(),
        outside: None,
    }
}

fn list<T: Item + Default>(items: Vec<T>) -> List<T> {
    List {
        items,
        revision: 12,
        ..List::default()
    }
}

pub fn vswitch() -> impl Document {
    wire_vswitch()
}

pub fn announced_vswitch() -> impl Document {
    v1::VSwitch {
        counts: Vec::new(),
        cloud_id: String::new(),
        outside: Some(v1::Outside {
            masquerade: None,
            masquerade_exempt: vec![word("10.20.0.0/16")],
            announce: word("link"),
            routers: vec![word("10.0.0.1")],
            interface: word("eth1"),
        }),
        ..wire_vswitch()
    }
}

pub fn vswitches() -> impl Document {
    list(vec![wire_vswitch()])
}

pub fn no_vswitches() -> impl Document {
    List::<v1::VSwitch>::default()
}

pub fn nodes() -> impl Document {
    let unlimited = v1::Node {
        id: 1,
        name: word("worker-1"),
        zone: word("a"),
        identity: word("i-0abc"),
        allocations: 3,
        revision: 12,
        ..Default::default()
    };
    let limited = v1::Node {
        id: 2,
        name: word("worker-2"),
        instance_type: word("ecs.g7.4xlarge"),
        warm_target: 10,
        pod_capacity: 210,
        eni_slots: 7,
        addresses_per_eni: 30,
        idle: 10,
        ..unlimited.clone()
    };
    list(vec![unlimited, limited])
}

pub fn node_in_trouble() -> impl Document {
    v1::Node {
        id: 3,
        name: word("worker-3"),
        zone: word("cn-hangzhou-i"),
        identity: word("i-0def"),
        instance_type: word("ecs.g7.4xlarge"),
        pod_capacity: 210,
        eni_slots: 7,
        addresses_per_eni: 30,
        pool: word("web"),
        trouble: word("CreateNetworkInterface: there is no such security group"),
        revision: 12,
        ..Default::default()
    }
}

pub fn pools() -> impl Document {
    list(vec![wire_pool()])
}

pub fn pool() -> impl Document {
    wire_pool()
}

fn wire_pool() -> v1::NodePool {
    v1::NodePool {
        id: 9,
        name: word("web"),
        mode: word("shared+trunk"),
        vswitches: vec![word("pods-h"), word("pods-i")],
        draining: vec![word("pods-h")],
        choice: word("most-free"),
        security_groups: vec![word("sg-0abc"), word("sg-0def")],
        min_idle: 2,
        max_idle: 10,
        blocked_enis: vec![word("eni-0old")],
        eni_tags: [(word("team"), word("web"))].into(),
        warm_up: 20,
        reclaim_after_ms: 600_000,
        reclaim_batch: 5,
        reclaim_every_ms: 60_000,
        acceleration: true,
        network_policy: true,
        network_policy_exempt: true,
        warnings: vec![word("its vSwitches are in 1 of at least 3 zones (h)")],
        nodes: 20,
        enis: 41,
        jobs: 3,
        revision: 77,
    }
}

fn wire_policy() -> v1::PodNetworking {
    v1::PodNetworking {
        id: 12,
        name: word("db"),
        priority: 10,
        pod_selector: Some(word("app=db,tier in (a,b)")),
        namespace_selector: Some(word("!legacy")),
        vswitches: vec![word("pods-h"), word("pods-i")],
        choice: word("most-free"),
        security_groups: vec![word("sg-0abc")],
        eni_type: word("eni"),
        allocation_type: word("fixed"),
        release: word("ttl=10m"),
        revision: 77,
        warnings: vec![word("no node is in zone i")],
        reach: Some(v1::PodReach {
            pods: 340,
            selected: 14,
            applies: 12,
            outside: 1,
            some: vec![word("default/shop/db-0"), word("default/shop/db-1")],
        }),
        ..v1::PodNetworking::default()
    }
}

/// For everybody, and of little weight.
fn wire_catch_all() -> v1::PodNetworking {
    v1::PodNetworking {
        id: 13,
        name: word("everybody"),
        priority: -1,
        match_all: true,
        choice: word("ordered"),
        eni_type: word("default"),
        allocation_type: word("elastic-only"),
        revision: 77,
        ..v1::PodNetworking::default()
    }
}

pub fn policy() -> impl Document {
    wire_policy()
}

pub fn policy_dry_run() -> impl Document {
    DryRun(wire_catch_all())
}

pub fn policies() -> impl Document {
    let listed = v1::PodNetworking {
        reach: None,
        ..wire_policy()
    };
    list(vec![listed, wire_catch_all()])
}

pub fn no_policies() -> impl Document {
    List::<v1::PodNetworking>::default()
}

pub fn matched() -> impl Document {
    let why = |name: &str, priority, reason: &str| v1::PodNetworkingMismatch {
        name: word(name),
        priority,
        reason: word(reason),
    };
    let response = v1::MatchPodResponse {
        applies: Some(v1::PodNetworking {
            reach: None,
            ..wire_policy()
        }),
        others: vec![
            why(
                "web",
                20,
                "selects pods with app=web, but the pod has app=db",
            ),
            why(
                "everybody",
                -1,
                "also matches, but db takes precedence (priority 10)",
            ),
        ],
        annotations: vec![word("berth.io/vswitch=pods-j")],
        request: vec![word("vSwitch pods-j (annotation berth.io/vswitch: pods-j)")],
        revision: 77,
    };
    Match {
        pod: word("shop/db-0"),
        answer: response,
    }
}

pub fn matched_none() -> impl Document {
    Match {
        pod: word("shop/db-0"),
        answer: v1::MatchPodResponse {
            revision: 77,
            ..v1::MatchPodResponse::default()
        },
    }
}

fn wire_claim() -> v1::Claim {
    v1::Claim {
        id: 4,
        name: word("default/shop/db-0"),
        description: word("orders database"),
        cluster: word("default"),
        namespace: word("shop"),
        pod: word("db-0"),
        vswitch: word("zone-a"),
        addresses: vec![word("10.0.3.7")],
        policy: word("ttl=10m"),
        state: word("bound"),
        holder: word("berth/0123abcd/eth0"),
        node: word("worker-1"),
        release_at_ms: 0,
        generation: 2,
        revision: 12,
        awaits: word("the DEL of its sandbox, or a reboot of node worker-1"),
        lost_to: String::new(),
        lost_since_ms: 0,
        ends_in_ms: None,
        holder_pod: word("db-0"),
        security_groups: vec![word("sg-db")],
        awaits_ms: Some(51_300),
        is_in_cloud: Some(true),
        failover: None,
        orphaned_by: String::new(),
        egress: None,
        next_vswitch: String::new(),
        next_addresses: Vec::new(),
        is_ending: false,
    }
}

pub fn sessions() -> impl Document {
    let session = |node: &str, state: &str, heard_ms_ago| v1::Session {
        node: word(node),
        epoch: 17,
        boot_id: word("3f2a"),
        state: word(state),
        fenced: state == "open",
        heard_ms_ago,
        expires_in_ms: heard_ms_ago.map(|ago| 75_000 - ago),
        differences: Vec::new(),
        others: Vec::new(),
        network_problems: Vec::new(),
        agent_version: None,
    };
    let other = v1::OtherMachine {
        boot_id: word("91bc"),
        identity: word("image-7"),
        heard_ms_ago: 3_200,
    };
    let doubled = v1::Session {
        others: vec![other],
        ..session("worker-1", "open", Some(12_300))
    };
    list(vec![doubled, session("worker-2", "expired", None)])
}

pub fn no_sessions() -> impl Document {
    List::<v1::Session>::default()
}

pub fn claims() -> impl Document {
    let ending = v1::Claim {
        state: word("held"),
        holder: String::new(),
        node: String::new(),
        ends_in_ms: Some(598_750),
        ..wire_claim()
    };
    list(vec![wire_claim(), ending])
}

pub fn claim_template() -> impl Document {
    let slot = |number: u32, pod: &str| v1::Claim {
        name: format!("default/shop/web#{number}"),
        pod: String::new(),
        addresses: vec![format!("10.0.3.{}", 10 + number)],
        state: word(if pod.is_empty() { "held" } else { "bound" }),
        holder: word(pod),
        holder_pod: word(pod),
        node: word(if pod.is_empty() { "" } else { "worker-1" }),
        ..wire_claim()
    };
    v1::ClaimTemplate {
        name: word("default/shop/web"),
        workload: word("Deployment/web"),
        vswitch: word("zone-a"),
        overflow: word("wait"),
        policy: word("never"),
        slots: vec![slot(0, "web-5c7f-x2"), slot(1, "")],
        slot_count: 2,
        addresses: Vec::new(),
        warnings: vec![word("a rolling update would wait for itself")],
        security_groups: Vec::new(),
        revision: 12,
        pod_labels: String::new(),
    }
}

pub fn claim() -> impl Document {
    wire_claim()
}

fn wire_allocation() -> v1::Allocation {
    v1::Allocation {
        attachment: Some(v1::AttachmentKey {
            cluster: word("default"),
            network: word("berth"),
            container_id: word("0123abcd"),
            interface: word("eth0"),
        }),
        pod: Some(v1::PodIdentity {
            namespace: word("shop"),
            name: word("db-0"),
            uid: word("81ab"),
        }),
        node: word("worker-1"),
        addresses: vec![word("10.0.3.7"), word("fd00:3::7")],
        vswitch: word("zone-a"),
        eni: String::new(),
        generation: 2,
        bound_revision: 9,
        bound_wall_ms: WALL_MS,
        boot_id: "b0".into(),
        claim: word("default/shop/db-0"),
        warnings: Vec::new(),
    }
}

pub fn allocations() -> impl Document {
    let anonymous = v1::Allocation {
        pod: None,
        claim: String::new(),
        ..wire_allocation()
    };
    list(vec![wire_allocation(), anonymous])
}

pub fn history() -> impl Document {
    let change = |kind: &str, key: &str, before: &str, after: &str| v1::RowChange {
        kind: word(kind),
        key: word(key),
        before: word(before),
        after: word(after),
        ..Default::default()
    };
    let address = v1::RowChange {
        state_before: v1::AddressState::Free.into(),
        state_after: v1::AddressState::Bound.into(),
        ..change("address", "10.0.3.7", "free", "bound shop/db-0")
    };
    let bind = v1::EventGroup {
        revision: 9,
        ledger_time_ms: 5000,
        wall_time_ms: WALL_MS,
        principal: word("local"),
        request_id: String::new(),
        trace_id: word("4bf92f3577b34da6a3ce929d0e0e4736"),
        cause: word("bind"),
        reason: String::new(),
        changes: vec![
            address,
            change("allocation", "default/berth/0123abcd/eth0", "", "10.0.3.7"),
        ],
        chain: word("aa55"),
        continues: false,
    };
    let delete = v1::EventGroup {
        revision: 10,
        cause: word("delete_claim"),
        principal: word("admin/ada"),
        request_id: word("r-1"),
        reason: word("shop closed"),
        changes: vec![change("claim", "default/shop/db-0", "held 10.0.3.7", "")],
        ..bind.clone()
    };
    Events {
        answer: v1::ListHistoryResponse {
            groups: vec![bind, delete],
            more: true,
            revision: 12,
            ..Default::default()
        },
        ..Default::default()
    }
}

pub fn holder_then() -> impl Document {
    let response = v1::WhoHasResponse {
        withheld_reason: String::new(),
        clock_gaps: Vec::new(),
        possible_holders: Vec::new(),
        callers: None,
        reservation: None,
        last_holding: None,
        other_network: None,
        vswitch_description: word("pods of the shop"),
        claim_description: word("orders database"),
        address: word("10.0.3.7"),
        vswitch: word("zone-a"),
        state: v1::AddressState::Bound.into(),
        allocation: Some(wire_allocation()),
        claim: word("default/shop/db-0"),
        since_wall_ms: WALL_MS,
        since_revision: 9,
        revision: 12,
        host: String::new(),
    };
    Holder::new(response, Some(Moment(WALL_MS + 60_000)))
}

pub fn holder_nobody() -> impl Document {
    let response = v1::WhoHasResponse {
        address: word("10.0.3.8"),
        vswitch: word("zone-a"),
        state: v1::AddressState::Free.into(),
        revision: 12,
        ..Default::default()
    };
    Holder::new(response, None)
}

pub fn holder_foreign() -> impl Document {
    let response = v1::WhoHasResponse {
        address: word("10.0.3.12"),
        vswitch: word("zone-a"),
        state: v1::AddressState::Foreign.into(),
        host: word("02:00:00:00:00:07"),
        revision: 12,
        ..Default::default()
    };
    Holder::new(response, None)
}

pub fn holder_nowhere(at: Option<Moment>) -> impl Document {
    let response = v1::WhoHasResponse {
        address: word("10.9.9.9"),
        revision: 12,
        ..Default::default()
    };
    Holder::new(response, at)
}

pub fn holder_nowhere_then() -> impl Document {
    holder_nowhere(Some(Moment(WALL_MS + 60_000)))
}

pub fn explanation() -> impl Document {
    let findings = [
        "db-0 is static: claim shop/db-0 has 10.0.3.7.",
        "It waits for the old sandbox on worker-2.",
    ];
    let response = v1::ExplainPodResponse {
        outside: vec![word("Hosts outside the cluster see 10.0.3.7.")],
        security_groups: Vec::new(),
        waits_for: None,
        ingress_policies: vec![word("shop/db")],
        egress_policies: Vec::new(),
        allocations: vec![wire_allocation()],
        claim: Some(wire_claim()),
        findings: findings.map(word).to_vec(),
        fencing_mode: word("manual"),
        holder_session: 0,
        revision: 12,
    };
    Explanation {
        is_verbose: false,
        pod: word("shop/db-0"),
        answer: response,
    }
}

pub fn raft_status() -> impl Document {
    let member = |id: u64, matched_index: u64| v1::Member {
        id,
        name: format!("berth-{id}"),
        client_endpoint: format!("http://10.0.0.{id}:7400"),
        peer_endpoint: format!("http://10.0.0.{id}:7401"),
        role: word("voter"),
        matched_index,
        recently_active: id != 3,
        ..v1::Member::default()
    };
    let leader = v1::ClusterStatusResponse {
        cluster_id: word("east-1"),
        member_id: 1,
        leader_id: 1,
        term: 4,
        commit_index: 120,
        applied_index: 120,
        revision: 98,
        members: vec![member(1, 120), member(2, 119), member(3, 80)],
        role: word("leader"),
        snapshot_index: 60,
        first_index: 40,
        history_through_revision: 97,
        version: word("0.1.0"),
        chain_head: word("aa55"),
        ledger_time_ms: 5000,
        ..Default::default()
    };
    // A deposed replica that has not noticed yet must not name the leader.
    let deposed = v1::ClusterStatusResponse {
        member_id: 3,
        leader_id: 3,
        term: 3,
        ..leader.clone()
    };
    let silent = Error::NothingFound {
        what: word("connection refused"),
        next: word("is berthd running there?"),
    };
    let endpoint = |id: u64| format!("http://10.0.0.{id}:7400");
    RaftStatus::new(
        vec![(endpoint(3), deposed), (endpoint(1), leader)],
        vec![(endpoint(2), silent)],
    )
}

pub fn members() -> impl Document {
    let member = |id: u64, role: &str, history_revision: u64| v1::Member {
        id,
        name: format!("berth-{id}"),
        client_endpoint: format!("http://10.0.0.{id}:7400"),
        peer_endpoint: format!("http://10.0.0.{id}:7401"),
        role: word(role),
        matched_index: 100 + id,
        recently_active: id != 3,
        stays_learner: id == 5,
        sync_micros: 400 * id,
        history_revision,
    };
    v1::ListMembersResponse {
        members: vec![
            member(1, "voter", 98),
            member(2, "voter", 97),
            member(3, "voter", 90),
            member(4, "learner", 0),
            member(5, "learner", 98),
        ],
        leader_id: 1,
        cluster_id: word("east-1"),
        revision: 98,
        changing: true,
    }
}

pub fn versions() -> impl Document {
    let member = |id: u64| v1::Member {
        id,
        name: format!("berth-{id}"),
        ..Default::default()
    };
    let applies = |member_id: u64, highest: u32| v1::MemberVersions {
        member_id,
        lowest: highest.min(1),
        highest,
    };
    Versions::from(v1::ClusterStatusResponse {
        member_id: 1,
        leader_id: 1,
        members: vec![member(1), member(2), member(3)],
        cluster_version: 1,
        lowest_version: 1,
        highest_version: 2,
        member_versions: vec![applies(1, 2), applies(2, 1), applies(3, 0)],
        version_waits_for: word(
            "member 3 has not said yet what it can apply: see that it runs and is reached",
        ),
        ..Default::default()
    })
}

pub fn check(holds: bool) -> impl Document {
    let answer = |digest: &str, violations: Vec<String>| v1::LedgerDigestResponse {
        revision: 98,
        applied_index: 120,
        digest: word(digest),
        chain_head: word("aa55"),
        violations,
    };
    let mut seen = Observations::default();
    seen.record_digest(
        "http://10.0.0.1:7400",
        answer("0011223344556677889900", Vec::new()),
    );
    if holds {
        seen.record_digest(
            "http://10.0.0.2:7400",
            answer("0011223344556677889900", Vec::new()),
        )
    } else {
        seen.record_digest(
            "http://10.0.0.2:7400",
            answer("ff", vec![word("A1: 10.0.3.7 has two live holders")]),
        );
        seen.record_no_answer("http://10.0.0.3:7400", word("connection refused"));
    }
    seen.report()
}

pub fn capacity() -> impl Document {
    let row = |mode: &str, pods: u64, static_pods: u64| v1::ModeCapacity {
        mode: word(mode),
        pods,
        static_pods,
        own_eni_pods: Some(0),
        eni_classes: Some(7),
        max_pods: 213,
        host_network_pods: 213 - pods,
        ..Default::default()
    };
    let trunk = v1::ModeCapacity {
        own_eni_pods: None,
        eni_classes: None,
        ..row("shared+trunk", 210, 203)
    };
    v1::CapacityResponse {
        instance_type: word("ecs.g7.4xlarge"),
        limits: Some(v1::InstanceLimits {
            enis: 8,
            addresses_per_eni: 30,
            ipv6_per_eni: Some(30),
            ..Default::default()
        }),
        modes: vec![
            row("shared", 210, 203),
            trunk,
            v1::ModeCapacity {
                own_eni_pods: Some(7),
                ..row("exclusive", 7, 7)
            },
        ],
    }
}

pub fn capacity_too_small() -> impl Document {
    let obstacle = v1::Obstacle {
        code: word("too_few_pods"),
        message: word(
            "ecs.ebm.small supports only 8 pods in shared mode, but more than 11 are needed",
        ),
    };
    let row = v1::ModeCapacity {
        mode: word("shared"),
        pods: 8,
        static_pods: 6,
        own_eni_pods: Some(0),
        eni_classes: Some(2),
        rdma_enis: 1,
        rdma_pods: 4,
        max_pods: 5,
        stranded_addresses: 7,
        obstacles: vec![obstacle],
        ..Default::default()
    };
    v1::CapacityResponse {
        instance_type: word("ecs.ebm.small"),
        limits: Some(v1::InstanceLimits {
            enis: 4,
            total_enis: Some(0),
            addresses_per_eni: 4,
            ipv6_per_eni: None,
            can_trunk: Some(false),
            rdma_enis: Some(1),
        }),
        modes: vec![row],
    }
}

pub fn plan(findings: &[[&str; 3]]) -> impl Document + use<> {
    let finding = |[severity, code, message]: &[&str; 3]| v1::PlanFinding {
        severity: word(severity),
        code: word(code),
        message: word(message),
    };
    Findings::from(v1::ValidatePlanResponse {
        findings: findings.iter().map(finding).collect(),
    })
}
