use super::*;
use crate::tests::btf::Btf;
use crate::tests::{assert_golden, entry, parse};

/// Promise: entries have the bytes and checksums that released agents left in the pinned maps, and are read back as written.
#[test]
fn entries_keep_their_bytes() {
    let mut text = String::new();
    for (address, is_udp, backend) in [
        ("172.16.0.1", false, "10.88.0.7:8080"),
        ("0.0.0.0", true, "10.88.0.8:53"),
        ("::", true, "[fd00:88::7]:53"),
    ] {
        let dialed = Frontend {
            address: parse(address),
            port: 30_080,
            transport: if is_udp {
                Transport::Udp
            } else {
                Transport::Tcp
            },
        };
        let written = Header {
            service: "shop/web".into(),
            backends: 3,
            affinity_seconds: 600,
        };
        let (key, backend) = (Endpoint::of_frontend(dialed), parse(backend));
        let (value, member) = (FrontendValue::new(key, &written), Member::new(key, backend));
        let slot_key = SlotKey {
            frontend: key,
            number: 2,
        };
        text += &entry("frontend", &value);
        text += &entry("slot", &slot_key);
        text += &entry("backend", &BackendValue::new(slot_key, backend));
        text += &entry("member", &member);
        assert_eq!(value.header(), written);
        assert_eq!(
            (key.to_frontend(), member.backend.to_backend()),
            (dialed, backend)
        );
    }
    assert_golden("maps-services", &text);
}

/// Promise: every field of every key and value has the name, offset and size that it has in the committed object.
#[test]
fn the_types_match_the_object() {
    let mut object = Btf::parse(include_bytes!("../../../../bpf/services.o"));
    object.assert_matches(NAMESPACES);
    object.assert_matches(NO_FALLBACK);
    object.assert_matches(NODE_ADDRESSES);
    object.assert_matches(FRONTENDS);
    object.assert_matches(BACKEND_PAGES);
    object.assert_matches(MEMBERS);
    object.assert_matches(UDP_CONNECTIONS);
    object.assert_matches(TCP_CONNECTIONS);
    object.assert_matches(PLAIN_PODS);
    object.assert_matches(CLUSTER_IPS);
    object.assert_matches(DIVERTED);
    object.assert_matches(PROBE);
    object.assert_matches(EXPIRY);
    // Only the programs use these.
    assert_eq!(
        object.unchecked(),
        ["affinities", "connections", "udp_flows", "udp_replies"]
    );
}
