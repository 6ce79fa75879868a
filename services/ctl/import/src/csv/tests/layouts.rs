//! The ways in which people state subnets and dates.

use berth_address::parse;
use berth_proto::v1::{self, RowAction};

use super::super::users::new_subnets;
use super::super::within::Within;
use super::exports::{existing, read_beside, rows, sent};
use super::{Collected, Sheet, read};

/// Promise: a subnet is found wherever the file states it, and never competes with one that Berth has.
#[test]
fn a_stated_subnet_is_created() {
    for file in [
        "Servers\n10.1.0.0/24\n\nip\n10.1.0.7",
        "10.1.0.0/24,Servers\nip\n10.1.0.7",
        "# VLAN 20 (10.1.0.0 /24)\nip\n10.1.0.7",
        "Subnet:,10.1.0.0\nMask:,255.255.255.0\nip\n10.1.0.7",
        "ip,mask\n10.1.0.7,255.255.255.0",
        "ip,subnet\n10.1.0.7,255.255.255.0",
        "ip,prefix,mask\n10.1.0.7,/24,255.255.255.0",
        "ip,cidr\n10.1.0.7,24.0",
        "ip\n10.1.0.7/24",
    ] {
        assert_eq!(sent(&read(file)), ["10.1.0.0/24", "10.1.0.7 ()"], "{file}");
        for cidr in ["10.1.0.0/16", "10.1.0.0/24", "10.1.0.0/25"] {
            let all = read_beside(file, &existing(cidr));
            assert_eq!(sent(&all), ["10.1.0.7 ()"], "{file}");
            assert_eq!(all.rows.len(), 1);
        }
    }
}

/// Promise: lists of subnets, sections, ranges and pods bring their subnets; typos, links and filtered prefixes bring none.
#[test]
fn layouts_give_their_subnets() {
    for (file, expected) in [
        ("Name,Address,CIDR\nvoice,10.1.0.0,24", "voice 10.1.0.0/24"),
        ("Network,Prefix\nfd00::,64", "fd00::/64"),
        ("fd00::/64\nip", "fd00::/64"),
        (
            "Subnet,10.1.0.0/24,Gateway,10.1.0.254\nip,pod\n10.1.0.7,shop/db",
            "10.1.0.0/24 10.1.0.254",
        ),
        (
            "range,cidr\n10.1.0.7-9,10.1.0.0/24",
            "10.1.0.0/24|10.1.0.7-10.1.0.9 ()",
        ),
        (
            "ip\n10.1.0.0/24 - lab\n10.1.0.7\n10.2.0.0/24\nip\n10.2.0.7",
            "10.1.0.0/24|10.2.0.0/24|10.1.0.7 ()|10.2.0.7 ()",
        ),
        (
            "10.1.0.0/24\nip\n10.1.0.16/28",
            "10.1.0.0/24|10.1.0.16-10.1.0.31 ()",
        ),
        (
            "header-network,address,netmask,routers\nnetwork,10.1.0.0,24,<empty>",
            "10.1.0.0/24",
        ),
        ("10.1.0.0/24\nip\n10.9.0.7", "10.9.0.7 ()"),
        ("ip,mask\n10.1.0.1,32\n10.1.0.5,30\nDHCP,24", ""),
        (
            "prefix,ip\n10.1.0.0/24\n,10.9.0.7/24",
            "10.1.0.0/24|10.9.0.7 ()",
        ),
    ] {
        let all = read(file);
        assert_eq!(sent(&all).join("|"), expected, "{file}");
        assert!(rows(&all, RowAction::Refuse).is_empty(), "{file}");
    }
}

/// Promise: a date may name its month, but needs a day and a year.
#[test]
fn months_have_names() {
    let end = |date| {
        read(format!("ip;until\n10.1.0.7;{date}"))
            .request
            .reservations
            .pop()
    };
    for date in [
        "30 Mar 2031",
        "30-MAR-31",
        "Sunday, March 30th, 2031",
        "30. März 2031",
        "2031-Mar-30",
        "Mar 30, 2031 12:00 AM",
    ] {
        assert_eq!(end(date), end("2031-03-30"), "{date}");
    }
    for date in ["Mar-31", "March 2031", "31 Feb 2031", "1 jui 2031"] {
        assert_eq!(end(date), None, "{date}");
    }
}

/// Promise: --within takes a subnet with all its addresses or not at all, and only bad rows inside it are refused.
#[test]
fn within_takes_whole_subnets() {
    let file = "cidr,ip,until\n10.1.0.0/24\n,10.1.0.7\n10.2.0.0/24\n,10.2.0.7\n10.3.0.0/24\n,10.3.0.7,bad\n,10.1.0.8,bad";
    let mut all = Collected::new(Within::new(
        parse::ranges("10.1.0.0/16,10.2.0.0/25").expect("ranges"),
    ));
    let sheet = Sheet::open(file.as_bytes(), None, &[]).expect("readable");
    all.add("f", sheet, "default", &[]).expect("readable");
    let all = all.finish(&[], false);
    assert_eq!(sent(&all), ["10.1.0.0/24", "10.1.0.7 ()"]);
    assert_eq!(rows(&all, RowAction::Refuse), [8]);
    assert_eq!(all.notes, ["--within leaves out 2 of 7 rows"]);
}

/// Promise: the plan says which pods will use each new subnet. A pool's nodes use none.
#[test]
fn the_plan_names_the_users() {
    let mut all = read("cidr,zone,namespaces\n10.1.0.0/24,a,shop\n10.2.0.0/24,b\n10.3.0.0/24,a");
    for row in &mut all.rows[..2] {
        row.action = RowAction::Create;
    }
    let node = |zone: &str, pool: &str| v1::Node {
        zone: zone.into(),
        pool: pool.into(),
        ..Default::default()
    };
    let subnets = new_subnets(&all.request, &all.rows, &[node("a", ""), node("b", "web")]);
    let users: Vec<_> = subnets
        .iter()
        .map(|one| (one.nodes, &*one.used_by))
        .collect();
    assert_eq!(
        users,
        [
            (1, "pods of shop"),
            (0, "no pods, until a node without a pool joins zone b")
        ]
    );
}
