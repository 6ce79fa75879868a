mod exports;
mod fuzz;
mod layouts;
mod mentions;
mod unknown;
mod workbooks;

use std::io::Read;

use berth_proto::v1::RowAction;
use encoding_rs::{Encoding, UTF_16LE, WINDOWS_1252};

use super::collected::{Collected, Prepared};
use super::columns::Mapping;
use super::sheet::Sheet;
use super::text::{PIECE_BYTES, Unreadable};

fn collect(
    input: impl Read,
    encoding: Option<&'static Encoding>,
    mappings: &[Mapping],
) -> Result<Collected, Unreadable> {
    let mut all = Collected::default();
    all.add(
        "f",
        Sheet::open(input, encoding, mappings)?,
        "default",
        mappings,
    )?;
    Ok(all)
}

fn read(bytes: impl AsRef<[u8]>) -> Prepared {
    collect(bytes.as_ref(), None, &[])
        .expect("readable")
        .finish(&[], false)
}

/// Promise: no row is kept beyond the limit, and the refusal names the whole file's size.
#[test]
fn reading_stops_at_the_limit() {
    let comment = "x".repeat(200);
    let rows = String::from_iter((0..20_000).map(|row| format!("fd00::{row:x},{comment}\n")));
    for (quote, cause) in [("", "20050 rows of about 4"), ("\"", "more than 1 MiB")] {
        let file = format!("ip,comment\n{}{quote}{rows}", "10.0.0.2\n".repeat(50));
        let why = collect(file.as_bytes(), None, &[]).err().expect(cause);
        assert!(why.what.contains(cause), "{why}");
    }
}

/// Promise: a character or a line end may lie across two pieces.
#[test]
fn pieces_join() {
    for before in 0..4 {
        let file = "x".repeat(PIECE_BYTES - before) + "ö\r\nlast";
        let mut text = super::text::Text::open(file.as_bytes(), None).expect("readable");
        let mut rest = String::new();
        text.read_exact(&mut vec![0; PIECE_BYTES - before])
            .expect("readable");
        text.row_bytes = 0;
        text.read_to_string(&mut rest).expect("readable");
        assert_eq!(rest, "ö\nlast\n");
    }
}

/// Promise: a file that is not text is refused with its line and `--encoding`, also if that line
/// comes late. Control: with its encoding, the file is read.
#[test]
fn an_encoding_is_never_guessed() {
    let comments = format!("#{}\r\n", "x".repeat(PIECE_BYTES / 2)).repeat(3);
    let western = |filler: &str| [b"ip,owner\r\n", filler.as_bytes(), b"10.0.3.9,K\xf6ln"].concat();
    let utf16 = |text: &str| Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
    for (file, line, encoding, owner) in [
        (western(""), 2, WINDOWS_1252, "Köln"),
        (western(&comments), 5, WINDOWS_1252, "Köln"),
        (utf16("ip,owner\n10.0.3.9,Bonn"), 1, UTF_16LE, "Bonn"),
    ] {
        let why = collect(&file[..], None, &[]).err().expect("not UTF-8");
        assert_eq!(why.what, format!("is not UTF-8 text in line {line}"));
        assert!(why.remedy.contains("--encoding"), "{}", why.remedy);
        let all = collect(&file[..], Some(encoding), &[]).expect("readable");
        assert_eq!(all.finish(&[], false).request.reservations[0].owner, owner);
    }
}

/// Promise: a file gives the same rows however a spreadsheet has saved it.
#[test]
fn saved_forms_give_the_same_rows() {
    let clean = "address,owner,comment\n10.0.3.9,Köln,\"a, b\"\n";
    let expected = read(clean).request;
    assert_eq!(
        (
            &*expected.reservations[0].owner,
            &*expected.reservations[0].comment
        ),
        ("Köln", "a, b")
    );
    let utf16 = format!("\u{feff}{clean}")
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    let forms: [Vec<u8>; 7] = [
        clean.replace('ö', "o\u{308}").into(),
        format!("\u{feff}{}", clean.replace('\n', "\r\n")).into(),
        "sep=;\rAddresses;;\r;;\rIP Address;Owner *;Description\r10.0.3.9/24;Köln;a, b\r;;\r"
            .into(),
        "Notes\tIP\tTenant\n\"a,\nb\"\t 10.0.3.9 \tKöln\n# done\n".into(),
        "|range|owner|comment\n|10.0.3.9|Köln|a, b\n|range|owner|comment".into(),
        format!("{clean}10.0.3.9,Köln,\"a, b\"\n").into(),
        utf16,
    ];
    for form in forms {
        assert_eq!(
            collect(&form[..], None, &[])
                .expect("readable")
                .finish(&[exports::existing("10.0.3.0/24")], false)
                .request,
            expected,
            "{}",
            String::from_utf8_lossy(&form)
        );
    }
}

/// Promise: a row that cannot be read is named as a spreadsheet numbers it, with its cause; a file
/// that would lose rows is refused.
#[test]
fn causes_name_their_rows() {
    let all = read(
        "Plan\n\nip,comment,until,pod\n10.0.3.1,\"two\nlines\",31.03.2031\n\n10.0.3.256\n10.0.3.2,,01/02/2031\n10.0.3.1,other\n10.0.3.4,,,db-0\n10.0.3.5,a,,,b\n",
    );
    let refused = all
        .rows
        .iter()
        .filter(|row| row.action == RowAction::Refuse);
    let causes = [
        (6, "not an IP address"),
        (7, "is ambiguous"),
        (8, "row 4, with different values"),
        (9, "no namespace"),
        (10, "more cells"),
    ];
    assert_eq!(refused.clone().count(), causes.len());
    for (row, (number, cause)) in refused.zip(causes) {
        assert!(row.row == number && row.cause.contains(cause), "{row:?}");
    }
    for (text, cause) in [
        (
            "ip,comment\n10.0.3.1,\"open\n10.0.3.2,x\n",
            "row 2 that is never closed",
        ),
        (
            "cidr,zone\n10.0.3.0/24,a\nip,owner,comment\n",
            "above its header",
        ),
        ("10.0.3.1,x\n", "no header"),
    ] {
        let what = collect(text.as_bytes(), None, &[]).err().expect(cause).what;
        assert!(what.contains(cause), "{what}");
    }
}

/// Promise: NetBox's prefixes become subnets with tags, its containers do not, and unused columns
/// are named.
#[test]
fn netbox_prefixes_and_ranges() {
    let all = read(
        "Prefix,Status,Children,Site,Tags,Pool,Description\n10.0.0.0/8,Container,1,,,,\n10.0.3.0/24,Active,0,Frankfurt am Main,\"prod,k8s\",True,pods\n",
    );
    let [subnet] = &all.request.subnets[..] else {
        panic!("{:?}", all.request)
    };
    assert_eq!(
        (&*subnet.tags["site"], &*subnet.tags["k8s"]),
        ("Frankfurt am Main", "true")
    );
    assert_eq!(all.rows[0].action, RowAction::Skip);
    assert_eq!(
        all.notes,
        [
            "f: values in these columns are not imported: Pool; if you need one, map it with --column 'HEADER=FIELD'"
        ]
    );
    let ranges = read("Start address,End address,Size,Tenant\n10.0.3.10/24,10.0.3.20/24,11,shop\n");
    assert_eq!(ranges.request.reservations[0].range, "10.0.3.10-10.0.3.20");
    let ranges = read("Start address,End address,Size,Tenant\n10.0.3.0/24,10.0.3.20/24,21,shop\n");
    assert_eq!(ranges.request.reservations[0].range, "10.0.3.0-10.0.3.20");
}
