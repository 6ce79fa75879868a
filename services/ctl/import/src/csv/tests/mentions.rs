//! Addresses that no row reserves: those in other cells, and the free ones.

use std::io::{Cursor, Write};

use zip::ZipWriter;
use zip::write::SimpleFileOptions;

use super::super::columns::Mapping;
use super::super::workbook::Workbook;
use super::{Prepared, collect};

const PLAN: &str = "Subnet:,10.7.0.0/24\nGateway:,10.7.0.1\nDNS:,10.7.0.2\n\nHostname,IP Address,iLO IP,Notes\n\
    db1,10.7.0.4,10.7.0.3,\"VIP 10.7.0.9, pool 10.7.0.20 - 10.7.0.29; see 192.0.2.1\"\n# old,10.7.0.5\n";

fn reserved(all: &Prepared) -> Vec<&str> {
    all.request
        .reservations
        .iter()
        .map(|one| one.range.as_str())
        .collect()
}

/// Promise: each address in a title, remark or ignored column that pods can get is named. A mapped
/// column's addresses are reserved instead (control).
#[test]
fn an_address_in_any_cell_is_named() {
    let named = |all: &Prepared| {
        let lists = all
            .notes
            .iter()
            .filter_map(|note| note.split_once("can get them: ")?.1.split_once(" ("));
        Vec::from_iter(lists.map(|(addresses, _)| addresses.to_owned()))
    };
    let others = ["10.7.0.2, 10.7.0.5", "10.7.0.9, 10.7.0.20-10.7.0.29"];
    let import = |mapping| {
        let mappings = [Mapping::parse(mapping).expect("a mapping")];
        let all = collect(PLAN.as_bytes(), None, &mappings).expect("readable");
        all.finish(&[], false)
    };
    let ignored = import("iLO IP=ignore");
    assert_eq!(named(&ignored), [others[0], others[1], "10.7.0.3"]);
    let mapped = import("iLO IP=address");
    assert_eq!(reserved(&mapped), ["10.7.0.4", "10.7.0.3"]);
    assert_eq!(named(&mapped), others);
}

/// Promise: bare rows reserve nothing if the sheet lists its whole subnet, or the user says so. A shorter list, phpIPAM's
/// export, a list of nothing but addresses, and a row with a MAC are still reserved (control).
#[test]
fn free_rows_stay_free() {
    let import = |text: &str, is_told| {
        collect(text.as_bytes(), None, &[])
            .expect("readable")
            .finish(&[], is_told)
    };
    let sheet = |last: u8| {
        let free = String::from_iter((5..=last).map(|host| format!("{host},10.4.0.{host},,\n")));
        format!(
            "10.4.0.0/24\nNo,IP,Hostname,MAC\n2,10.4.0.2,db1,\n3,10.4.0.3,,02:00:00:00:00:03\n4,10.4.0.4,Free,\n{free}"
        )
    };
    for (last, is_told) in [(254, false), (6, true)] {
        let all = import(&sheet(last), is_told);
        assert_eq!(reserved(&all), ["10.4.0.2", "10.4.0.3"]);
        assert!(
            all.notes
                .concat()
                .contains(&format!("stay free for pods: 10.4.0.5-10.4.0.{last}.")),
            "{:?}",
            all.notes
        );
    }
    let shorter = import(&sheet(240), false);
    assert_eq!(reserved(&shorter).len(), 238);
    assert!(shorter.notes.concat().contains("--skip-bare-rows"));
    let phpipam = sheet(254).replace("IP,Hostname,MAC", "ip address,hostname,tag");
    assert_eq!(reserved(&import(&phpipam, false)).len(), 252);
    assert_eq!(
        reserved(&import("10.4.0.0/24\nIP\n10.4.0.2\n10.4.0.3\n", false)).len(),
        2
    );
}

/// Promise: a small workbook that unpacks to too much is refused before it is read.
#[test]
fn a_workbook_is_measured_unpacked() {
    let mut archive = ZipWriter::new(Cursor::new(Vec::new()));
    let quickly = SimpleFileOptions::default().compression_level(Some(1));
    archive
        .start_file("xl/sharedStrings.xml", quickly)
        .expect("in memory");
    archive.write_all(&vec![0; 65 << 20]).expect("in memory");
    let bytes = archive.finish().expect("in memory").into_inner();
    let why = Workbook::open(bytes.as_slice())
        .err()
        .expect("it is refused");
    assert!(why.what.contains("64 MiB when it is unpacked"), "{why}");
}
