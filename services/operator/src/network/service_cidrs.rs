//! Discovers the cluster's Service CIDRs through the API server.

use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use kube::Api;
use kube::api::{ListParams, PostParams};
use kube::core::{ApiResource, DynamicObject, GroupVersionKind};

use crate::failure::{Failure, with_timeout};

/// For each IP family, an address that is outside every Service CIDR. If a Service requests this
/// address as its cluster IP, the API server's error message reveals the valid range.
const INVALID_CLUSTER_IPS: [(&str, &str); 2] = [("IPv4", "0.0.0.1"), ("IPv6", "::2")];
/// The text that precedes the Service CIDR in the API server's error about an invalid cluster IP.
const RANGE_PREFIX: &str = "The range of valid IPs is ";

/// Returns the cluster's Service CIDRs in sorted order, or an empty list if they cannot be
/// discovered.
pub async fn find(kubernetes: &kube::Client, namespace: &str) -> Vec<String> {
    let mut cidrs = Vec::new();
    for version in ["v1", "v1beta1"] {
        if cidrs.is_empty() {
            cidrs = list_service_cidr_objects(kubernetes, version)
                .await
                .unwrap_or_default();
        }
    }
    if cidrs.is_empty() {
        for (family, address) in INVALID_CLUSTER_IPS {
            cidrs.extend(from_refusal(kubernetes, namespace, family, address).await);
        }
    }
    cidrs.sort();
    cidrs.dedup();
    cidrs
}

/// Reads the CIDRs from ServiceCIDR objects, which Kubernetes serves by default since 1.33.
async fn list_service_cidr_objects(
    kubernetes: &kube::Client,
    version: &str,
) -> Result<Vec<String>, Failure> {
    let kind = GroupVersionKind::gvk("networking.k8s.io", version, "ServiceCIDR");
    let resource = ApiResource::from_gvk_with_plural(&kind, "servicecidrs");
    let objects = Api::<DynamicObject>::all_with(kubernetes.clone(), &resource);
    let objects = with_timeout(objects.list(&ListParams::default())).await?;
    let lists = objects
        .iter()
        .filter_map(|object| object.data["spec"]["cidrs"].as_array());
    let cidrs = lists.flatten().filter_map(|cidr| cidr.as_str());
    Ok(cidrs.map(str::to_owned).collect())
}

/// Finds a Service CIDR by creating a Service with an invalid cluster IP in a dry run, and parsing
/// the error. Older Kubernetes releases expose the CIDR only in that error.
async fn from_refusal(
    kubernetes: &kube::Client,
    namespace: &str,
    family: &str,
    address: &str,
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
    let Err(Failure::Refused(status)) = with_timeout(services.create(&dry_run, &service)).await
    else {
        return None;
    };
    let (_, rest) = status.message.split_once(RANGE_PREFIX)?;
    let cidr = berth_address::parse::network(rest.split_whitespace().next()?);
    Some(cidr.ok()?.to_string())
}
