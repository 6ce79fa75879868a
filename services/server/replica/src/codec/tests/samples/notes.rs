//! Tags, reservations, namespaces and quotas.

use super::*;

fn tags() -> impl Strategy<Value = Vec<Tag>> {
    let tag = ("[a-z]{1,9}", "[ -~ö]{1,40}").prop_map(|(key, value)| Tag {
        key: TagKey::new(&key).expect("a key"),
        value: TagValue::new(&value).expect("a value"),
    });
    prop::collection::vec(tag, 0..3)
}

fn reservation() -> impl Strategy<Value = Reservation> {
    let words = || "[a-zé ]{0,30}".prop_map(|text| Reason::new(&text).expect("words"));
    (range(), words(), words(), any::<Option<u64>>()).prop_map(
        |(range, owner, comment, until_wall_ms)| Reservation {
            range,
            owner,
            comment,
            until_wall_ms,
        },
    )
}

pub(super) fn description(seed: u64) -> Option<Description> {
    (seed % 2 == 1).then(|| Description::new(&format!("für {seed}")).expect("words"))
}

fn namespace() -> impl Strategy<Value = Namespace> {
    "[a-z]{1,20}".prop_map(|text| Namespace::new(&text).expect("a name"))
}

fn namespaces() -> impl Strategy<Value = Vec<Namespace>> {
    prop::collection::vec(namespace(), 0..3)
}

fn quota() -> impl Strategy<Value = Quota> {
    let limit = || option::of(0..3_u32);
    (namespace(), limit(), limit()).prop_map(|(namespace, addresses, static_addresses)| Quota {
        cluster: ClusterName::new("default").expect("a name"),
        namespace,
        addresses,
        static_addresses,
    })
}

pub(super) fn change() -> BoxedStrategy<Change> {
    let change = quota().prop_map(|row| Change::Quota {
        cluster: row.cluster.clone(),
        namespace: row.namespace.clone(),
        before: None,
        after: Some(Arc::new(row)),
    });
    change.boxed()
}

fn network() -> impl Strategy<Value = NetworkRanges> {
    prop::collection::vec(range(), 0..3).prop_map(|ranges| NetworkRanges {
        cluster: ClusterName::new("default").expect("a name"),
        network: NetworkName::new("lan").expect("a name"),
        ranges,
    })
}

pub(super) fn notes() -> BoxedStrategy<Notes> {
    (
        tags(),
        prop::collection::vec(reservation(), 0..3),
        namespaces(),
        prop::collection::vec(network(), 0..3),
    )
        .prop_map(|(tags, reservations, namespaces, networks)| Notes {
            auto_assign: [None, Some(false), Some(true)][networks.len()],
            added_family: berth_domain::address::Family::ALL.get(tags.len()).copied(),
            networks,
            description: description(tags.len() as u64),
            tags,
            reservations,
            namespaces,
        })
        .boxed()
}

pub(super) fn command() -> BoxedStrategy<Command> {
    let keys = tags().prop_map(|tags| tags.into_iter().map(|tag| tag.key).collect());
    let note = prop_oneof![
        reservation().prop_map(Note::Reserve),
        prop::collection::vec(reservation(), 0..3).prop_map(Note::ReserveAll),
        any::<u64>().prop_map(|seed| Note::Describe(description(seed))),
        network().prop_map(Note::Ranges),
        range().prop_map(Note::Unreserve),
        any::<u64>().prop_map(Note::Lapse),
        namespaces().prop_map(Note::Namespaces),
        any::<bool>().prop_map(Note::AutoAssign),
        (tags(), keys).prop_map(|(set, remove)| Note::Tags { set, remove }),
    ];
    let note = (vswitch_name(), note)
        .prop_map(|(name, note)| NoteVSwitch { name, note })
        .boxed();
    let describe = (claim_name(), any::<u64>())
        .prop_map(|(name, seed)| DescribeClaim {
            name,
            description: description(seed),
        })
        .boxed();
    let step = prop_oneof![
        note.clone().prop_map(ImportStep::Note),
        describe.clone().prop_map(ImportStep::DescribeClaim),
    ];
    let adopt = (key(), pod(), addresses()).prop_map(|(key, pod, addresses)| {
        Command::Adopt(Adopt {
            boot: None,
            key: key.into(),
            node: NodeName::new("worker-1").expect("a name"),
            pod,
            addresses,
        })
    });
    prop_oneof![
        note.prop_map(Command::NoteVSwitch),
        quota().prop_map(Command::SetQuota),
        adopt,
        describe.prop_map(Command::DescribeClaim),
        prop::collection::vec(step, 0..3).prop_map(|steps| Command::Import(Import { steps })),
    ]
    .boxed()
}
