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
