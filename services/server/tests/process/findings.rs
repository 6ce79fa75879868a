//! Severities and acknowledgements of findings.

use crate::harness::*;
use crate::network::{agent, client};
use crate::network_problems::problem;
use berth_client::FactsSource;
use berth_proto::v1;
use berthd_leader::wall_clock::now_wall_ms;

const FIREWALL: &str = "Firewall/Node/worker-1";
const UNHEARD: &str = "Unheard/Node/worker-1";
const HOUR_MS: u64 = 3_600_000;

fn acknowledgement(finding: &str, reason: &str, for_ms: u64) -> v1::AcknowledgeFindingRequest {
    v1::AcknowledgeFindingRequest {
        change: Some(v1::Change {
            reason: reason.into(),
            ..Default::default()
        }),
        finding: finding.into(),
        until_wall_ms: now_wall_ms() + for_ms,
    }
}

/// Promise: an acknowledgement needs a finding, a reason and an end. It covers that finding alone, until it ends or is taken back.
#[tokio::test]
async fn an_acknowledgement_covers_one_finding_until_its_end() {
    let folder = directory();
    let berthd = Berthd::dev(folder.path(), &[]);
    let client = client(&[&berthd]);
    client
        .register_node(node("worker-1"))
        .await
        .expect("a node");
    let renewal = v1::RenewSessionRequest {
        network_problems: ["Firewall", "Unheard", "DataPathPaused"]
            .map(|reason| problem(reason, "mend it", ""))
            .into(),
        ..agent(&client, "worker-1").await
    };
    let errors = async || {
        client
            .renew_session(renewal.clone())
            .await
            .expect("renewed");
        let listed = client.list_warnings(Default::default()).await;
        let all = listed.expect("a list").warnings.into_iter();
        Vec::from_iter(all.filter(|one| one.severity == "error").map(|one| one.id))
    };
    assert_eq!(errors().await, [FIREWALL, UNHEARD]);
    for (request, field) in [
        (acknowledgement("Firewall", "known", HOUR_MS), "finding"),
        (acknowledgement(FIREWALL, " ", HOUR_MS), "change.reason"),
        (acknowledgement(FIREWALL, "known", 0), "until_wall_ms"),
        (
            acknowledgement(FIREWALL, "known", 9_000 * HOUR_MS),
            "until_wall_ms",
        ),
    ] {
        let error = client.acknowledge_finding(request).await.expect_err(field);
        assert_eq!(error.refusal().expect("a refusal").field, field);
    }

    let typed = acknowledgement(" firewall/node/Worker-1 ", "known", HOUR_MS);
    client.acknowledge_finding(typed).await.expect("accepted");
    assert_eq!(errors().await, [UNHEARD]);
    let scrape = berthd.fresh_scrape();
    for sample in [
        r#"berth_findings{reason="Firewall"} 1"#,
        r#"berth_open_findings{reason="Firewall",severity="error",alert="BerthNetworkBroken"} 0"#,
        r#"berth_open_findings{reason="Unheard",severity="error",alert="BerthNetworkBroken"} 1"#,
    ] {
        assert!(scrape.contains(sample), "{sample}: {scrape}");
    }
    let request = v1::UnacknowledgeFindingRequest {
        change: None,
        finding: FIREWALL.into(),
    };
    client.unacknowledge_finding(request).await.expect("ended");
    assert_eq!(errors().await, [FIREWALL, UNHEARD]);

    // After a stall the end has passed before the server sees it.
    eventually("a short one is accepted", async || {
        let short = acknowledgement(FIREWALL, "known", 1_000);
        client.acknowledge_finding(short).await.is_ok()
    })
    .await;
    eventually("it ends", async || errors().await == [FIREWALL, UNHEARD]).await;
}

/// Promise: an operator's finding is a warning until another operator leads. A newer operator's reason is none (the control).
#[tokio::test]
async fn an_operators_finding_ends_with_its_lead() {
    let folder = directory();
    let berthd = Berthd::dev(folder.path(), &[]);
    let client = client(&[&berthd]);
    let lead = |token| {
        FactsSource::new("default", "operator")
            .fenced(token)
            .start_with(client.clone(), Default::default())
    };
    let shown = async || {
        let listed = client.list_warnings(Default::default()).await;
        let all = listed.expect("a list").warnings.into_iter();
        let own = all.filter(|one| one.id.contains("/Operator/"));
        Vec::from_iter(own.map(|one| format!("{} {}", one.severity, one.id)))
    };
    let first = lead(1);
    for reason in ["Unheard", "OperatorTaskFailing"] {
        first.report(v1::facts_report::Report::Workload(v1::WorkloadFact {
            name: format!("Finding/{reason}/write events"),
            finding: Some(v1::FindingFact {
                reason: reason.into(),
                subject: "write events".into(),
                message: "forbidden".into(),
                ..Default::default()
            }),
            ..Default::default()
        }));
    }
    let expected = ["warning OperatorTaskFailing/Operator/default/write-events"];
    eventually("it shows", async || shown().await == expected).await;
    let _second = lead(2);
    eventually("it ends", async || shown().await.is_empty()).await;
}
