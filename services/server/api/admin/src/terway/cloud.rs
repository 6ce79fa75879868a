//! The cloud API calls that an import from Terway makes.

use berth_cloud::Call;
use berth_cloud::call::{DescribeNetworkInterfaces, ENIS_PER_CALL};
use berth_cloud::eni::{Eni, EniKind, Tags};
use berth_cloud::id::{EniId, InstanceId};
use berth_cloud::reply::Body;
use berth_cloud::vswitch::Instance;
use berth_domain::outcome::Refusal;
use berth_proto::v1;
use berthd_api::grpc::decode::invalid;
use berthd_leader::Backend;
use berthd_replica::failure::Failure;

/// Returns the tags that make Terway leave an ENI alone. Terway's pools skip an ENI with the
/// `excluded` tag, and its garbage collector only deletes ENIs whose `creator` tag names Terway's
/// controller.
pub(super) fn tags_against_terway() -> Tags {
    let tags = [
        ("terway.alibabacloud.com/excluded", "true"),
        ("creator", "berth"),
    ];
    tags.map(|(key, value)| (key.to_owned(), value.to_owned()))
        .into()
}

pub(super) async fn instance(backend: &Backend, id: &str) -> Result<Instance, Failure> {
    let instances = vec![InstanceId::new(id).ok_or_else(|| unknown(id))?];
    let found = match call(backend, Call::DescribeInstances { instances }).await? {
        Body::Instances(shown) => shown.into_iter().next(),
        _ => None,
    };
    Ok(found.ok_or_else(|| unknown(id))?)
}

fn unknown(id: &str) -> Refusal {
    invalid(
        "instance",
        format!(
            "the cloud shows no instance {id:?}; check the Node's spec.providerID, and the servers' region"
        ),
    )
}

/// Fetches the ENIs of the imported instance and those of the fixed addresses in the request. Trunk
/// ENIs are sorted before their members.
pub(super) async fn enis(
    backend: &Backend,
    request: &v1::ImportEnisRequest,
) -> Result<Vec<Eni>, Failure> {
    let mut found = Vec::new();
    if let Some(node) = &request.node {
        let instance =
            Some(InstanceId::new(&node.instance).ok_or_else(|| unknown(&node.instance))?);
        // Query trunk and member ENIs separately, because without a type filter the API only
        // guarantees to return primary and secondary ENIs.
        for kind in [None, Some(EniKind::Trunk), Some(EniKind::Member)] {
            let instance = instance.clone();
            list(
                backend,
                DescribeNetworkInterfaces {
                    instance,
                    kind,
                    ..Default::default()
                },
                &mut found,
            )
            .await?;
        }
    }
    let named = Vec::from_iter(
        request
            .fixed
            .iter()
            .filter_map(|fixed| EniId::new(&fixed.eni)),
    );
    for enis in named.chunks(ENIS_PER_CALL).map(<[_]>::to_vec) {
        list(
            backend,
            DescribeNetworkInterfaces {
                enis,
                ..Default::default()
            },
            &mut found,
        )
        .await?;
    }
    found.sort_by_key(|eni| (eni.kind, eni.id.clone()));
    found.dedup_by(|eni, other| eni.id == other.id);
    Ok(found)
}

async fn list(
    backend: &Backend,
    mut filter: DescribeNetworkInterfaces,
    found: &mut Vec<Eni>,
) -> Result<(), Failure> {
    while let Body::Enis(page) =
        call(backend, Call::DescribeNetworkInterfaces(filter.clone())).await?
    {
        found.extend(page.items);
        filter.page = page.next;
        if filter.page.is_none() {
            break;
        }
    }
    Ok(())
}

pub(super) async fn tag(backend: &Backend, enis: &[EniId], tags: Tags) -> Result<(), Failure> {
    for eni in enis.iter().cloned() {
        let tags = tags.clone();
        call(backend, Call::TagResources { eni, tags }).await?;
    }
    Ok(())
}

async fn call(backend: &Backend, call: Call) -> Result<Body, Failure> {
    let answer = backend.cloud.call(call).await;
    answer.map_err(|why| {
        invalid(
            "cloud",
            format!("{why}; see `berthctl cloud status`, and import again"),
        )
        .into()
    })
}
