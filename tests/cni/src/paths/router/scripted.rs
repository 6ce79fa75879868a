//! A BGP peer whose bytes the test writes, for what no real router does on request. The formats are those of RFC 4271.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread;
use std::time::Duration;

use berth_testkit::namespace::Namespace;

use super::ROUTER_ASN;

const OPEN: u8 = 1;
const UPDATE: u8 = 2;
const NOTIFICATION: u8 = 3;
const KEEPALIVE: u8 = 4;
const HEADER_BYTES: usize = 19;
const ID: [u8; 4] = [192, 168, 50, 1];

/// A header without its marker.
pub const MALFORMED: [u8; HEADER_BYTES] = [7; HEADER_BYTES];

/// Sends the same bytes to every caller and keeps the connections open, until it is dropped.
pub struct Scripted {
    _alive: Sender<()>,
}

impl Scripted {
    pub fn start(host: &Namespace, bytes: Vec<u8>) -> Self {
        let (listener, (_alive, dropped)) = (listen(host), mpsc::channel());
        thread::spawn(move || {
            let mut open = Vec::new();
            while dropped.recv_timeout(Duration::from_millis(20)) == Err(RecvTimeoutError::Timeout)
            {
                if let Ok((mut stream, _)) = listener.accept() {
                    open.extend(stream.write_all(&bytes).map(|()| stream));
                }
            }
        });
        Self { _alive }
    }
}

/// On BGP's port; it does not block.
pub fn listen(host: &Namespace) -> TcpListener {
    let listener = host.inside(|| TcpListener::bind((Ipv4Addr::UNSPECIFIED, 179)));
    let listener = listener.expect("the port is free");
    listener.set_nonblocking(true).expect("a socket");
    listener
}

fn message(kind: u8, body: &[u8]) -> Vec<u8> {
    let length = (HEADER_BYTES + body.len()) as u16;
    [&[0xff; 16][..], &length.to_be_bytes(), &[kind], body].concat()
}

/// OPEN and KEEPALIVE, with a hold time of 90 s, both families and AS numbers of four bytes.
pub fn greeting() -> Vec<u8> {
    let asn = ROUTER_ASN.to_be_bytes();
    let capabilities = [&[1, 4, 0, 1, 0, 1][..], &[1, 4, 0, 2, 0, 1], &[65, 4], &asn].concat();
    let length = capabilities.len() as u8;
    let open = [
        &[4][..],
        &asn[2..],
        &[0, 90],
        &ID,
        &[length + 2, 2, length],
        &capabilities,
    ]
    .concat();
    [message(OPEN, &open), message(KEEPALIVE, &[])].concat()
}

/// Announces the /24s with these numbers, counted from 11.0.0.0.
pub fn update(numbers: std::ops::Range<u32>) -> Vec<u8> {
    let (origin, path, next_hop) = ([0x40, 1, 1, 0], [0x40, 2, 6, 2, 1], [0x40, 3, 4]);
    let attributes = [
        &origin[..],
        &path,
        &ROUTER_ASN.to_be_bytes(),
        &next_hop,
        &ID,
    ]
    .concat();
    let mut body = [&[0, 0, 0, attributes.len() as u8][..], &attributes].concat();
    body.extend(
        numbers.flat_map(|number| (u32::from_be_bytes([24, 11, 0, 0]) + number).to_be_bytes()),
    );
    message(UPDATE, &body)
}

/// Reads up to the first NOTIFICATION, and returns its error code.
pub fn notification(mut stream: &TcpStream) -> io::Result<u8> {
    loop {
        let mut header = [0; HEADER_BYTES];
        stream.read_exact(&mut header)?;
        let mut body =
            vec![0; usize::from(u16::from_be_bytes([header[16], header[17]])) - HEADER_BYTES];
        stream.read_exact(&mut body)?;
        if header[18] == NOTIFICATION {
            return Ok(body[0]);
        }
    }
}
