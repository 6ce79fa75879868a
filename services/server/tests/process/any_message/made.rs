//! Messages made from their descriptors: names that mostly exist, and numbers at the edges of their types.

use crate::harness::*;
use berth_proto::v1;
use prost::Message;
use prost_reflect::{
    DynamicMessage, FieldDescriptor, Kind, MapKey, MessageDescriptor, MethodDescriptor,
    ReflectMessage, Value,
};
use std::collections::HashMap;

/// (the end of a field's name, what stands in it nearly always)
const WORDS: &[(&str, &[&str])] = &[
    ("cluster", &["main", "", "default"]),
    ("namespace", &["web", "shop"]),
    ("network", &["pods", "storage"]),
    ("interface", &["eth0", "net1"]),
    (
        "container_id",
        &["c0", "c1", "c2", "c3", "c4", "c5", "c6", "c7"],
    ),
    ("boot_id", &["boot-1", "boot-2"]),
    ("node", &["worker-1", "worker-2"]),
    ("zone", &["a", "b"]),
    ("vswitch", &["pods", "both", "v1", "v2", ""]),
    ("vswitches", &["pods", "both"]),
    ("pool", &["", "general"]),
    (
        "ipv4_cidr",
        &[
            "10.0.3.0/28",
            "10.0.4.0/24",
            "10.0.4.0/25",
            "0.0.0.0/0",
            "10.0.9.9/32",
            "",
        ],
    ),
    (
        "ipv6_cidr",
        &[
            "",
            "fd00:4::/64",
            "fd00:4::/48",
            "::/0",
            "fd00:5::1/128",
            "ffff::/64",
        ],
    ),
    ("gateway", &["", "10.0.3.1", "10.0.4.1", "fd00:4::1"]),
    ("network_kind", &["", "routed", "vpc"]),
    ("fencing", &["", "manual", "lease", "cloud"]),
    (
        "policy",
        &[
            "never",
            "delete",
            "ttl=1s",
            "ttl=300000000000d",
            "scale-down",
        ],
    ),
    (
        "claim",
        &["main/web/p0", "main/web/key=vip", "main/web/t#0"],
    ),
    ("workload", &["StatefulSet/p", "Deployment/q"]),
    ("kubernetes_version", &["", "1.33", "99999999999.1"]),
    ("page_token", &["", "1", "18446744073709551615", "10.0.3.4"]),
    ("host", &["02:00:00:00:00:07"]),
    ("request_id", &["", "", "", "r1", "r2"]),
    (
        "identity",
        &["machine-of-worker-1", "machine-of-worker-2", ""],
    ),
    ("principal", &["local"]),
    ("uid", &["uid-1", "uid-2", ""]),
    (
        "name",
        &[
            "pods",
            "both",
            "worker-1",
            "worker-2",
            "p0",
            "p1",
            "main/web/p0",
            "main/web/t",
            "general",
        ],
    ),
    (
        "addresses",
        &[
            "10.0.3.5",
            "10.0.4.7",
            "::ffff:10.0.4.8",
            "fd00:4::7",
            "[FD00:4::9]",
            "10.0.4.20-10.0.4.30",
        ],
    ),
    (
        "address",
        &["10.0.3.5", "10.0.4.7/24", "::ffff:10.0.3.3", "fd00:4::7"],
    ),
    (
        "exclusions",
        &["10.0.4.9-20", "fd00:4::/120", "::ffff:10.0.4.3", "10.0.3.9"],
    ),
    ("returned", &["10.0.3.5", "10.0.4.7"]),
];

/// Half of what stands in a number is one of the first.
const NUMBERS: [u64; 16] = [
    0,
    1,
    2,
    3,
    7,
    100,
    1_000,
    30_000,
    86_400_000,
    4_102_444_800_000,
    i32::MAX as u64,
    u32::MAX as u64,
    i64::MAX as u64,
    1 << 63,
    u64::MAX - 1,
    u64::MAX,
];

/// Calls without which nothing else has anything to work on: half of all are among these.
pub const MAKERS: [&str; 8] = [
    "CreateVSwitch",
    "RegisterNode",
    "CreateClaim",
    "DeleteClaim",
    "Allocate",
    "Release",
    "Open",
    "SetVSwitch",
];

/// A good request of one of [`MAKERS`], encoded.
fn usual(method: &str, number: u64, invoked_at_ms: u64) -> Option<Vec<u8>> {
    let (container, node_name) = (format!("c{number}"), format!("worker-{}", number % 2 + 1));
    let address = format!("10.0.3.{}", number + 2);
    let (namespace, pod) = ("web".to_owned(), container.clone());
    let change = vswitch("", "").change;
    Some(match method {
        "CreateVSwitch" => {
            let place = invoked_at_ms % 64 + 10;
            v1::CreateVSwitchRequest {
                ipv6_cidr: format!("fd00:{place}::/64"),
                cooling_ms: 1,
                ..vswitch(&format!("v{number}-{place}"), &format!("10.{place}.0.0/24"))
            }
            .encode_to_vec()
        }
        "SetVSwitch" => v1::SetVSwitchRequest {
            name: "pods".into(),
            ipv4_cidr: "10.0.3.0/28".into(),
            cooling_ms: 1,
            change,
            ..Default::default()
        }
        .encode_to_vec(),
        "RegisterNode" => node(&node_name).encode_to_vec(),
        "CreateClaim" => v1::CreateClaimRequest {
            cluster: "main".into(),
            namespace,
            pod,
            vswitch: "pods".into(),
            addresses: vec![address],
            policy: "never".into(),
            ..Default::default()
        }
        .encode_to_vec(),
        "DeleteClaim" => v1::DeleteClaimRequest {
            name: format!("main/web/{pod}"),
            change,
            ..Default::default()
        }
        .encode_to_vec(),
        "Allocate" => v1::AllocateRequest {
            node: node_name,
            vswitch: "pods".into(),
            invoked_at_ms,
            ..add(&container)
        }
        .encode_to_vec(),
        "Release" => v1::ReleaseRequest {
            node: node_name,
            invoked_at_ms,
            ..del(&container)
        }
        .encode_to_vec(),
        "Open" => v1::OpenSessionRequest {
            identity: format!("machine-of-{node_name}"),
            node: node_name,
            boot_id: "boot-1".into(),
            can_fence: true,
            ..Default::default()
        }
        .encode_to_vec(),
        _ => return None,
    })
}

/// Splitmix64: the same seed makes the same messages everywhere.
pub struct Generator {
    numbers: berth_testkit::random::Random,
    /// Requests; the clock of the runtimes that they are of.
    made: u64,
}

impl Generator {
    pub fn new(seed: u64) -> Self {
        Self {
            numbers: berth_testkit::random::Random::new(seed),
            made: 0,
        }
    }

    pub fn one_in(&mut self, times: u64) -> bool {
        self.numbers.any().is_multiple_of(times)
    }

    pub fn of<'a, T>(&mut self, list: &'a [T]) -> &'a T {
        self.numbers.pick(list)
    }

    fn number(&mut self) -> u64 {
        if self.one_in(2) {
            *self.of(&NUMBERS[..8])
        } else {
            *self.of(&NUMBERS)
        }
    }

    fn text(&mut self, field: &str) -> String {
        let known = WORDS.iter().find(|(end, _)| field.ends_with(end));
        match (self.numbers.any() % 20, known) {
            (0, _) => {
                ["", "x/y", "é\u{0}", &"x".repeat(300)][(self.numbers.any() % 4) as usize].into()
            }
            (1, _) | (_, None) => {
                let (_, words) = self.of(WORDS);
                self.of(words).to_string()
            }
            (_, Some((_, words))) => self.of(words).to_string(),
        }
    }

    fn message(&mut self, of: MessageDescriptor, depth: usize) -> DynamicMessage {
        let mut message = DynamicMessage::new(of.clone());
        for field in of.fields() {
            // What makes a message valid is mostly there; of a group of which one may be set, the last one set is.
            let is_one_of_several = field.containing_oneof().is_some();
            if self.one_in(if is_one_of_several { 2 } else { 6 }) {
                continue;
            }
            let value = self.field(&field, depth);
            message.set_field(&field, value);
        }
        message
    }

    /// Some fields of a good request become anything.
    fn spoil(&mut self, message: &mut DynamicMessage, depth: usize) {
        for field in message.descriptor().fields() {
            if self.one_in(12) {
                let value = self.field(&field, depth);
                message.set_field(&field, value);
            } else if message.has_field(&field)
                && let Value::Message(inner) = message.get_field_mut(&field)
            {
                self.spoil(inner, depth + 1);
            }
        }
    }

    /// What `method` is called with.
    pub fn request(&mut self, method: &MethodDescriptor) -> DynamicMessage {
        self.made += 1;
        let usual = usual(method.name(), self.numbers.any() % 8, self.made);
        let usual = usual.filter(|_| !self.one_in(4));
        let Some(usual) = usual else {
            return self.message(method.input(), 0);
        };
        let usual = DynamicMessage::decode(method.input(), &usual[..]);
        let mut message = usual.expect("of its own type");
        self.spoil(&mut message, 0);
        message
    }

    fn field(&mut self, field: &FieldDescriptor, depth: usize) -> Value {
        let count = if self.one_in(50) {
            300
        } else {
            self.numbers.any() % 3
        };
        let count = if depth > 4 { 0 } else { count };
        if let (true, Kind::Message(entry)) = (field.is_map(), field.kind()) {
            let values = (0..count).map(|_| {
                let key = self.text(field.name());
                (
                    MapKey::String(key),
                    self.value(&entry.map_entry_value_field(), depth),
                )
            });
            return Value::Map(values.collect::<HashMap<_, _>>());
        }
        if field.is_list() {
            Value::List((0..count).map(|_| self.value(field, depth)).collect())
        } else {
            self.value(field, depth)
        }
    }

    fn value(&mut self, field: &FieldDescriptor, depth: usize) -> Value {
        match field.kind() {
            Kind::Double => Value::F64(self.number() as f64),
            Kind::Float => Value::F32(self.number() as f32),
            Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => Value::I32(self.number() as i32),
            Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => Value::I64(self.number() as i64),
            Kind::Uint32 | Kind::Fixed32 => Value::U32(self.number() as u32),
            Kind::Uint64 | Kind::Fixed64 => Value::U64(self.number()),
            Kind::Bool => Value::Bool(self.one_in(2)),
            Kind::String => Value::String(self.text(field.name())),
            Kind::Bytes => Value::Bytes(vec![7; self.of(&[0, 4, 16, 32]).to_owned()].into()),
            Kind::Enum(of) => {
                let numbers: Vec<i32> = of.values().map(|value| value.number()).collect();
                Value::EnumNumber(*self.of(&numbers))
            }
            Kind::Message(of) => Value::Message(self.message(of, depth + 1)),
        }
    }
}
