//! Detached ENIs, stuck detaches, types of security groups, and blocks of addresses.

use super::*;

/// Promise: a detached ENI takes ten addresses of each family and no more, and counts against the account's quota.
#[test]
fn a_detached_eni_has_limits() {
    let mut cloud = built_in();
    cloud.setup().limits.enis = 1;
    let eni = create(&mut cloud, &[]);
    for (action, count, room, refusal) in [
        (
            "AssignPrivateIpAddresses",
            "SecondaryPrivateIpAddressCount",
            "9",
            "InvalidOperation.Ipv4CountExceeded",
        ),
        (
            "AssignIpv6Addresses",
            "Ipv6AddressCount",
            "10",
            "InvalidOperation.Ipv6CountExceeded",
        ),
    ] {
        let more = |number| [("NetworkInterfaceId", eni.as_str()), (count, number)];
        done(&mut cloud, 0, action, &more(room));
        assert_eq!(code(&mut cloud, 0, action, &more("1")), refusal);
    }
    let second = [("VSwitchId", "vsw-i"), ("SecurityGroupId", "sg-built-in")];
    assert_eq!(
        code(&mut cloud, 0, "CreateNetworkInterface", &second),
        "MaxEniCountExceeded"
    );
}

/// Promise: a detach may be repeated while it is stuck, and a restart of the instance ends it.
#[test]
fn a_restart_ends_a_stuck_detach() {
    let mut cloud = built_in();
    cloud.setup().times.detach_ms = 3_600_000;
    let eni = create(&mut cloud, &[]);
    done(&mut cloud, 0, "AttachNetworkInterface", &on(&eni, "i-g7"));
    for now_ms in [3_000, 200_000] {
        done(
            &mut cloud,
            now_ms,
            "DetachNetworkInterface",
            &on(&eni, "i-g7"),
        );
    }
    for (instance, status) in [("i-u1", "Detaching"), ("i-g7", "Available")] {
        done(
            &mut cloud,
            200_000,
            "RebootInstance",
            &[("InstanceId", instance)],
        );
        let shown = done(
            &mut cloud,
            200_000,
            "DescribeNetworkInterfaceAttribute",
            &[("NetworkInterfaceId", &eni)],
        );
        assert_eq!(shown["Status"], status);
    }
}

/// Promise: an ENI's groups are of one type.
#[test]
fn types_of_groups_do_not_mix() {
    let mut cloud = built_in();
    cloud.setup().security_groups[1].vpc = "vpc-built-in".into();
    cloud.setup().advanced_groups.insert("sg-elsewhere".into());
    let both = [
        ("VSwitchId", "vsw-i"),
        ("SecurityGroupIds.1", "sg-built-in"),
        ("SecurityGroupIds.2", "sg-elsewhere"),
    ];
    assert_eq!(
        code(&mut cloud, 0, "CreateNetworkInterface", &both),
        "InvalidParameter"
    );
    cloud.setup().advanced_groups.insert("sg-built-in".into());
    done(&mut cloud, 0, "CreateNetworkInterface", &both);
}
