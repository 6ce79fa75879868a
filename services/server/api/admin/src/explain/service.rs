//! Handles `berthctl explain` for a Service: its addresses and ports, and the pods behind it.

use crate::AdminService;
use berth_domain::Ledger;
use berth_domain::id::ClusterName;
use berth_domain::outcome::Refusal;
use berth_proto::v1;
use berthd_api::grpc::decode;
use berthd_replica::failure::Failure;

/// The most backends that an explanation lists. Those that are not ready come first.
const BACKENDS_MAX: usize = 20;

pub(super) async fn explain(
    admin: &AdminService,
    request: &v1::ExplainPodRequest,
    name: &str,
) -> Result<v1::ExplainPodResponse, Failure> {
    let cluster = decode::name("cluster", &request.cluster, ClusterName::new)?;
    // Ignore `stale`, because only the leader knows the Services.
    let ledger = admin.read_ledger(false, Ledger::clone).await?;
    let Some(catalog) = admin.backend.reads.facts().services(&cluster) else {
        let reason = "berth-operator does not report this cluster's Services; check that it runs \
                      with --services, or name one of the Service's pods";
        return Err(decode::invalid("pod", reason).into());
    };
    let namespace = &request.namespace;
    let mut services = catalog.services.iter();
    let Some(service) = services.find(|fact| fact.namespace == *namespace && fact.name == name)
    else {
        return Err(Failure::Refused(Refusal::NotFound {
            what: "Service with a cluster IP",
            name: format!("{namespace}/{name}"),
        }));
    };
    Ok(v1::ExplainPodResponse {
        findings: describe(&ledger, service, &catalog.slices),
        revision: ledger.revision().0,
        ..Default::default()
    })
}

fn describe(
    ledger: &Ledger,
    service: &v1::ServiceFact,
    slices: &[v1::EndpointSliceFact],
) -> Vec<String> {
    let v1::ServiceFact {
        namespace, name, ..
    } = service;
    let port_name = |port: &v1::NamedServicePort| {
        let protocol = port.protocol().as_str_name();
        format!(
            "{}/{}",
            port.port,
            protocol.trim_start_matches("IP_PROTOCOL_")
        )
    };
    let ports = Vec::from_iter(service.ports.iter().map(port_name));
    let addresses = [service.cluster_ips.as_slice(), &service.external_ips].concat();
    let mut sentences = vec![format!(
        "The Service has {}, and serves {}.",
        addresses.join(" and "),
        ports.join(", ")
    )];
    let mut backends = Vec::from_iter(
        slices
            .iter()
            .filter(|slice| slice.namespace == *namespace && slice.service == *name)
            .flat_map(|slice| &slice.endpoints),
    );
    backends.sort_by_key(|backend| (backend.ready, &backend.address));
    backends.dedup_by_key(|backend| backend.address.clone());
    let ready = backends.iter().filter(|backend| backend.ready).count();
    sentences.push(if ready == 0 {
        format!(
            "No backend is ready, so calls fail. Compare the selector in `kubectl describe service {name} --namespace {namespace}` \
             with the pods' labels, and check their readiness."
        )
    } else {
        format!("Ready backends: {ready} of {}.", backends.len())
    });
    let listed = backends.iter().take(BACKENDS_MAX);
    sentences.extend(listed.map(|backend| describe_backend(ledger, backend)));
    sentences.extend(ports.first().map(|port| {
        format!(
            "To see whether NetworkPolicies allow a call, run `berthctl trace NAMESPACE/POD {namespace}/svc/{name} --port {port}`."
        )
    }));
    sentences
}

fn describe_backend(ledger: &Ledger, backend: &v1::ServiceEndpoint) -> String {
    let address = &backend.address;
    let holder = address
        .parse()
        .ok()
        .and_then(|address| ledger.holder(address));
    let subject = match holder {
        Some(row) => format!("Pod {}/{} ({address})", row.pod.namespace, row.pod.name),
        None => format!("The backend {address}"),
    };
    let place = match backend.node.as_str() {
        "" => String::new(),
        node => format!(" on {node}"),
    };
    let state = if backend.ready {
        "ready"
    } else if backend.terminating {
        "terminating"
    } else {
        "not ready"
    };
    format!("{subject}{place} is {state}.")
}
