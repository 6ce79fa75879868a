//! Every call with every identity, on a server with certificates. The expectations are written here a second time on purpose.

use crate::harness::*;
use crate::tls::{Authority, secure};
use berth_proto::v1::admin_client::AdminClient;
use berth_proto::v1::allocator_client::AllocatorClient;
use berth_proto::{DESCRIPTORS, v1};
use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, MethodDescriptor, Value};
use tonic::transport::Channel;
use tonic_prost::ProstCodec;

const OF_NODES: &str = "AllocateAll Release Check Collect Status Open Renew Report ReportBind SyncEgress ReportTerway NodeReport Watch \
    Answer Export";
const OF_OPERATORS: &str = "CreateVSwitch SetVSwitch DeleteVSwitch RegisterNode RemoveNode SetNodePool DeleteNodePool CreateClaim \
    DeleteClaim ExtendClaim MoveClaim SetEgressClaim SetClaimTemplate DeleteClaimTemplate SetPodNetworking DeletePodNetworking \
    SetNamespaces SetQuota DeleteQuota SetBgpPeer DeleteBgpPeer PromoteMember RemoveMember ConfirmNode TakeOver CopyLedger \
    MergeCopy";
const OTHER_READS: &str = "CloudStatus CompareCloud ExplainPod WhoHas WatchHistory ClusterStatus LedgerDigest Capacity ValidatePlan \
    MatchPod HashAt VerifyHistory PlanRepair Trace";
/// All requests are about worker-1. The other node comes first, while the allocation is there.
const IDENTITIES: [&str; 6] = [
    "node/worker-2",
    "member/one",
    "observer/one",
    "operator/one",
    "admin/eve",
    "node/worker-1",
];

fn allowed(method: &MethodDescriptor) -> &'static [&'static str] {
    let (full_name, method) = (method.full_name(), method.name());
    let is_in = |names: &str| names.split(' ').any(|name| name == method);
    let reads = method.starts_with("Get") || method.starts_with("List") || is_in(OTHER_READS);
    match method {
        "Allocate" => &["admin/eve", "node/worker-1"],
        "Report" if full_name == "berth.v1.Facts.Report" => &["operator/one"],
        _ if is_in(OF_NODES) => &["node/worker-1"],
        _ if is_in(OF_OPERATORS) => &["operator/one", "admin/eve"],
        _ if reads => &["member/one", "observer/one", "operator/one", "admin/eve"],
        _ => &["admin/eve"],
    }
}

/// Well-formed for a node's calls, because the server checks the form before the node's name.
fn request(method: &MethodDescriptor) -> DynamicMessage {
    let addresses = vec!["10.0.3.9".to_owned()];
    let bytes = match method.name() {
        "Allocate" => add("one").encode_to_vec(),
        "AllocateAll" => v1::AllocateAllRequest {
            interfaces: vec![add("one")],
        }
        .encode_to_vec(),
        "Report" if method.full_name() == "berth.v1.Facts.Report" => v1::FactsReport {
            version: 1,
            report: Some(v1::facts_report::Report::Begin(v1::FactsBegin {
                cluster: "real".into(),
                ..Default::default()
            })),
        }
        .encode_to_vec(),
        "Release" => del("one").encode_to_vec(),
        "Check" => v1::CheckRequest {
            attachment: key("one"),
            addresses,
        }
        .encode_to_vec(),
        "ReportBind" => {
            let request = Some(v1::AllocateRequest {
                session_epoch: 1,
                ..add("two")
            });
            v1::ReportBindRequest {
                request,
                addresses,
                wall_time_ms: 1,
            }
            .encode_to_vec()
        }
        _ => Vec::new(),
    };
    let mut message = DynamicMessage::decode(method.input(), &bytes[..]).expect("its type");
    for field in method.input().fields() {
        let value = match field.name() {
            "node" => Value::String("worker-1".into()),
            "boot_id" => Value::String(add("one").boot_id),
            "cluster" | "network" => Value::String("default".into()),
            "epoch" | "invoked_at_ms" => Value::U64(1),
            _ => continue,
        };
        if value.is_valid_for_field(&field) {
            message.set_field(&field, value);
        }
    }
    message
}

async fn is_denied(channel: Channel, method: &MethodDescriptor) -> bool {
    let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
    let mut client = tonic::client::Grpc::new(channel);
    client.ready().await.expect("connected");
    let request = tonic::Request::new(tokio_stream::iter([request(method)]));
    let codec = ProstCodec::<DynamicMessage, ()>::default();
    let answer = client
        .streaming(request, path.parse().expect("a path"), codec)
        .await;
    answer.is_err_and(|status| status.code() == tonic::Code::PermissionDenied)
}

/// Promise: each identity may make exactly the calls of its role, and a node none for another node.
#[tokio::test]
async fn each_call_with_each_identity() {
    let (folder, authority) = (directory(), Authority::new());
    let berthd = secure(&authority, folder.path());
    let channel = authority.channel(&berthd, "admin/eve").await;
    let mut admin = AdminClient::new(channel.clone());
    world(&mut admin, "10.0.3.0/24").await;
    admin.register_node(node("worker-2")).await.expect("a node");
    AllocatorClient::new(channel)
        .allocate(add("one"))
        .await
        .expect("an address");
    let pool = DescriptorPool::decode(DESCRIPTORS).expect("descriptors");
    let mut wrong = Vec::new();
    for identity in IDENTITIES {
        for service in pool
            .services()
            .filter(|one| one.package_name() == "berth.v1")
        {
            // HTTP/2 closes a connection on which too many requests were denied unread.
            for methods in Vec::from_iter(service.methods()).chunks(8) {
                let channel = authority.channel(&berthd, identity).await;
                for method in methods {
                    if is_denied(channel.clone(), method).await
                        == allowed(method).contains(&identity)
                    {
                        wrong.push(format!("{identity} {}", method.name()));
                    }
                }
            }
        }
    }
    assert_eq!(wrong, Vec::<String>::new());
}

/// Promise: a node learns no names from the flows' export while the servers forbid it. Otherwise it is answered (control).
#[tokio::test]
async fn a_forbidden_export_of_flows_is_refused() {
    for is_allowed in [false, true] {
        let directory = directory();
        let option = format!("--allow-flows-export={is_allowed}");
        let berthd = Berthd::dev(directory.path(), &[&option]);
        world(&mut berthd.admin().await, "10.0.3.0/24").await;
        let request = v1::ExportFlowsRequest {
            node: "worker-1".into(),
            ..Default::default()
        };
        let mut flows = v1::flows_client::FlowsClient::new(berthd.channel().await);
        let refusal = flows.export(request).await.err();
        let expected = (!is_allowed).then_some(tonic::Code::PermissionDenied);
        assert_eq!(refusal.map(|status| status.code()), expected);
    }
}
