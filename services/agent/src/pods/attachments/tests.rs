use berth_proto::v1::{AttachmentKey, CollectRequest, NodeAllocation, ValidAttachment};

use super::{Allocation, Attachments, Key};

fn key(container: &str) -> Key {
    Key {
        cluster: "default".into(),
        network: "pods".into(),
        container_id: container.into(),
        interface: "eth0".into(),
    }
}

fn listed(container: &str, address: &str) -> NodeAllocation {
    NodeAllocation {
        attachment: Some(AttachmentKey::from(&key(container))),
        addresses: vec![address.into()],
        fencing: "lease".into(),
        claim: "shop/db-0".into(),
        ..NodeAllocation::default()
    }
}

fn known(attachments: &Attachments) -> Vec<String> {
    let text = |(key, allocation): (&Key, &Allocation)| {
        format!("{} {:?}", key.container_id, allocation.addresses)
    };
    attachments.iter().map(text).collect()
}

/// Promise: the servers' list replaces what was known, but not what happened while it was under way, nor a DEL that they have not
/// heard of. What came again after that DEL is there.
#[test]
fn a_list_is_as_old_as_its_asking() {
    let mut attachments = Attachments::default();
    attachments.insert(key("old"), Allocation::default());
    attachments.expect_list();
    attachments.insert(key("new"), Allocation::default());
    attachments.remove(&key("ended"));
    let list = [
        listed("ended", "198.51.100.7"),
        listed("runs", "198.51.100.8/24"),
        listed("queued", "198.51.100.9"),
        NodeAllocation {
            invoked_at_ms: 101,
            ..listed("queued-and-back", "198.51.100.10")
        },
    ];
    assert!(!attachments.is_synced());
    attachments.apply_list(&list, |key, invoked_at_ms| {
        key.container_id.starts_with("queued") && invoked_at_ms <= 100
    });
    assert_eq!(
        known(&attachments),
        [
            "new []",
            "queued-and-back [198.51.100.10]",
            "runs [198.51.100.8]"
        ]
    );
    assert!(attachments.is_synced());
    assert!(
        attachments
            .get(&key("runs"))
            .is_some_and(Allocation::is_fenced)
    );
}

/// Promise: a GC ends what it does not list, in its own network alone, and not what was bound while it was under way.
#[test]
fn a_gc_ends_what_it_does_not_list() {
    let mut attachments = Attachments::default();
    let elsewhere = Key {
        network: "storage".into(),
        ..key("a")
    };
    for key in [key("a"), key("b"), key("c"), elsewhere] {
        attachments.insert(key, Allocation::default());
    }
    let later = Allocation {
        invoked_at_ms: 101,
        ..Allocation::default()
    };
    attachments.insert(key("later"), later);
    let stale = attachments.stale(&CollectRequest {
        cluster: "default".into(),
        network: "pods".into(),
        valid: vec![ValidAttachment {
            container_id: "b".into(),
            interface: "eth0".into(),
        }],
        invoked_at_ms: 100,
        ..CollectRequest::default()
    });
    attachments.insert(key("c"), bound(7, "198.51.100.7"));
    attachments.insert(key("new"), Allocation::default());
    attachments.end(&stale);
    let left = ["b []", "c [198.51.100.7]", "later []", "new []", "a []"];
    assert_eq!(known(&attachments), left);
}

fn bound(generation: u64, address: &str) -> Allocation {
    Allocation {
        generation,
        addresses: vec![address.parse().expect("an address")],
        ..Allocation::default()
    }
}

/// Promise: of two binds of one address the later one counts, whichever answer comes first.
#[test]
fn a_later_bind_ends_the_earlier() {
    let mut attachments = Attachments::default();
    attachments.insert(key("first"), bound(5, "198.51.100.7"));
    attachments.insert(key("other"), bound(6, "198.51.100.8"));
    let address = ["198.51.100.7".parse().expect("an address")];
    assert_eq!(attachments.superseded_by(&address, 5), []);
    assert_eq!(attachments.superseded_by(&address, 9), [(key("first"), 5)]);
    assert!(attachments.is_superseded(&address, 4) && !attachments.is_superseded(&address, 5));
}
