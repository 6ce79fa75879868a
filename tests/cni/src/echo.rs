//! Pods that answer with their names, and a host outside that asks an address all the time: what a user feels, packet by packet.

mod record;

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use berth_testkit::namespace::Namespace;
use berth_testkit::polling::wait_within;
use parking_lot::{Mutex, MutexGuard};

use crate::chain::Pod;
pub use record::{Answer, Record};

/// The echo service's (RFC 862).
const PORT: u16 = 7;
/// A question is its number; an answer is the number and a name.
const NUMBER_BYTES: usize = 8;
/// No sandbox of a test has a longer name.
const NAME_BYTES_MAX: usize = 120;
/// How soon an echo notices that it is to end.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// How long the answer to the last question is awaited. An echo answers in order, but its thread may stall.
const ON_THE_WAY: Duration = Duration::from_secs(15);

/// Answers in a pod, until its value goes.
#[derive(Debug)]
pub struct Echo {
    ends: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

/// Asks one address all the time, from a namespace of its own, until it is told to end.
#[derive(Debug)]
pub struct Asker {
    ends: Arc<AtomicBool>,
    record: Arc<Mutex<Record>>,
    thread: JoinHandle<()>,
}

// === impl Echo ===

impl Echo {
    /// Of this pod, under its sandbox's name. It speaks as soon as the pod has an interface.
    pub fn of(pod: &Pod) -> Self {
        let (namespace, name) = (pod.namespace.path(), pod.container_id.clone());
        let ends = Arc::<AtomicBool>::default();
        let ended = Arc::clone(&ends);
        let thread = thread::spawn(move || {
            Namespace::enter_path(Path::new(&namespace));
            let socket = socket(PORT);
            let timed = socket.set_read_timeout(Some(LOOK_EVERY));
            timed.expect("it is not zero");
            let mut question = [0; NUMBER_BYTES];
            while !ended.load(Ordering::Relaxed) {
                let Ok((NUMBER_BYTES, from)) = socket.recv_from(&mut question) else {
                    continue;
                };
                let answer = [&question, name.as_bytes()].concat();
                // A pod that is fenced may not send; then it is silent, and that is what is measured.
                drop(socket.send_to(&answer, from));
            }
        });
        Self {
            ends,
            thread: Some(thread),
        }
    }
}

impl Drop for Echo {
    fn drop(&mut self) {
        self.ends.store(true, Ordering::Relaxed);
        // Its namespace goes only when nobody is in it any more.
        if let Some(Err(_)) = self.thread.take().map(JoinHandle::join) {
            eprintln!("a pod's echo had ended with a panic");
        }
    }
}

// === impl Asker ===

impl Asker {
    /// From this namespace, so often.
    pub fn start(outside: &Namespace, address: IpAddr, every: Duration) -> Self {
        let namespace = outside.path();
        let (ends, record) = (Arc::<AtomicBool>::default(), Arc::default());
        let (ended, written) = (Arc::clone(&ends), Arc::clone(&record));
        let thread = thread::spawn(move || {
            Namespace::enter_path(Path::new(&namespace));
            ask(&socket(0), address, every, &ended, &written);
        });
        Self {
            ends,
            record,
            thread,
        }
    }

    /// Whether this sandbox has answered.
    pub fn has_heard(&self, voice: &str) -> bool {
        locked(&self.record).first_of(voice).is_some()
    }

    /// How many questions it has begun to send.
    pub fn questions(&self) -> u64 {
        locked(&self.record).questions
    }

    /// Asks no more. Several that are told so first end together.
    pub fn fall_silent(&self) {
        self.ends.store(true, Ordering::Relaxed);
    }

    /// Asks no more, waits for what is on its way, and hands over what was heard.
    pub fn end(self) -> Record {
        self.fall_silent();
        self.thread.join().expect("it does not panic");
        std::mem::take(&mut locked(&self.record))
    }
}

fn ask(
    socket: &UdpSocket,
    address: IpAddr,
    every: Duration,
    ended: &AtomicBool,
    record: &Mutex<Record>,
) {
    let mut next = Instant::now();
    while !ended.load(Ordering::Relaxed) {
        let number = locked(record).questions;
        locked(record).questions += 1;
        // Where nobody is on the link it cannot be sent: that is a question without an answer too.
        drop(socket.send_to(&number.to_be_bytes(), (address, PORT)));
        next += every;
        listen(socket, next, record);
    }
    // If the answer never comes, the record shows the loss.
    let _ = wait_within(ON_THE_WAY, || {
        listen(socket, Instant::now() + LOOK_EVERY, record);
        let record = locked(record);
        record
            .answers
            .iter()
            .any(|answer| answer.number + 1 == record.questions)
    });
}

/// Writes down what comes until then.
fn listen(socket: &UdpSocket, until: Instant, record: &Mutex<Record>) {
    let mut answer = [0; NUMBER_BYTES + NAME_BYTES_MAX];
    loop {
        let left = until.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return;
        }
        let timed = socket.set_read_timeout(Some(left));
        timed.expect("it is not zero");
        let length = match socket.recv_from(&mut answer) {
            Ok((length, _)) => length,
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                return;
            }
            Err(_) => continue,
        };
        let Some((number, name)) = answer[..length].split_first_chunk() else {
            continue;
        };
        locked(record).answers.push(Answer {
            number: u64::from_be_bytes(*number),
            voice: String::from_utf8_lossy(name).into_owned(),
            at_ms: wall_ms(),
        });
    }
}

/// Wall clock, ms since 1970, as the servers' history has it.
pub fn wall_ms() -> f64 {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH);
    since_1970.expect("after 1970").as_secs_f64() * 1_000.0
}

fn socket(port: u16) -> UdpSocket {
    UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port)).expect("nobody else is in this namespace")
}

fn locked(record: &Mutex<Record>) -> MutexGuard<'_, Record> {
    record.lock()
}
