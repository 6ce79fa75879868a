//! For each behaviour of `berthctl cloud verify`, clouds that differ in it.

use crate::direct::{Account, Handler};
use berth_cloud::eni::EniStatus;
use berth_cloud_sim::{Answer, Request};
use serde_json::json;

const LIST: &str = "DescribeNetworkInterfaces";

/// The behaviour without its family, how the changed actions begin, and what they do.
pub const DEVIATIONS: &[(&str, &str, Handler)] = &[
    ("unknown-ids", "Delete", other_code),
    ("instance", "DescribeInstances", |cloud, call| {
        hide(cloud.handle(call), "SecurityGroupIds")
    }),
    ("free-count", "DescribeVSwitches", constant_count),
    ("create", "Create", |cloud, call| {
        cloud.handle(without(call, "PrimaryIpAddress"))
    }),
    ("create", "Create", slow_lists),
    ("create-token", "Create", no_token),
    ("token-mismatch", "Create", no_token),
    ("tag-search", LIST, |cloud, call| {
        cloud.handle(without(call, "Tag.2.Value"))
    }),
    ("tag-search", "Create", |cloud, call| {
        cloud.handle(without(call, "Tag."))
    }),
    ("retag", "Tag", ignored),
    ("retag", "Untag", ignored),
    ("attach", "Attach", ignored),
    ("attach", LIST, |cloud, call| {
        hide(cloud.handle(call), "InstanceId")
    }),
    ("reattach", "Detach", drops_addresses),
    ("wrong-state", "Attach", other_code),
    ("wrong-state", "Detach", other_code),
    ("security-groups", "Modify", ignored),
    ("delete-on-release", "Modify", ignored),
    ("delete-on-release", "Create", |cloud, call| {
        cloud.handle(without(call, "DeleteOnRelease"))
    }),
    ("eni-limit", "DescribeInstanceTypes", |cloud, call| {
        limits(cloud.handle(call), 3)
    }),
    ("eni-limit", "DescribeInstanceTypes", |cloud, call| {
        limits(cloud.handle(call), 16)
    }),
    ("delete", "Delete", holds_addresses),
    ("trunk", LIST, |cloud, call| {
        hide(cloud.handle(call), "DeviceIndex")
    }),
    ("members-listed", LIST, hides_members),
    ("assign", "Assign", |cloud, call| {
        cloud.handle(without(call, "Address.10"))
    }),
    ("assign-token", "Assign", no_token),
    ("taken", "Assign", other_code),
    ("taken", "Assign", partly_done),
    ("unassign", "Unassign", partly_done),
    ("move", "Unassign", holds_addresses),
    ("move", "Unassign", ignored),
    ("reserved", "DescribeVSwitches", |cloud, call| {
        replace(replace(cloud.handle(call), "/20", "/21"), "/64", "/65")
    }),
    ("reserved", "DescribeVSwitches", |cloud, call| {
        replace(
            replace(cloud.handle(call), "/20", "/19"),
            ":1::/64",
            "::/63",
        )
    }),
    ("address-limit", "DescribeInstanceTypes", |cloud, call| {
        limits(cloud.handle(call), 3)
    }),
    ("address-limit", "DescribeInstanceTypes", |cloud, call| {
        limits(cloud.handle(call), 16)
    }),
    ("detached", "Assign", |cloud, call| {
        cloud.simulator.setup().limits.addresses_while_available = 9;
        cloud.handle(call)
    }),
    ("detached", "Unassign", ignored),
    ("fill", "Assign", |cloud, call| {
        cloud.handle(without(call, "Address.11"))
    }),
    ("attach-all", "Attach", one_attach_at_a_time),
    ("own-vswitch", "Attach", |_, _| {
        refused("InvalidOperation.VpcMismatch")
    }),
    ("own-groups", "Attach", resets_groups),
    ("own-groups", "Detach", resets_groups),
    ("group-list", "DescribeSecurityGroups", |cloud, call| {
        hide(cloud.handle(call), "VpcId")
    }),
    ("group-types", "DescribeSecurityGroups", |cloud, call| {
        hide(cloud.handle(call), "SecurityGroupType")
    }),
    ("repeated-detach", "Detach", |cloud, call| {
        if cloud
            .simulator
            .enis()
            .any(|eni| eni.status == EniStatus::Detaching)
        {
            return refused("InvalidOperation.InvalidEniState");
        }
        cloud.handle(call)
    }),
    ("full-detach", "Detach", drops_addresses),
    ("full-detach", "Unassign", ignored),
    ("trunk-detach", "Detach", drops_addresses),
    ("reservations", "List", |_, _| {
        refused("InvalidAction.NotFound")
    }),
    ("resource-group", "Create", |cloud, call| {
        cloud.handle(without(call, "ResourceGroupId"))
    }),
];

fn without(mut call: Request, parameter: &str) -> Request {
    call.parameters.retain(|name, _| !name.contains(parameter));
    call
}

fn replace(mut answer: Answer, from: &str, to: &str) -> Answer {
    answer.body = answer
        .body
        .to_string()
        .replace(from, to)
        .parse()
        .expect("JSON");
    answer
}

fn hide(answer: Answer, field: &str) -> Answer {
    replace(answer, field, "Hidden")
}

fn limits(mut answer: Answer, count: u32) -> Answer {
    for field in [
        "EniQuantity",
        "EniPrivateIpAddressQuantity",
        "EniIpv6AddressQuantity",
    ] {
        answer.body["InstanceTypes"]["InstanceType"][0][field] = json!(count);
    }
    answer
}

fn ignored(_: &mut Account, _: Request) -> Answer {
    Answer {
        status: 200,
        body: json!({}),
        lost: false,
    }
}

fn no_token(cloud: &mut Account, call: Request) -> Answer {
    cloud.handle(without(call, "ClientToken"))
}

fn other_code(cloud: &mut Account, call: Request) -> Answer {
    replace(cloud.handle(call), "Invalid", "Unheard")
}

fn constant_count(cloud: &mut Account, call: Request) -> Answer {
    let mut answer = cloud.handle(call);
    answer.body["VSwitches"]["VSwitch"][0]["AvailableIpAddressCount"] = json!(100);
    answer
}

fn partly_done(cloud: &mut Account, call: Request) -> Answer {
    let answer = cloud.handle(call.clone());
    if answer.code().is_some() {
        cloud.handle(without(call, "Address.2"));
    }
    answer
}

fn drops_addresses(cloud: &mut Account, call: Request) -> Answer {
    let enis = cloud.simulator.enis();
    let named = enis.filter(|eni| eni.id == call.parameters["NetworkInterfaceId"]);
    if let Some(address) = named.flat_map(|eni| eni.addresses()).last() {
        let (action, parameter) = if address.is_ipv4() {
            ("UnassignPrivateIpAddresses", "PrivateIpAddress.1")
        } else {
            ("UnassignIpv6Addresses", "Ipv6Address.1")
        };
        let mut unassign = call.clone();
        unassign.action = action.to_owned();
        unassign
            .parameters
            .insert(parameter.to_owned(), address.to_string());
        cloud.handle(unassign);
    }
    cloud.handle(call)
}

fn holds_addresses(cloud: &mut Account, call: Request) -> Answer {
    let faults = &mut cloud.simulator.setup().faults;
    (faults.foreign_grab, faults.foreign_hold_ms) = (1_000, 60_000);
    cloud.handle(call)
}

fn slow_lists(cloud: &mut Account, call: Request) -> Answer {
    let setup = cloud.simulator.setup();
    (setup.faults.stale, setup.times.stale_ms) = (1_000, 15_000);
    cloud.handle(call)
}

fn hides_members(cloud: &mut Account, call: Request) -> Answer {
    cloud.simulator.setup().members_need_type = true;
    cloud.handle(call)
}

fn refused(code: &str) -> Answer {
    Answer {
        status: 400,
        body: json!({"Code": code, "Message": "", "RequestId": "1"}),
        lost: false,
    }
}

fn one_attach_at_a_time(cloud: &mut Account, call: Request) -> Answer {
    if cloud
        .simulator
        .enis()
        .any(|eni| eni.status == EniStatus::Attaching)
    {
        return refused("Operation.Conflict");
    }
    cloud.handle(call)
}

fn resets_groups(cloud: &mut Account, call: Request) -> Answer {
    cloud
        .simulator
        .set_security_groups(&call.parameters["NetworkInterfaceId"], &["sg-built-in"]);
    cloud.handle(call)
}
