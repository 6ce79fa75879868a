//! Any message that the wire allows, to every call that clients have.
//!
//! Messages are made from the descriptors, so that a new call or field is among them at once: mostly names that exist and numbers at
//! the edges of their types. `BERTH_MESSAGES` says how many and `BERTH_SEED` which; a failure names its seed and what was sent last.

mod made;

use crate::harness::*;
use berth_proto::{DESCRIPTORS, v1};
use berth_testkit::repetitions;
use futures::StreamExt;
use made::{Generator, MAKERS};
use prost_reflect::{DescriptorPool, DynamicMessage, MethodDescriptor};
use std::collections::BTreeSet;
use std::fmt::Debug;
use std::str::FromStr;
use std::time::Duration;
use tonic::Code;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic_prost::ProstCodec;

/// After so many the ledger's rules are looked at.
const BATCH: usize = 500;
/// So many callers send messages at the same time.
const CALLERS: usize = 16;
/// An ADD may wait for an address for minutes, and a stream for news; the next message does not.
const GLANCE: Duration = Duration::from_millis(200);
const NOT_NOW: [Code; 3] = [
    Code::DeadlineExceeded,
    Code::ResourceExhausted,
    Code::Unavailable,
];

/// On the wire a single message is a stream of one. The method, if it was carried out.
async fn send(
    channel: Channel,
    method: MethodDescriptor,
    messages: Vec<DynamicMessage>,
) -> Option<String> {
    let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
    let path = PathAndQuery::from_str(&path).expect("a path");
    // The test counts which makers were carried out, and that must not depend on the machine's speed.
    let is_awaited = MAKERS.contains(&method.name()) && method.name() != "Allocate";
    let mut client = tonic::client::Grpc::new(channel);
    let codec = ProstCodec::<DynamicMessage, ()>::default();
    let answered = async {
        client.ready().await.ok()?;
        let request = tonic::Request::new(tokio_stream::iter(messages));
        let answers = client.streaming(request, path, codec).await.ok()?;
        // Some streams have no end.
        let answers: Vec<_> = answers.into_inner().take(3).collect().await;
        let is_refused = answers.is_empty() || answers.iter().any(Result::is_err);
        (!is_refused).then(|| method.full_name().to_owned())
    };
    // A refusal is as good as an answer; whether the server lives is asked afterwards.
    let patience = if is_awaited { PATIENCE } else { GLANCE };
    tokio::time::timeout(patience, answered).await.ok()?
}

fn setting<T: FromStr<Err: Debug>>(name: &str, else_: T) -> T {
    std::env::var(name).map_or(else_, |text| text.parse().expect(name))
}

/// It answers, and every rule of its ledger holds.
async fn is_sound(berthd: &mut Berthd, context: &str) {
    let digest = eventually(context, async || {
        let request = v1::LedgerDigestRequest::default();
        match berthd.admin().await.ledger_digest(request).await {
            Ok(digest) => Ok(digest.into_inner()),
            // Calls that nobody waited for may still fill its queues.
            Err(status) if NOT_NOW.contains(&status.code()) => Err(status),
            Err(status) => panic!("{context}: {status}\n{}", berthd.ended().1),
        }
    })
    .await;
    assert_eq!(digest.violations, Vec::<String>::new(), "{context}");
}

/// Promise: no message ends the server or breaks a rule of its ledger, and what they leave behind is read at the next start.
#[tokio::test]
async fn fuzz_messages() {
    let messages: usize = setting("BERTH_MESSAGES", repetitions(1_000, 3_000));
    let seed = setting("BERTH_SEED", 1);
    let directory = directory();
    let mut berthd = Berthd::dev(directory.path(), &[]);
    world(&mut berthd.admin().await, "10.0.3.0/28").await;
    let both = v1::CreateVSwitchRequest {
        ipv6_cidr: "fd00:4::/64".into(),
        cooling_ms: 1,
        ..vswitch("both", "10.0.4.0/24")
    };
    let created = berthd.admin().await.create_v_switch(both).await;
    created.expect("a vSwitch");

    let pool = DescriptorPool::decode(DESCRIPTORS).expect("descriptors");
    let of_clients = pool
        .services()
        .filter(|service| service.package_name() == "berth.v1");
    let methods: Vec<_> = of_clients
        .flat_map(|of| of.methods().collect::<Vec<_>>())
        .collect();
    let is_maker = |method: &&MethodDescriptor| MAKERS.contains(&method.name());
    let makers: Vec<_> = methods.iter().filter(is_maker).cloned().collect();
    let mut random = Generator::new(seed);
    let mut carried_out = BTreeSet::new();
    for batch in 0..messages.div_ceil(BATCH) {
        let channel = berthd.channel().await;
        let mut sent = Vec::new();
        let calls = (0..BATCH).map(|_| {
            let method = if random.one_in(2) {
                random.of(&makers).clone()
            } else {
                random.of(&methods).clone()
            };
            let count = if method.is_client_streaming() { 5 } else { 1 };
            let messages = (0..count).map(|_| random.request(&method));
            let messages: Vec<_> = messages.collect();
            sent.push(format!("{} {messages:?}", method.full_name()));
            send(channel.clone(), method, messages)
        });
        let calls = futures::stream::iter(calls).buffer_unordered(CALLERS);
        carried_out.extend(calls.collect::<Vec<_>>().await.into_iter().flatten());
        let last = sent[sent.len() - CALLERS..].join("\n");
        is_sound(
            &mut berthd,
            &format!("seed {seed}, batch {batch}; the last ones:\n{last}"),
        )
        .await;
    }
    // Messages that are all refused at the door prove nothing.
    let makers = makers.iter().map(|maker| maker.full_name());
    let unseen: Vec<_> = makers
        .filter(|maker| !carried_out.contains(*maker))
        .collect();
    assert!(
        unseen.len() <= MAKERS.len() / 2,
        "never carried out: {unseen:?}"
    );
    berthd.kill();
    let mut berthd = Berthd::dev(directory.path(), &[]);
    is_sound(&mut berthd, &format!("seed {seed}, started again")).await;
}
