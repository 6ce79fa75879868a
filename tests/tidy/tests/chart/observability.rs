//! The values for flows, traces and alerts.

use crate::{PLAIN, deploy, plain, rendered};

/// Promise: default values leave flows to the cluster's record, and one value turns them off for the agents and in that record.
#[test]
fn one_value_turns_flows_off() {
    let plain = plain();
    assert!(
        plain.contains("key: BERTH_AGENT_FLOWS, optional: true") && !plain.contains("  flows:")
    );
    let off = rendered(&[PLAIN[0], "flows.enabled=false"]).expect("it renders");
    assert!(
        off.contains("BERTH_AGENT_FLOWS\n              value: \"false\"")
            && off.contains("  flows: \"false\"")
    );
}

/// Promise: one value exports flows, and records them for that. It is refused if flows are turned off.
#[test]
fn one_value_exports_flows() {
    let on = rendered(&[PLAIN[0], "flows.export=true"]).expect("it renders");
    for name in ["BERTH_AGENT_FLOWS", "BERTH_AGENT_FLOWS_EXPORT"] {
        assert!(on.contains(&format!("{name}\n              value: \"true\"")));
    }
    assert!(on.contains("BERTH_ALLOW_FLOWS_EXPORT: \"true\""));
    let off = rendered(&[PLAIN[0]]).expect("it renders");
    assert!(off.contains("BERTH_ALLOW_FLOWS_EXPORT: \"false\""));
    assert!(rendered(&[PLAIN[0], "flows.export=true", "flows.enabled=false"]).is_err());
}

/// Promise: one value names the traces' collector, however it is typed. Only a Service is looked up, and OTLP's HTTP port is refused.
#[test]
fn one_value_names_the_collector() {
    let with = |endpoint: &str| rendered(&[PLAIN[0], &format!("tracing.endpoint={endpoint}")]);
    for endpoint in [
        "otel.observability",
        "OTel.observability:4317",
        "http://otel.observability:4317/",
    ] {
        let text = with(endpoint).expect("it renders");
        assert_eq!(
            text.matches(r#"BERTH_OTLP_ENDPOINT, value: "http://otel.observability:4317""#)
                .count(),
            3
        );
        assert!(text.contains(r#"BERTH_COLLECTOR_SERVICE, value: "otel.observability""#));
        assert!(!text.contains("ClusterFirst"));
    }
    for endpoint in ["10.96.0.20:4317", "https://otlp.example.org"] {
        assert!(
            !with(endpoint)
                .expect("it renders")
                .contains("BERTH_COLLECTOR_SERVICE")
        );
    }
    assert!(
        with("otel.observability:4318")
            .expect_err("HTTP")
            .contains("gRPC")
    );
}

/// Promise: the PrometheusRule has the rule file unchanged, and an earlier chart's values, which lack its keys, still render.
#[test]
fn the_chart_installs_the_alerts() {
    const KIND: &str = "kind: PrometheusRule";
    const ENABLED: &str = "metrics.prometheusRule.enabled=true";
    let with = |values: &[&str]| {
        rendered(&[&[PLAIN[0], "metrics.enabled=true"], values].concat()).expect("it renders")
    };
    let text = with(&[ENABLED, "metrics.prometheusRule.labels.release=ours"]);
    let (_, object) = text.split_once(KIND).expect("the object");
    let rules = std::fs::read_to_string(deploy().join("monitoring/alerts.yaml")).expect("readable");
    assert!(object.contains(&rules.trim().replace('\n', "\n  ")));
    assert!(object.contains(r#"labels: {"berth.io/owned":"true","release":"ours"}"#));
    assert!(with(&[ENABLED, "metrics.prometheusRule.labels=null"]).contains(KIND));
    assert!(!with(&["metrics.prometheusRule=null"]).contains(KIND));
    let refusal = rendered(&[PLAIN[0], ENABLED]).expect_err("no metrics");
    assert!(refusal.contains("metrics.enabled=true"), "{refusal}");
}
