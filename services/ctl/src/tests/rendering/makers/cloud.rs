//! What is shown of a cloud.

use berth_proto::v1;
use berthctl_common::output::Document;
use berthctl_common::output::view::List;

use super::{list, word};

pub fn cloud_status() -> impl Document {
    v1::CloudStatusResponse {
        level: word("careful"),
        why: word("12 of 20 calls failed or were throttled in the last 30 s"),
        waiting: vec![v1::LaneCount {
            lane: word("waiting pod"),
            count: 3,
        }],
        under_way: 2,
        jobs: 5,
        calls: vec![v1::ActionCount {
            action: word("AttachNetworkInterface"),
            count: 80,
            per_minute: 250,
        }],
        troubles: Vec::new(),
        omitted_troubles: 0,
    }
}

/// At a level that says nothing of it.
pub fn cloud_troubles() -> impl Document {
    let trouble = |node: &str, vswitch: &str, why: &str, rests_ms| v1::CloudTrouble {
        node: word(node),
        vswitch: word(vswitch),
        why: word(why),
        rests_ms,
    };
    let credentials = "CreateNetworkInterface: the credentials were not accepted";
    v1::CloudStatusResponse {
        level: word("normal"),
        jobs: 1,
        troubles: vec![
            trouble("", "", credentials, 0),
            trouble("", "pods-h", "the vSwitch has no address left", 3_200),
            trouble("worker-1", "pods-i", "not all of it is in one zone", 0),
            trouble("worker-2", "", credentials, 0),
        ],
        ..Default::default()
    }
}

pub fn comparison() -> impl Document {
    let difference = |kind: &str, eni: &str, address: &str, what: &str, repair: &str| {
        let [kind, eni, address, what, repair] = [kind, eni, address, what, repair].map(word);
        v1::CloudDifference {
            kind,
            eni,
            address,
            what,
            repair,
        }
    };
    v1::CompareCloudResponse {
        looked: true,
        age_ms: 12_300,
        enis: 3,
        differences: vec![
            difference(
                "orphan",
                "eni-0abc",
                "",
                "no row of the ledger knows it",
                "nothing: it goes by itself",
            ),
            difference(
                "missing",
                "eni-0def",
                "10.1.0.6",
                "the ledger has it there, in use by shop/db-0",
                "assign the address to the ENI again",
            ),
        ],
        revision: 12,
    }
}

pub fn comparison_equal() -> impl Document {
    v1::CompareCloudResponse {
        looked: true,
        age_ms: 12_300,
        enis: 3,
        revision: 12,
        ..Default::default()
    }
}

pub fn comparison_unknown() -> impl Document {
    v1::CompareCloudResponse::default()
}

pub fn cloud_none() -> impl Document {
    v1::CloudStatusResponse {
        level: word("none"),
        ..Default::default()
    }
}

pub fn enis() -> impl Document {
    let made = v1::Eni {
        trouble: None,
        number: 31,
        id: word("eni-0abc"),
        mac: word("00:16:3e:00:00:01"),
        node: word("worker-1"),
        vswitch: word("pods-h"),
        kind: word("secondary"),
        state: word("in use"),
        primary: word("10.1.0.5"),
        security_groups: vec![word("sg-0abc")],
        addresses: vec![word("10.1.0.5"), word("10.1.0.6")],
        bound: 1,
        vlan_id: 0,
    };
    let planned = v1::Eni {
        number: 32,
        node: word("worker-1"),
        vswitch: word("pods-i"),
        kind: word("trunk"),
        state: word("planned"),
        primary: word("10.2.0.5"),
        addresses: vec![word("10.2.0.5")],
        ..Default::default()
    };
    list(vec![made, planned])
}

pub fn jobs() -> impl Document {
    let creating = v1::Job {
        id: 2048,
        node: word("worker-1"),
        vswitch: word("pods-i"),
        eni_number: 32,
        work: word("create-eni"),
        step: word("create"),
        addresses: vec![word("10.2.0.5")],
        attempt: 2,
        age_ms: 4_300,
        step_age_ms: 4_300,
        trouble: word("the quota is reached"),
        ..Default::default()
    };
    list(vec![creating])
}

pub fn no_jobs() -> impl Document {
    List::<v1::Job>::default()
}
