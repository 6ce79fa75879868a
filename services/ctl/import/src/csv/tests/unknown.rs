//! Sheets with statuses, flags and columns that could keep addresses from pods.

use super::exports::{existing, read_beside, rows, sent};
use super::{Mapping, Prepared, collect, read};
use berth_proto::v1::RowAction;

/// Imports `file` beside the subnet 10.0.3.0/24. After each refusal, it adds the last `--column`
/// option that the refusal advises, as a user would.
fn follow_advice(file: &str) -> Prepared {
    let mut mappings = Vec::new();
    for _ in 0..4 {
        let advice = match collect(file.as_bytes(), None, &mappings) {
            Ok(all) => {
                let all = all.finish(&[existing("10.0.3.0/24")], false);
                match all.rows.iter().find(|row| row.action == RowAction::Refuse) {
                    Some(row) => row.cause.clone(),
                    None => return all,
                }
            }
            Err(why) => why.remedy,
        };
        let (_, option) = advice.rsplit_once("--column '").expect(&advice);
        let (mapping, _) = option.split_once('\'').expect(&advice);
        mappings.push(Mapping::parse(mapping).expect(mapping));
    }
    panic!("the advice for {file} never ends: {mappings:?}");
}

/// Promise: a subnet goes to pods only if its status and flags are known to allow that (control).
#[test]
fn only_a_known_status_gives_a_subnet_to_pods() {
    for (header, value, action) in [
        ("Status", "In Use", RowAction::Unchecked),
        ("State", "available", RowAction::Unchecked),
        ("Mark utilized", "False", RowAction::Unchecked),
        ("DHCP", "no", RowAction::Unchecked),
        ("Status", "Decommissioned", RowAction::Skip),
        ("State", "pending", RowAction::Skip),
        ("Prefix Status", "Planned", RowAction::Skip),
        ("状态", "停用", RowAction::Skip),
        ("Mark utilized", "True", RowAction::Skip),
        ("Enabled", "No", RowAction::Skip),
        ("Status", "Quarantine", RowAction::Refuse),
        ("Status", "#N/A", RowAction::Refuse),
        ("Lifecycle", "EOL", RowAction::Refuse),
        ("Type", "Retired", RowAction::Refuse),
        ("DHCP", "yes", RowAction::Refuse),
        ("Reserved", "first 10", RowAction::Refuse),
    ] {
        let all = read(format!("Prefix,{header}\n10.0.7.0/24,{value}\n"));
        assert_eq!(rows(&all, action), [2], "{header} {value}: {:?}", all.rows);
    }
    let all = read("Prefix,Status,Range\n10.0.7.0/24,Retired,10.0.7.9-20\n");
    assert!(all.request.subnets.is_empty());
}

/// Promise: a reserved prefix inside a subnet is kept from pods. A container is not (control).
#[test]
fn a_withheld_prefix_inside_a_subnet_is_reserved() {
    let file = "Prefix,Status\n10.0.0.0/16,Active\n10.0.5.0/24,Reserved\n10.0.6.0/24,Container\n";
    assert_eq!(
        sent(&read(file)),
        [
            "10.0.0.0/16",
            "10.0.5.0-10.0.5.255 withheld prefix (its status is reserved)"
        ]
    );
}

/// Promise: an address stays free only if nothing in its row says that it is used (control).
#[test]
fn a_used_address_is_never_taken_for_free() {
    for (header, values, reserved) in [
        ("Status,Notes", "Reserved,unused", 1),
        ("State,Notes", "Used,", 1),
        ("In use,Notes", "1,", 1),
        ("Available,Notes", "No,", 1),
        ("Role,Notes", "VIP,", 1),
        ("Host,Notes,Comment", ",free,db1", 1),
        ("In use,Notes", "0,", 0),
        ("State,Notes", "Free,", 0),
    ] {
        let file = format!("IP,{header}\n10.0.3.9,{values}\n");
        let all = collect(file.as_bytes(), None, &[]).expect("readable");
        let count = all.finish(&[], true).request.reservations.len();
        assert_eq!(count, reserved, "{file}");
    }
}

/// Promise: following each refusal's advice keeps exactly the sheet's addresses from pods.
#[test]
fn advice_gives_the_right_result() {
    let pool = "10.0.3.100-10.0.3.149 ()";
    for (file, expected) in [
        ("Start address,Size\n10.0.3.100,50", pool),
        ("Start address,Length\n10.0.3.100,50", pool),
        ("IP,Count\n10.0.3.100,50", pool),
        ("First IP,Last IP\n10.0.3.100,10.0.3.149", pool),
        ("Von,Bis\n10.0.3.100,10.0.3.149", pool),
        ("Von,Bis\n10.0.3.100,149", pool),
        ("Von,Bis,Rack\n10.0.3.100,10.0.3.149,7", pool),
        ("Alpha,Omega\n10.0.3.100,10.0.3.149", pool),
        ("IP,PoolEnd\n10.0.3.100,10.0.3.149", pool),
        ("Von,Bis\n10.0.3.2,10.0.3.254", "10.0.3.2-10.0.3.254 ()"),
        ("IP,iLO\n10.0.3.4,10.0.3.9", "10.0.3.4 ()|10.0.3.9 ()"),
        (
            "Prod,Backup\n10.0.3.4,10.0.3.14\n10.0.3.5,10.0.3.15",
            "10.0.3.4 ()|10.0.3.14 ()|10.0.3.5 ()|10.0.3.15 ()",
        ),
        (
            "Name,Prefix,DHCP Start,DHCP End\nlab,10.0.7.0/24,10.0.7.100,10.0.7.254",
            "lab 10.0.7.0/24 10.0.7.100-10.0.7.254",
        ),
        (
            "Prefix,Excluded\n10.0.7.0/24,10.0.7.9-20",
            "10.0.7.0/24 10.0.7.9-20",
        ),
        (
            "Prefix,Router\n10.0.7.0/24,10.0.7.254",
            "10.0.7.0/24 10.0.7.254",
        ),
        ("Prefix,Type\n10.0.7.0/24,Retired", ""),
        ("Netz,Maske\n10.0.7.0,255.255.255.0", "10.0.7.0/24"),
        (
            "Prefix,First IP,Last IP,Broadcast\n10.0.7.0/24,10.0.7.1,10.0.7.254,10.0.7.255",
            "10.0.7.0/24",
        ),
    ] {
        assert_eq!(sent(&follow_advice(file)).join("|"), expected, "{file}");
    }
}

/// Promise: an unread column is refused while pods could get one of its addresses, also in
/// Infoblox's other types. It is accepted once a row reserves them (control).
#[test]
fn unread_addresses_must_be_reserved() {
    for (file, reserving_row) in [
        ("IP,DNS\n10.0.3.4,10.0.3.2\n10.0.3.5,10.0.3.2\n", "10.0.3.2"),
        (
            "header-fixedaddress,ip_address\nheader-ptrrecord,address\nptrrecord,10.0.3.2\n",
            "fixedaddress,10.0.3.2",
        ),
    ] {
        let refusals = |file: &str| {
            rows(
                &read_beside(file, &existing("10.0.3.0/24")),
                RowAction::Refuse,
            )
        };
        assert_eq!(refusals(file).len(), 1, "{file}");
        assert!(refusals(&format!("{file}{reserving_row}")).is_empty());
    }
}

/// Promise: a row that begins with a formula's error is no comment, and a refusal does not repeat
/// a long cell. A real comment is skipped (control).
#[test]
fn a_broken_formula_is_no_comment() {
    let all =
        read("No,IP\n#REF!,10.0.3.4\n#N/A,10.0.3.5\n#3,10.0.3.6\n# old,10.0.3.7\n#N/A,#N/A\n");
    assert_eq!(sent(&all), ["10.0.3.4 ()", "10.0.3.5 ()", "10.0.3.6 ()"]);
    assert!(rows(&all, RowAction::Refuse).is_empty());
    let long = "x".repeat(100_000);
    let all = read(format!("IP,Until\n#REF!,\n10.0.3.4,{long}\n"));
    assert_eq!(rows(&all, RowAction::Refuse), [2, 3]);
    assert!(all.rows.iter().all(|row| row.cause.len() < 2_000));
}

/// Promise: Chinese headers are known, and a file in GBK is refused with the option that reads it.
#[test]
fn chinese_sheets() {
    for (file, expected) in [
        (
            "IP地址,主机名,备注\n10.0.3.4,db1,数据库\n",
            "10.0.3.4 db1 (数据库)",
        ),
        ("Prefix,状态\n10.0.7.0/24,停用\n", ""),
    ] {
        assert_eq!(sent(&read(file)).concat(), expected);
        let (bytes, ..) = encoding_rs::GBK.encode(file);
        let why = collect(&bytes[..], None, &[]).err().expect("not UTF-8");
        assert!(why.remedy.contains("--encoding gbk"), "{}", why.remedy);
        let all = collect(&bytes[..], Some(encoding_rs::GBK), &[]).expect("readable");
        assert_eq!(sent(&all.finish(&[], false)).concat(), expected);
    }
}

/// Promise: a size that is missing, unreadable or larger than its range refuses the row. Other
/// spellings of a number do not (control).
#[test]
fn a_size_must_be_understood() {
    let all = read("Start,Size\n10.0.0.1,\n10.0.1.1,big\n10.0.2.1-5,9\n10.0.4.0,\"1,024\"\n");
    assert_eq!(rows(&all, RowAction::Refuse), [2, 3, 4]);
    assert_eq!(sent(&all), ["10.0.4.0-10.0.7.255 ()"]);
}
