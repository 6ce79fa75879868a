//! Samples with the headers of other tools' exports.

use berth_proto::v1::{self, RowAction};

use super::{Mapping, Prepared, collect, read};

/// A line for each subnet and reservation of the request.
pub(super) fn sent(all: &Prepared) -> Vec<String> {
    let subnets = all
        .request
        .subnets
        .iter()
        .flat_map(|one| &one.settings)
        .map(|one| {
            [
                &one.name,
                &one.ipv4_cidr,
                &one.ipv6_cidr,
                &one.ipv4_gateway,
                &one.zone,
                &one.exclusions.join(" "),
            ]
            .map(String::as_str)
            .join(" ")
        });
    let reservations = all
        .request
        .reservations
        .iter()
        .map(|one| format!("{} {} ({})", one.range, one.owner, one.comment));
    subnets
        .chain(reservations)
        .map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "))
        .collect()
}

pub(super) fn existing(cidr: &str) -> v1::VSwitch {
    v1::VSwitch {
        name: "pods".into(),
        zone: "a".into(),
        ipv4_cidr: cidr.into(),
        ..Default::default()
    }
}

pub(super) fn read_beside(file: &str, subnet: &v1::VSwitch) -> Prepared {
    collect(file.as_bytes(), None, &[])
        .expect("readable")
        .finish(std::slice::from_ref(subnet), false)
}

pub(super) fn rows(all: &Prepared, action: RowAction) -> Vec<usize> {
    all.rows
        .iter()
        .filter(|row| row.action == action)
        .map(|row| row.row)
        .collect()
}

/// Promise: each of Infoblox' rows is read by the header of its type, and other types are named.
#[test]
fn infoblox() {
    let all = read(
        "\
header-cnamerecord,fqdn*
header-networkcontainer,address*,netmask*
HEADER-NETWORK,ADDRESS*,NETMASK*,routers,EA-Site,IMPORT-ACTION
header-ipv6network,address*,cidr*
header-hostrecord,fqdn*,addresses,ipv6_addresses
networkcontainer,10.0.0.0,8
Network,10.1.0.0,255.255.255.0,\"10.1.0.254,10.1.0.253\",north
network,10.2.0.0,255.255.255.0,,,D
ipv6network,fd00::,64
hostrecord,db.example,\"10.1.0.7, 192.0.2.7\",fd00::7
cnamerecord,www.example
header-dhcprange,start_address*,end_address*,comment
DhcpRange,10.1.0.100,10.1.0.199,guests
netwrok,10.3.0.0,24
",
    );
    assert_eq!(
        sent(&all),
        [
            "10.1.0.0/24 10.1.0.254 10.1.0.253",
            "fd00::/64",
            "10.1.0.7 db.example ()",
            "fd00::7 db.example ()",
            "10.1.0.100-10.1.0.199 (guests)"
        ]
    );
    assert_eq!(all.request.subnets[0].tags["site"], "north");
    assert_eq!(
        (rows(&all, RowAction::Skip), rows(&all, RowAction::Refuse)),
        (vec![6, 8, 10], vec![14])
    );
    assert!(all.notes.concat().contains("cnamerecord (1)"));
}

/// Promise: an AWS subnet keeps its zone, IPv6 CIDR and tags, and pods do not get the addresses that AWS keeps.
#[test]
fn aws() {
    let all = read(
        "Name;AvailabilityZone;CidrBlock;State;Ipv6CidrBlockAssociationSet;Tags\nPods (a);eu-1a;10.2.0.0/24;available;[{'Ipv6CidrBlock': 'fd00::/64'}];[{'Key': 'team', 'Value': 'shop'}]\n",
    );
    assert_eq!(
        sent(&all),
        ["Pods-a 10.2.0.0/24 fd00::/64 eu-1a 10.2.0.2-10.2.0.3 fd00::2-fd00::3"]
    );
    assert_eq!(all.request.subnets[0].tags["team"], "shop");
}

/// Promise: phpIPAM's addresses bring their subnet and its gateway once, unless Berth has it already.
#[test]
fn phpipam() {
    let file = "IP Address,Subnet,Gateway\n,Lab (folder),\n10.3.0.9,10.3.0.0/24,No\n10.3.0.254,10.3.0.0/24,Yes\n";
    let expected = ["10.3.0.0/24 10.3.0.254", "10.3.0.9 ()", "10.3.0.254 ()"];
    assert_eq!(sent(&read(file)), expected);
    assert_eq!(sent(&read(format!("{file},10.3.0.0/24,\n"))), expected);
    let all = collect(file.as_bytes(), None, &[]).expect("readable");
    assert_eq!(
        sent(&all.finish(&[existing("10.3.0.0/16")], false)),
        expected[1..]
    );
}

/// Promise: parents and the addresses that only they have are skipped; an address in no prefix is left for the server to refuse.
#[test]
fn parent_prefixes() {
    let file =
        "prefix,ip\n10.1.0.0/24\n10.1.0.0/16\n10.2.0.0/16\n,10.1.9.9\n,10.2.3.9\n,10.9.9.9\n";
    let all = collect(file.as_bytes(), None, &[])
        .expect("readable")
        .finish(&[existing("10.2.3.0/24")], false);
    assert_eq!(sent(&all), ["10.1.0.0/24", "10.2.3.9 ()", "10.9.9.9 ()"]);
    assert_eq!(rows(&all, RowAction::Skip), [3, 4, 5]);
    assert!(all.rows[2].cause.contains("parent of 10.2.3.0/24"));
}

/// Promise: a shared address is one reservation whose texts fit; two owners without a role are refused.
#[test]
fn shared_addresses() {
    let all = read(
        "ip,owner,role,comment\n10.0.0.9,a,VIP,one\n10.0.0.9,b,VIP,two\n10.0.0.8,a\n10.0.0.8,b\n",
    );
    assert_eq!(sent(&all)[0], "10.0.0.9 a, b (one; two)");
    assert_eq!(rows(&all, RowAction::Refuse), [5]);
    let many = String::from_iter((0..99).map(|host| format!("10.0.0.9,host-{host}\n")));
    let all = read(format!("ip,device\n{many}"));
    let owner = &all.request.reservations[0].owner;
    assert!(owner.len() <= 256 && owner.ends_with('…'), "{owner}");
}

/// Promise: the mapping that a refusal suggests works, and a mapped column replaces the usual one.
#[test]
fn mapped_columns() {
    let file = "Netz;Zone;Raum;Kunde;Alt\n10.4.0.0/24;dmz;b;shop;x\n".as_bytes();
    let why = collect(file, None, &[]).err().expect("no header");
    let suggested = why.remedy.split('\'').nth(1).expect("a mapping");
    let mappings = [suggested, "zone = RAUM", "Kunde=tags.team", "alt=Ignore"]
        .map(|text| Mapping::parse(text).expect(text));
    let all = collect(file, None, &mappings)
        .expect("readable")
        .finish(&[], false);
    assert_eq!(sent(&all), ["10.4.0.0/24 b"]);
    assert_eq!(all.request.subnets[0].tags["team"], "shop");
    assert!(all.notes[0].contains("not imported: Zone;"));
    assert!(Mapping::parse("Netz=cider").is_err());
}

/// Promise: an address row's gateway or zone is named in a warning exactly if its subnet has another.
#[test]
fn differing_gateways_and_zones() {
    let old = v1::VSwitch {
        ipv4_gateway: "10.0.0.1".into(),
        ..existing("10.0.0.0/24")
    };
    for (values, differs) in [("10.0.0.254,b", true), ("10.0.0.1,a", false), (",", false)] {
        let file =
            |first| format!("ip,subnet,gateway,zone\n{first}\n10.0.0.9,10.0.0.0/24,{values}\n");
        for all in [
            read_beside(&file("10.0.0.8"), &old),
            read(file("10.0.0.8,10.0.0.0/24,10.0.0.1,a")),
            read(file(",10.0.0.0/24,10.0.0.1,a")),
        ] {
            let notes = all.notes.concat();
            assert_eq!(notes.contains("row 3: gateway"), differs, "{notes}");
            assert_eq!(notes.contains("row 3: zone"), differs, "{notes}");
            assert!(rows(&all, RowAction::Refuse).is_empty());
        }
    }
}

/// Promise: a zone's ID beside its name is left out.
#[test]
fn aws_zone_ids() {
    for zone in ["use1-az1 (us-east-1a)", "us-east-1a (use1-az1)"] {
        let all = read(format!("cidr,Availability Zone\n10.0.0.0/24,{zone}\n"));
        assert_eq!(sent(&all), ["10.0.0.0/24 us-east-1a 10.0.0.2-10.0.0.3"]);
    }
}

/// Promise: a subnet that was imported without its availability zone stays as it is; a column `zone` is still compared.
#[test]
fn aws_rows_of_existing_subnets() {
    let mut old = existing("10.0.0.0/24");
    let file = "cidr,Availability Zone,VPC\n10.0.0.0/24,b,vpc-1\n";
    let all = read_beside(file, &old);
    assert_eq!(all.request, read("cidr\n10.0.0.0/24\n").request);
    assert!(all.notes[0].contains("zone is a, not b"));
    assert!(all.notes[0].contains("exclude 10.0.0.2-10.0.0.3"));
    let strict = read_beside("cidr,Availability Zone,zone\n10.0.0.0/24,b,c\n", &old);
    assert_eq!(sent(&strict), ["10.0.0.0/24 c"]);
    (old.zone, old.exclusions) = ("b".into(), vec!["10.0.0.2-10.0.0.9".into()]);
    let matching = read_beside(file, &old);
    assert_eq!(matching.request, read(file).request);
    assert!(matching.notes.is_empty());
}

/// Promise: a cooling period that is too long is refused as the cell has it.
#[test]
fn long_cooling() {
    let all = read("cidr,cooling\n10.0.0.0/24,3d\n10.0.1.0/24,1d\n");
    assert_eq!(rows(&all, RowAction::Refuse), [2]);
    assert!(all.rows[0].cause.contains("cooling 3d is too long"));
}

/// Promise: a prefix is no parent of one in another zone, VRF or VPC.
#[test]
fn parents_share_their_scope() {
    for (value, skipped) in [("b", 0), ("a", 1), ("", 1)] {
        for column in ["zone", "VRF", "VPC ID"] {
            let all = read(format!(
                "cidr,{column}\n10.0.0.0/16,{value}\n10.0.1.0/24,a\n"
            ));
            assert_eq!(
                rows(&all, RowAction::Skip).len(),
                skipped,
                "{column} {value}"
            );
        }
        let all = read_beside(
            &format!("cidr,zone\n10.0.0.0/16,{value}\n"),
            &existing("10.0.1.0/24"),
        );
        assert_eq!(rows(&all, RowAction::Skip).len(), skipped);
    }
}
