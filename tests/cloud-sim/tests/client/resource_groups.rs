//! A key that is limited to a resource group, through the real client.

use crate::direct::Direct;
use crate::simulated::endpoint;
use crate::{client, variables};
use berth_cloud::alibaba::client::{Client, resource_group};
use berth_cloud::id::InstanceId;
use berth_cloud::preflight::{self, Question};
use berth_cloud::verify::{self, Api, Plan, Target};
use berth_cloud_sim::Setup;
use berth_cloud_sim::setup::{ResourceGroup, Times};

async fn limited(group: &str, account_rights: &[&str]) -> Client {
    let mut setup = Setup::built_in();
    setup.times = Times {
        attach_ms: 0,
        detach_ms: 0,
        delete_ms: 0,
        ..setup.times
    };
    let shop = ResourceGroup {
        resources: ["i-g7", "vsw-i", "sg-built-in"].map(String::from).into(),
        keys: ["sim-key".into()].into(),
        account_rights: account_rights.iter().map(ToString::to_string).collect(),
    };
    setup.resource_groups.insert("rg-shop".into(), shop);
    let mut variables = variables(&endpoint(setup).await);
    variables.push(("ALIBABA_CLOUD_RESOURCE_GROUP_ID", group.into()));
    client(&variables)
}

/// What preflight finds missing.
async fn missing(client: &Client, instance: &str) -> String {
    let question = Question {
        instances: Vec::from_iter(InstanceId::new(instance)),
        ..Question::default()
    };
    let findings = preflight::inspect(client, &question)
        .await
        .findings(&question);
    findings
        .into_iter()
        .filter(|finding| finding.is_missing)
        .map(|finding| finding.message)
        .collect()
}

/// Promise: preflight passes with a limited key, and names what is outside its group. Control: without the setting it names the setting.
#[tokio::test]
async fn preflight_passes_within_the_group() {
    let client = limited(" RG-Shop\n", &[]).await;
    assert_eq!(missing(&client, "i-g7").await, "");
    assert!(missing(&client, "i-u1").await.contains("no instance i-u1"));
    let unset = limited("", &[]).await;
    assert!(missing(&unset, "i-g7").await.contains("RESOURCE_GROUP_ID"));
    for typed in ["shop", "rg-", "rg-a,rg-b"] {
        assert!(resource_group(&|_| Some(typed.into())).is_err(), "{typed}");
    }
}

/// Promise: the setting hides nothing that the key may list.
#[tokio::test]
async fn a_wider_key_sees_beyond_the_group() {
    let client = limited(
        "rg-shop",
        &["DescribeInstances", "DescribeNetworkInterfaces"],
    )
    .await;
    let instances = ["i-g7", "i-u1"]
        .into_iter()
        .filter_map(InstanceId::new)
        .collect();
    let seen = preflight::inspect(
        &client,
        &Question {
            instances,
            ..Question::default()
        },
    )
    .await;
    assert_eq!(seen.instances.len(), 2);
    assert_eq!(missing(&client, "i-g7").await, "");
}

/// Promise: `cloud verify` passes with a limited key.
#[tokio::test]
async fn verify_passes_within_the_group() {
    let api = Api {
        cloud: &limited("rg-shop", &["DescribeInstanceTypes"]).await,
        timer: &Direct::new(Setup::built_in()),
    };
    let target = Target {
        instance: InstanceId::new("i-g7").unwrap(),
        vswitch: None,
        security_groups: Vec::new(),
    };
    let plan = Plan::new(api, target).await.unwrap();
    let report = verify::run(api, &plan, &|| false, &|_| ()).await;
    assert!(report.is_success(), "{report:?}");
}
