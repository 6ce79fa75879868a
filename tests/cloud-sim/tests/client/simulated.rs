//! The client and the simulator through sockets: the same code as with the service.

use crate::{called, client, endpoints, settings, variables};
use berth_cloud::alibaba::client::{Client, instance_region};
use berth_cloud::error::Cause;
use berth_cloud::reply::Body;
use berth_cloud_sim::http::Server;
use berth_cloud_sim::setup::Role;
use berth_cloud_sim::{Setup, Simulator};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::net::TcpListener;

pub async fn endpoint(setup: Setup) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let endpoint = listener.local_addr().expect("an address").to_string();
    let server = Server::new(Simulator::new(setup, 1));
    tokio::spawn(async move { server.serve(listener).await });
    endpoint
}

/// Promise: a signed call goes out, and the cloud's answer comes back as a reply.
#[tokio::test]
async fn a_call_is_answered() {
    let endpoint = endpoint(Setup::built_in()).await;
    let reply = called(&client(&variables(&endpoint))).await.unwrap();
    match reply.body {
        Body::Instances(instances) => assert_eq!(instances.len(), 1),
        other => panic!("{other:?}"),
    }
}

/// Promise: a secret that does not fit, and a clock that is too far off, are told apart from everything else.
#[tokio::test]
async fn bad_credentials_and_clocks_are_named() {
    let endpoint = endpoint(Setup::built_in()).await;
    let mut wrong = variables(&endpoint);
    wrong[1].1 = "another".to_owned();
    let error = called(&client(&wrong)).await.unwrap_err();
    assert_eq!(error.cause, Cause::Credentials);
    assert!(!error.to_string().contains("another"), "{error}");

    let mut late = settings(&variables(&endpoint));
    late.clock = Arc::new(|| SystemTime::now() - Duration::from_secs(16 * 60));
    let error = called(&Client::new(late).unwrap()).await.unwrap_err();
    assert_eq!(error.cause, Cause::Clock);
}

/// Promise: the machine's role, with its token or without, and a role that is assumed with its key or with a given one: calls of each
/// are answered by the simulated cloud, which knows keys that it has issued and no others.
#[tokio::test]
async fn keys_for_a_while_are_accepted() {
    for needs_token in [false, true] {
        let setup = Setup {
            metadata_needs_token: needs_token,
            ..Setup::built_in()
        };
        let mut setup = setup;
        let role = setup.roles[0].arn.clone();
        setup.roles[0].trusts.insert("i-g7".into());
        let endpoint = endpoint(setup).await;
        assert!(called(&client(&endpoints(&endpoint))).await.is_ok());
        let mut assumed = variables(&endpoint);
        assumed.push(("ALIBABA_CLOUD_ROLE_ARN", role));
        assert!(called(&client(&assumed)).await.is_ok());
    }
}

/// Promise: a pod's service account has its role by the token in its file, which is read anew for each key; a role that does not trust the
/// account's identity provider is refused in the cloud's words.
#[tokio::test]
async fn a_service_account_has_a_key() {
    let mut setup = Setup::built_in();
    setup.roles[0]
        .trusts
        .insert("acs:ram::1:oidc-provider/ack".into());
    let role = setup.roles[0].arn.clone();
    let endpoint = endpoint(setup).await;
    let folder = tempfile::tempdir().expect("a folder");
    let token = folder.path().join("token");
    let of = |provider: &str| {
        let mut variables = endpoints(&endpoint).to_vec();
        variables.extend([
            ("ALIBABA_CLOUD_ROLE_ARN", role.clone()),
            ("ALIBABA_CLOUD_OIDC_PROVIDER_ARN", provider.to_owned()),
            (
                "ALIBABA_CLOUD_OIDC_TOKEN_FILE",
                token.to_string_lossy().into_owned(),
            ),
        ]);
        client(&variables)
    };
    let ours = of("acs:ram::1:oidc-provider/ack");
    let error = called(&ours).await.unwrap_err();
    assert!(error.to_string().contains("TOKEN_FILE"), "{error}");
    std::fs::write(&token, "header.claims.signature\n").expect("a small file");
    assert!(called(&ours).await.is_ok());
    let error = called(&of("acs:ram::1:oidc-provider/another")).await;
    assert_eq!(error.unwrap_err().cause, Cause::Forbidden);
}

/// Promise: the cloud's own words come through: no such role, a role that trusts another key, a machine without a role, and a role
/// that may not make the call.
#[tokio::test]
async fn roles_are_refused_with_a_reason() {
    let mut setup = Setup::built_in();
    setup.machine_role = None;
    setup.roles.push(Role {
        arn: "acs:ram::1:role/anothers".into(),
        trusts: BTreeSet::new(),
        rights: None,
    });
    setup.roles[0].rights = Some(BTreeSet::new());
    let endpoint = endpoint(setup).await;
    for (name, cause, words) in [
        ("missing", Cause::Credentials, "EntityNotExist.Role"),
        ("anothers", Cause::Forbidden, "NoPermission"),
        ("sim-role", Cause::Forbidden, "Forbidden.RAM"),
    ] {
        let mut assumed = variables(&endpoint);
        assumed.push(("ALIBABA_CLOUD_ROLE_ARN", format!("acs:ram::1:role/{name}")));
        let error = called(&client(&assumed)).await.unwrap_err();
        assert!(error.to_string().contains(words), "{error}");
        assert_eq!(error.cause, cause, "{error}");
    }
    let error = called(&client(&endpoints(&endpoint))).await.unwrap_err();
    assert_eq!(error.cause, Cause::Credentials);
    assert!(
        error.to_string().contains("the instance has a RAM role"),
        "{error}"
    );
}

/// Promise: the region comes from the named metadata service, unless that is switched off or answers with something else.
#[tokio::test]
async fn the_region_is_read_from_the_metadata() {
    for (region, disabled, expected) in [
        ("eu-central-1", "", Ok("eu-central-1".to_owned())),
        ("eu-central-1", "true", Err(Cause::Invalid)),
        ("<html>", "", Err(Cause::NotTheCloud)),
    ] {
        let endpoint = endpoint(Setup {
            region: region.into(),
            metadata_needs_token: true,
            ..Setup::built_in()
        })
        .await;
        let variable = |name: &str| match name {
            "ALIBABA_CLOUD_ECS_METADATA_DISABLED" => Some(disabled.to_owned()),
            _ => name.ends_with("_ENDPOINT").then(|| endpoint.clone()),
        };
        let read = instance_region(&variable).await;
        assert_eq!(
            read.map(|region| region.to_string())
                .map_err(|error| error.cause),
            expected
        );
    }
}
