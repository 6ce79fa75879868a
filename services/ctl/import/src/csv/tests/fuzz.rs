use std::net::{IpAddr, Ipv4Addr};
use std::sync::mpsc;
use std::time::Duration;

use encoding_rs::{Encoding, GBK, ISO_2022_JP, SHIFT_JIS, UTF_16BE, WINDOWS_1252};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use prost::Message;

use super::{collect, read};
use berth_testkit_fuzz::{mutated, seeded};

const FILES: &[&str] = &[
    "Net: 10.0.3.0/24,gw 10.0.3.1\nip,cidr,until\n10.0.3.7,24,3 März 2031 9:00\n::/0\nip,cidr,until\n::1-ff\n",
    "header-network,address*,netmask*\nheader-hostrecord,addresses\nnetwork,10.0.0.0,8\nnetwork,10.0.3.0,24\nhostrecord,\"10.0.3.7,::1\"\n",
    "ip,subnet,gateway,AvailabilityZone\n10.0.3.7,10.0.3.0/24,Yes\n,::/0\n,ffff::/16,,a\n10.0.3.7,0.0.0.0/0\n",
    "name,cidr,zone,address,owner,pod\npods,10.0.3.0/24,a,,,\n,,,10.0.3.200-220,team,\n,,,10.0.3.7,,shop/db-0\n",
    "Prefix,Status,Site,Tags\n10.0.0.0/8,Container,,\nfd00::/64,Active,Köln,\"a=b,k8s\"\n",
    "Plan\r\nstart;endip;until\r\n10.0.3.1/24;10.0.3.9;31.12.9999 23:59\r\nfd00::1;ff;3/13/2031\r\n",
    "subnet\tmask\tgateway\tcooling\tcooling_ms\n10.0.3.0\t255.255.255.0\t10.0.3.1\t30s\n::\t0\t\t\t300\n",
    "NAME|POLICY|REVISION|IP|NAMESPACE\ndefault/shop/db-0|never|7|=\"10.0.3.7, fd00::7\"|shop\n",
];
const TOKENS: &[&str] = &[
    "",
    "\"",
    ",",
    ";",
    "\t",
    "|",
    "\n",
    "\r",
    "\0",
    "\u{1}",
    "\u{1a}",
    "\u{feff}",
    "\u{308}",
    "#",
    "'=",
    "/",
    "-",
    "–",
    "::",
    "[",
    "İ",
    "0",
    "18446744073709551616",
];

/// A file is refused, or each row is accounted for, and the result stays in proportion to the file.
fn check(bytes: &[u8], encoding: Option<&'static Encoding>) {
    let Ok(all) = collect(bytes, encoding, &[]) else {
        return;
    };
    let all = all.finish(&[], false);
    let request = &all.request;
    let sent = request.subnets.len() + request.reservations.len() + request.claims.len();
    let explained = all.rows.iter().filter(|row| !row.cause.is_empty());
    assert_eq!(sent + explained.count(), all.rows.len());
    assert!(all.rows.is_sorted_by(|one, next| one.row <= next.row));
    assert!(request.encoded_len() <= 200 * bytes.len());
}

/// How a spreadsheet program saves a file.
#[derive(Debug)]
struct Dialect {
    separator: char,
    newline: &'static str,
    quotes_all: bool,
    encoding: &'static str,
    has_bom: bool,
}

prop_compose! {
    fn dialects()(
        separator in select(&[',', ';', '\t', '|']),
        newline in select(&["\n", "\r\n", "\r"]),
        quotes_all in any::<bool>(),
        encoding in select(&["utf-8", "utf-16le", "utf-16be", "windows-1252"]),
        has_bom in any::<bool>(),
    ) -> Dialect {
        Dialect { separator, newline, quotes_all, encoding, has_bom }
    }
}

impl Dialect {
    fn write(&self, rows: &[[&str; 4]]) -> Vec<u8> {
        let cell = |text: &str| {
            if self.quotes_all || text.contains([self.separator, '"']) {
                format!("\"{}\"", text.replace('"', "\"\""))
            } else {
                text.to_owned()
            }
        };
        let line = |row: &[&str; 4]| row.map(cell).join(&self.separator.to_string()) + self.newline;
        self.encode(&String::from_iter(rows.iter().map(line)))
    }

    /// Returns the value that `--encoding` needs for this dialect.
    fn option(&self) -> Option<&'static Encoding> {
        let is_marked = self.has_bom && self.encoding != "windows-1252";
        Encoding::for_label(self.encoding.as_bytes()).filter(|_| !is_marked)
    }

    fn encode(&self, text: &str) -> Vec<u8> {
        let marked = "\u{feff}".repeat(self.has_bom.into()) + text;
        match self.encoding {
            "utf-8" => marked.into(),
            "utf-16le" => marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            "utf-16be" => marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            _ => WINDOWS_1252.encode(text).0.into(),
        }
    }
}

proptest! {
    #![proptest_config(seeded())]

    /// Promise: random bytes are refused or read, in any encoding.
    #[test]
    fn fuzz_csv_bytes(
        start in select(vec![&b""[..], b"\xff\xfe", b"\xfe\xff", b"ip,comment\n", b"pod;ip\n"]),
        rest in vec(any::<u8>(), 0..200),
        encoding in proptest::option::of(select(vec![GBK, SHIFT_JIS, ISO_2022_JP, UTF_16BE])),
    ) {
        check(&[start, &rest].concat(), encoding);
    }

    /// Promise: a damaged file is refused or read, and each row that is not sent has a cause.
    #[test]
    fn fuzz_csv_rows(bytes in mutated(select(FILES).prop_map(Vec::from), TOKENS), dialect in dialects()) {
        check(&bytes, None);
        check(&dialect.encode(&String::from_utf8_lossy(&bytes)), dialect.option());
    }

    /// Promise: subnets, reservations and claims are read as they were written, in every dialect.
    #[test]
    fn fuzz_csv_round_trip(
        dialect in dialects(),
        network: u16,
        address: IpAddr,
        pod in "[a-z]{2,8}/[a-z][a-z0-9-]{0,8}",
        text in "[A-Z\"#][a-zöé ,;|\"=\\\\]{0,20}[0-9\"]",
    ) {
        let cidr = format!("{}/16", Ipv4Addr::from(u32::from(network) << 16));
        let (written, address) = (address.to_string(), address.to_canonical().to_string());
        let file = dialect.write(&[
            ["cidr", "address", "pod", "description"],
            [&cidr, "", "", &text],
            ["", &written, "", &text],
            ["", &written, &pod, &text],
        ]);
        let request = collect(&file[..], dialect.option(), &[]).unwrap().finish(&[], false).request;
        let (subnet, reservation, claim) = (&request.subnets[0], &request.reservations[0], &request.claims[0]);
        prop_assert_eq!(&subnet.settings.as_ref().unwrap().ipv4_cidr, &cidr);
        prop_assert_eq!([&reservation.range, &claim.addresses.concat()], [&address; 2]);
        prop_assert_eq!(&claim.name, &format!("default/{pod}"));
        prop_assert_eq!([&subnet.description, &reservation.comment, &claim.description], [&text; 3]);
    }
}

/// Promise: a long column name is not copied into every row.
#[test]
fn a_long_heading_takes_bounded_memory() {
    let rows = (0..1_000).map(|row| format!("fd00:{row}::/64,x\n"));
    let header = format!("cidr,tag:{}\n", "k".repeat(20_000));
    check((header + &String::from_iter(rows)).as_bytes(), None);
}

/// Promise: a sheet with as many columns as Excel allows is read in seconds.
#[test]
fn a_wide_sheet_takes_bounded_time() {
    let header = String::from_iter((1..16_384).map(|column| format!(",c{column:05}")));
    // The short rows keep the wide ones out of the search for the header, which is slow in a debug build.
    let wide = format!("10.0.3.7{}\n", ",x".repeat(16_383)).repeat(20);
    let file = format!("ip{header}\n{}{wide}", "10.0.3.7\n".repeat(50));
    let (done, result) = mpsc::channel();
    std::thread::spawn(move || done.send(read(file).notes));
    let notes = result.recv_timeout(Duration::from_secs(60)).unwrap();
    assert_eq!(notes[0].matches(" c16383").count(), 1);
}
