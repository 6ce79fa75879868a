//! Services and EndpointSlices, from the API server to the servers.

use berth_operator_tests::operator::Operator;
use berth_operator_tests::sink::Sink;
use berth_proto::v1::*;
use berth_testkit::polling::eventually;

use crate::world::Api;

const OBJECTS: &str = "
apiVersion: v1
kind: Service
metadata: {name: db}
spec:
  type: LoadBalancer
  externalIPs: [192.0.2.1]
  loadBalancerSourceRanges: [203.0.113.0/24]
  sessionAffinity: ClientIP
  internalTrafficPolicy: Local
  ports: [{name: dns, port: 53, protocol: UDP, nodePort: 30053}]
---
{apiVersion: v1, kind: Service, metadata: {name: skipped-headless}, spec: {clusterIP: None}}
---
{apiVersion: v1, kind: Service, metadata: {name: skipped-label, labels: {service.kubernetes.io/headless: ''}}, spec: {ports: [{port: 1}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: skipped-name}, spec: {type: ExternalName, externalName: example.org}}
---
{apiVersion: v1, kind: Service, metadata: {name: skipped-proxy, labels: {service.kubernetes.io/service-proxy-name: other}}, spec: {ports: [{port: 1}]}}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: db-1, labels: {kubernetes.io/service-name: db}}
addressType: IPv4
ports: [{name: dns, port: 5353, protocol: UDP}, {name: any}]
endpoints:
  - {addresses: [10.88.0.5], nodeName: n1, hints: {forZones: [{name: a}]}}
  - {addresses: [10.88.0.6], conditions: {ready: false, serving: true, terminating: true}}
---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: db-empty, labels: {kubernetes.io/service-name: db}}, addressType: IPv6}
---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: skipped-fqdn, labels: {kubernetes.io/service-name: db}}, addressType: FQDN}
";

const BALANCERS: &str = r#"{"status":{"loadBalancer":{"ingress":[{"ip":"192.0.2.2"},{"ip":"192.0.2.3","ipMode":"Proxy"},{"hostname":"example.org"}]}}}"#;

fn operator(api: &Api, sink: &Sink, flags: &[&str]) -> Operator {
    let flags = [&["--lease-namespace=berth", "--lease-seconds=60"], flags].concat();
    let kubeconfig = api.kubeconfig_of("berth", "berth-operator");
    Operator::start_with("one", &kubeconfig, sink.endpoint(), &flags)
}

fn expected_service(cluster_ip: String) -> ServiceFact {
    ServiceFact {
        namespace: "shop".into(),
        name: "db".into(),
        cluster_ips: vec![cluster_ip],
        external_ips: vec!["192.0.2.1".into(), "192.0.2.2".into()],
        ports: vec![NamedServicePort {
            name: "dns".into(),
            protocol: IpProtocol::Udp.into(),
            port: 53,
            node_port: 30053,
        }],
        affinity_seconds: 10_800,
        internal_local: true,
        load_balancer: Some(berth_proto::v1::LoadBalancerFact {
            addresses: vec!["192.0.2.2".into()],
            source_ranges: vec!["203.0.113.0/24".into()],
            health_check_port: 0,
        }),
        ..ServiceFact::default()
    }
}

fn expected_slice() -> EndpointSliceFact {
    let ready = ServiceEndpoint {
        address: "10.88.0.5".into(),
        node: "n1".into(),
        ready: true,
        serving: true,
        for_zones: vec!["a".into()],
        ..ServiceEndpoint::default()
    };
    let terminating = ServiceEndpoint {
        address: "10.88.0.6".into(),
        serving: true,
        terminating: true,
        ..ServiceEndpoint::default()
    };
    EndpointSliceFact {
        namespace: "shop".into(),
        name: "db-1".into(),
        gone: false,
        service: "db".into(),
        ports: vec![NamedPort {
            name: "dns".into(),
            protocol: IpProtocol::Udp.into(),
            number: 5353,
        }],
        endpoints: vec![ready, terminating],
    }
}

/// Promise: the Services that kube-proxy would translate reach the servers, once the chart has given the rights, and only from an
/// operator that is told to report them.
#[tokio::test(flavor = "multi_thread")]
async fn services_reach_the_servers() {
    let api = Api::start().await;
    api.upgrade_only("operator.yaml", &["network.mode=bridge"]);
    api.apply(OBJECTS).expect("accepted");
    api.kubectl(&format!(
        "patch --namespace=shop service/db --subresource=status --type=merge --patch={BALANCERS}"
    ));
    let sink = Sink::start().await;
    let reporting = operator(&api, &sink, &["--services"]);
    let picture = eventually("a first list", async || sink.picture()).await;
    assert!(!sink.begun()[0].reports_services && !picture.contains_key("service shop/db"));

    let notes = api
        .helm(&["network.mode=overlay", "network.dataPath=V2"])
        .expect("accepted");
    assert!(notes.contains("DataPath V2 is on"), "{notes}");
    // Services and slices are listed independently.
    let has_services = async || {
        let names = ["service shop/db", "slice shop/db-1", "slice shop/db-empty"];
        let is_reported = sink.begun().pop()?.reports_services;
        sink.picture()
            .filter(|all| is_reported && names.iter().all(|name| all.contains_key(*name)))
    };
    let picture = eventually("the Services", has_services).await;
    let cluster_ip =
        api.kubectl("get --namespace=shop service/db --output=jsonpath={.spec.clusterIP}");
    assert_eq!(
        picture["service shop/db"],
        format!("{:?}", expected_service(cluster_ip))
    );
    assert_eq!(
        picture["slice shop/db-1"],
        format!("{:?}", expected_slice())
    );
    assert!(picture.contains_key("slice shop/db-empty"));
    assert!(
        !picture.keys().any(|name| name.contains("skipped")),
        "{picture:?}"
    );

    api.kubectl("label --namespace=shop service/db service.kubernetes.io/service-proxy-name=other");
    api.kubectl("delete --namespace=shop endpointslice/db-1");
    eventually("both are gone", async || {
        let all = sink.picture()?;
        (!all.contains_key("service shop/db") && !all.contains_key("slice shop/db-1")).then_some(())
    })
    .await;

    reporting.stop().await;
    let sink = Sink::start().await;
    let _plain = operator(&api, &sink, &[]);
    let picture = eventually("a first list", async || sink.picture()).await;
    assert!(!sink.begun()[0].reports_services && !picture.contains_key("slice shop/db-empty"));
}
