//! Answers that are wrong, or not the cloud's. What the right ones say is read beside the simulator, in `tests/cloud-sim`.

use super::Answer;
use crate::alibaba::encode::tests::calls::called;
use crate::call::{Action, Call, DescribeNetworkInterfaces, DescribeVSwitches};
use crate::conductor::tags_of_cluster;
use crate::error::{Cause, Error};
use crate::id::{CloudVSwitchId, EniId, InstanceId};
use crate::reply::{Body, Reply};
use serde_json::{Value, json};

/// Decodes the answer to a sample call of this action.
fn decode(action: Action, answer: &Answer) -> Result<Reply, Error> {
    let mut calls = called().into_iter().map(|(.., call)| call);
    let call = calls.find(|call| call.action() == action).unwrap();
    super::decode(&call, answer)
}

/// Decodes a successful answer whose list `name` has these items.
fn decode_list(call: &Call, name: &str, items: &[&Value]) -> Result<Body, Error> {
    let body = json!({name: {"Item": items}}).to_string();
    super::decode(call, &answer(200, &body)).map(|reply| reply.body)
}

fn answer(status: u16, body: &str) -> Answer {
    Answer {
        status,
        body: body.as_bytes().to_vec(),
    }
}

/// Promise: what is no JSON object is not the cloud, whatever its status, and never a success.
#[test]
fn a_stranger_is_not_the_cloud() {
    for action in Action::ALL {
        for (status, body) in [
            (200, "<html><body>Please log in</body></html>"),
            (502, "<html>Bad Gateway</html>"),
            (302, "{}"),
            (200, ""),
            (200, "[]"),
        ] {
            let error = decode(action, &answer(status, body)).unwrap_err();
            assert_eq!(
                error.cause,
                Cause::NotTheCloud,
                "{action:?} {status} {body}"
            );
        }
    }
}

/// Promise: a refusal has the cloud's code, words and call id.
#[test]
fn a_refusal_says_what_the_cloud_said() {
    let body = r#"{"RequestId":"A-1","HostId":"ecs","Code":"InvalidVSwitchId.IpNotEnough","Message":"not enough"}"#;
    let error = decode(Action::CreateNetworkInterface, &answer(403, body)).unwrap_err();
    assert_eq!(error.cause, Cause::VSwitchFull);
    assert_eq!(error.code, "InvalidVSwitchId.IpNotEnough");
    assert_eq!(error.call.as_ref().map(|call| call.as_str()), Some("A-1"));
    assert!(error.to_string().contains("not enough"), "{error}");
}

/// Promise: what the cloud quotes of a signed request is not passed on.
#[test]
fn no_secret_in_an_error() {
    let body = r#"{"Code":"SignatureDoesNotMatch","Message":"server string to sign is: x-acs-security-token:SECRET"}"#;
    let error = decode(Action::DescribeInstances, &answer(400, body)).unwrap_err();
    assert_eq!(error.cause, Cause::Credentials);
    assert!(!error.to_string().contains("SECRET"), "{error}");
}

/// Promise: after a change a success that cannot be read leaves it open what was done; an id or address is never skipped.
#[test]
fn an_unreadable_success_is_unknown() {
    let holes = r#"{"RequestId":"A-1","AssignedPrivateIpAddressesSet":{"NetworkInterfaceId":"eni-1",
        "PrivateIpSet":{"PrivateIpAddress":["10.0.0.1","not an address"]}}}"#;
    for (action, body) in [
        (Action::AssignPrivateIpAddresses, holes),
        (
            Action::AssignPrivateIpAddresses,
            r#"{"AssignedPrivateIpAddressesSet":7}"#,
        ),
        (Action::DescribeNetworkInterfaceAttribute, "{}"),
    ] {
        let error = decode(action, &answer(200, body)).unwrap_err();
        assert_eq!(error.cause, Cause::Unknown, "{body}");
    }
    let whole = holes.replace("not an address", "10.0.0.2");
    let reply = decode(Action::AssignPrivateIpAddresses, &answer(200, &whole)).unwrap();
    let addresses = vec!["10.0.0.1".parse().unwrap(), "10.0.0.2".parse().unwrap()];
    assert_eq!(reply.body, Body::Assigned4(addresses));
}

/// Promise: a created ENI without an id was, by the documentation, not created, or will be by the same token: it stays open.
#[test]
fn a_success_without_an_eni_stays_open() {
    let error = decode(
        Action::CreateNetworkInterface,
        &answer(200, r#"{"RequestId":"A-1"}"#),
    );
    let cause = error.unwrap_err().cause;
    assert!(!cause.is_certain(), "{cause:?}");
}

/// Promise: an odd ENI fails only a list that requests it by ID or tags. Other lists keep the
/// remaining ENIs, and the odd one's addresses and instance.
#[test]
fn an_odd_eni_fails_only_a_list_that_names_it() {
    let usual = json!({"NetworkInterfaceId": "eni-usual", "VSwitchId": "vsw-1", "ZoneId": "a",
        "PrivateIpAddress": "10.0.0.1", "InstanceId": "i-1",
        "Ipv6Sets": {"Ipv6Set": [{"Ipv6Address": "2001:db8::1"}]}});
    let list = |filter, items: &[&Value]| {
        let call = Call::DescribeNetworkInterfaces(filter);
        decode_list(&call, "NetworkInterfaceSets", items)
    };
    let by_id = |id| DescribeNetworkInterfaces {
        enis: vec![EniId::new(id).unwrap()],
        ..Default::default()
    };
    let by_tags = DescribeNetworkInterfaces {
        tags: tags_of_cluster("test"),
        ..Default::default()
    };
    for (field, value) in [
        ("PrivateIpAddress", Value::Null),
        ("PrivateIpAddress", json!("unknown")),
        ("VSwitchId", json!("")),
        ("ZoneId", Value::Null),
        ("Description", json!(7)),
        ("Tags", json!([])),
    ] {
        let mut odd = usual.clone();
        odd["NetworkInterfaceId"] = json!("eni-odd");
        odd[field] = value;
        for filter in [DescribeNetworkInterfaces::default(), by_id("eni-usual")] {
            let Ok(Body::Enis(page)) = list(filter, &[&odd, &usual]) else {
                panic!("{field} fails the list");
            };
            assert_eq!((page.items.len(), page.partial.len()), (1, 1), "{field}");
            let partial = &page.partial[0];
            assert!(partial.addresses.contains(&"2001:db8::1".parse().unwrap()));
            assert_eq!(partial.attachment, page.items[0].attachment);
        }
        let error = list(by_id("eni-odd"), &[&odd]).unwrap_err();
        assert!(error.message.contains("eni-odd"), "{error}");
        assert!(list(by_tags.clone(), &[&odd]).is_err(), "{field}");
    }
    assert!(list(Default::default(), &[&Value::Null, &json!({})]).is_ok());
}

/// Promise: an odd vSwitch, instance type or reservation is skipped. A vSwitch or instance that was
/// requested by ID fails the call instead, so that it does not look deleted.
#[test]
fn other_odd_items_are_skipped_unless_named() {
    let usual = json!({"VSwitchId": "vsw-usual", "VpcId": "vpc-1", "ZoneId": "a",
        "CidrBlock": "10.0.0.0/24", "AvailableIpAddressCount": 9});
    let ipv6_only = json!({"VSwitchId": "vsw-odd", "VpcId": "vpc-1", "ZoneId": "a"});
    let vswitches = |id: &str| {
        let call = Call::DescribeVSwitches(DescribeVSwitches {
            vswitch: CloudVSwitchId::new(id),
            ..Default::default()
        });
        decode_list(&call, "VSwitches", &[&ipv6_only, &usual])
    };
    assert!(matches!(vswitches(""), Ok(Body::VSwitches(page)) if page.items.len() == 1));
    let error = vswitches("vsw-odd").unwrap_err();
    assert!(error.message.contains("vsw-odd: the vSwitch has no IPv4"));

    let instances = vec![InstanceId::new("i-1").unwrap()];
    let call = Call::DescribeInstances { instances };
    assert!(decode_list(&call, "Instances", &[&json!({"InstanceId": "i-2"})]).is_ok());
    for odd in [json!({"InstanceId": "i-1"}), json!({})] {
        assert!(decode_list(&call, "Instances", &[&odd]).is_err());
    }

    let types = r#"{"InstanceTypes":{"InstanceType":[{"InstanceTypeId":"ecs.odd"},
        {"InstanceTypeId":"ecs.usual","EniQuantity":3,"EniPrivateIpAddressQuantity":6}]}}"#;
    let reply = decode(Action::DescribeInstanceTypes, &answer(200, types)).unwrap();
    assert!(matches!(reply.body, Body::InstanceTypes(page) if page.items.len() == 1));
    let blocks = r#"{"VSwitchCidrReservations":[{},{"VSwitchCidrReservationCidr":"10.0.0.0/28"}]}"#;
    let reply = decode(Action::ListVSwitchCidrReservations, &answer(200, blocks)).unwrap();
    assert!(matches!(reply.body, Body::Reservations(page) if page.items.len() == 1));
}
