//! The cluster's Service CIDRs, as the API server tells them.

use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use kube::Api;
use kube::api::{ListParams, PostParams};
use kube::core::{ApiResource, DynamicObject, GroupVersionKind};

use crate::failure::{Failure, within};

/// An address of each family that no Service CIDR has.
const UNUSABLE: [(&str, &str); 2] = [("IPv4", "0.0.0.1"), ("IPv6", "::2")];
/// In the API server's refusal of such an address; the CIDR follows.
const RANGE_IS: &str = "The range of valid IPs is ";

/// Sorted; empty if Kubernetes does not tell.
pub async fn find(kubernetes: &kube::Client, namespace: &str) -> Vec<String> {
    let mut cidrs = Vec::new();
    for version in ["v1", "v1beta1"] {
        if cidrs.is_empty() {
            cidrs = listed(kubernetes, version).await.unwrap_or_default();
        }
    }
    if cidrs.is_empty() {
        for unusable in UNUSABLE {
            cidrs.extend(from_refusal(kubernetes, namespace, unusable).await);
        }
    }
    cidrs.sort();
    cidrs.dedup();
    cidrs
}

/// Kubernetes serves ServiceCIDR objects by default since 1.33.
async fn listed(kubernetes: &kube::Client, version: &str) -> Result<Vec<String>, Failure> {
    let kind = GroupVersionKind::gvk("networking.k8s.io", version, "ServiceCIDR");
    let resource = ApiResource::from_gvk_with_plural(&kind, "servicecidrs");
    let objects = Api::<DynamicObject>::all_with(kubernetes.clone(), &resource);
    let objects = within(objects.list(&ListParams::default())).await?;
    let lists = objects
        .iter()
        .filter_map(|object| object.data["spec"]["cidrs"].as_array());
    let cidrs = lists.flatten().filter_map(|cidr| cidr.as_str());
    Ok(cidrs.map(str::to_owned).collect())
}

/// Older releases name the CIDR only when they refuse a Service outside of it. A dry run is enough for that.
async fn from_refusal(
    kubernetes: &kube::Client,
    namespace: &str,
    (family, address): (&str, &str),
) -> Option<String> {
    let mut service = Service {
        spec: Some(ServiceSpec {
            cluster_ip: Some(address.to_owned()),
            ip_families: Some(vec![family.to_owned()]),
            ports: Some(vec![ServicePort {
                port: 443,
                ..ServicePort::default()
            }]),
            ..ServiceSpec::default()
        }),
        ..Service::default()
    };
    service.metadata.name = Some("berth-find-service-cidr".to_owned());
    let dry_run = PostParams {
        dry_run: true,
        ..PostParams::default()
    };
    let services = Api::namespaced(kubernetes.clone(), namespace);
    let Err(Failure::Refused(status)) = within(services.create(&dry_run, &service)).await else {
        return None;
    };
    let (_, rest) = status.message.split_once(RANGE_IS)?;
    let cidr = berth_address::parse::network(rest.split_whitespace().next()?);
    Some(cidr.ok()?.to_string())
}
