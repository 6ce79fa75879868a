//! Sessions and their commands, and what a vSwitch has of them.

use super::{address, addresses, boot, key};
use berth_domain::command::*;
use berth_domain::id::*;
use berth_domain::row::{FencedBind, Fences, Lease, NodeEndpoint, Session, TunnelledNetwork};
use proptest::option;
use proptest::prelude::*;

pub fn lease() -> impl Strategy<Value = Lease> {
    any::<(bool, u64)>().prop_map(|(is_on, since)| Lease {
        is_on,
        since: Revision(since),
    })
}

pub fn session_row() -> impl Strategy<Value = Session> {
    let expired = option::of((1..=u64::MAX).prop_map(Revision));
    let boots = (boot(), prop::collection::vec(boot(), 0..3));
    (any::<(u64, u64, u64, bool)>(), boots, expired).prop_map(
        |((node, epoch, fenced, fences), (boot, ended_boots), expired)| Session {
            node: NodeId(node),
            boot,
            epoch: SessionEpoch(epoch),
            fences_since: fences.then_some(Revision(node | 1)),
            fenced: Revision(fenced),
            expired,
            long_lease: expired.filter(|_| fences),
            refused_boots: ended_boots.iter().skip(1).cloned().collect(),
            ended_boots,
        },
    )
}

/// Any command about what is lent; `bind` is one of the other samples.
pub fn lending_command(
    bind: impl Strategy<Value = Bind>,
    addresses: impl Strategy<Value = Vec<std::net::IpAddr>>,
) -> impl Strategy<Value = Command> {
    let given = option::of(any::<u64>());
    let lend = (any::<(u64, u64)>(), addresses, given.clone()).prop_map(
        |((node, session), addresses, returned)| {
            Command::Lend(Lend {
                node: NodeId(node),
                session: SessionEpoch(session),
                addresses,
                returned: returned.filter(|seen| *seen > 0).map(Revision),
            })
        },
    );
    let bind = (bind, given).prop_map(|(bind, given_wall_ms)| {
        Command::BindLent(BindLent {
            bind,
            given_wall_ms,
        })
    });
    prop_oneof![lend, bind]
}

pub fn node_endpoint() -> impl Strategy<Value = NodeEndpoint> {
    (addresses(), any::<u16>()).prop_map(|(addresses, vxlan_port)| NodeEndpoint {
        addresses,
        vxlan_port,
        networks: super::outside::settings(vxlan_port.into()).exempt,
        macs: Vec::from_iter(
            MacAddress::new("02:00:00:00:00:07")
                .ok()
                .filter(|_| vxlan_port % 2 == 0),
        ),
        tunnel_epoch: (vxlan_port % 3 == 0).then_some(Revision(vxlan_port.into())),
    })
}

/// A node's fences: none, or one of each part.
pub fn fences(is_set: bool) -> Fences {
    if !is_set {
        return Fences::default();
    }
    let key = crate::samples::key("c1");
    Fences {
        tunnelled: vec![TunnelledNetwork {
            network: key.network.clone(),
            subnet: "10.0.0.0/24".parse().expect("a CIDR"),
        }],
        binds: vec![FencedBind {
            key: key.into(),
            generation: Generation(7),
            addresses: vec![[10, 0, 0, 7].into()],
            by_overlay: true,
        }],
    }
}

/// Returns a node's list of boots: one boot with two addresses if `is_set`, and otherwise none.
pub fn boots(is_set: bool) -> Vec<berth_domain::row::BootAddresses> {
    Vec::from_iter(is_set.then(|| berth_domain::row::BootAddresses {
        boot: berth_domain::id::BootId::new("boot-1").expect("a name"),
        addresses: vec![[192, 0, 2, 1].into(), [7_u8; 16].into()],
    }))
}

/// Any command of a session.
pub fn session_command() -> impl Strategy<Value = Command> {
    let reported = (session_row(), option::of(node_endpoint()));
    let uid = (session_row(), super::node_uid()).prop_map(|(row, uid)| {
        Command::SetNodeUid(SetNodeUid {
            node: row.node,
            uid,
        })
    });
    let groups = (session_row(), super::jobs::groups()).prop_map(|(row, security_groups)| {
        Command::SetNodeGroups(SetNodeGroups {
            node: row.node,
            security_groups,
        })
    });
    let identity = (session_row(), "[0-9a-f]{32}").prop_map(|(row, id)| {
        Command::SetNodeIdentity(SetNodeIdentity {
            node: row.node,
            identity: NodeIdentity::new(&id).expect("an identity"),
        })
    });
    let fence = (session_row(), 0..3, any::<bool>()).prop_map(|(row, kind, flag)| {
        let generation = Generation(row.epoch.0);
        let change = match kind {
            0 => FenceChange::Add {
                key: crate::samples::key("c1"),
                generation,
                by_overlay: flag,
            },
            1 => FenceChange::Remove(generation),
            _ => FenceChange::Tunnelled(fences(flag).tunnelled),
        };
        Command::SetFence(SetFence {
            node: row.node,
            change,
        })
    });
    let refusal = session_row()
        .prop_map(|Session { node, boot, .. }| Command::RefuseBoot(RefuseBoot { node, boot }));
    let step = any::<u64>().prop_map(|number| Command::NoteClockStep(super::clock_step(number)));
    let forget = any::<[u8; 4]>().prop_map(|octets| {
        Command::Forget(berth_domain::command::Forget {
            vswitch: berth_domain::id::VSwitchId(octets[0].into()),
            addresses: vec![octets.into()],
        })
    });
    let call = (session_row(), any::<[u8; 4]>()).prop_map(|(row, octets)| {
        Command::NoteBoot(berth_domain::command::NoteBoot {
            node: row.node,
            boot: row.boot,
            address: octets.into(),
        })
    });
    let of_node = prop_oneof![uid, groups, identity, fence, refusal, step, forget, call];
    let others = reported.prop_map(|(row, endpoint)| match (row.expired, endpoint) {
        (None, _) => Command::OpenSession(OpenSession {
            node: row.node,
            boot: row.boot,
            after: (row.epoch.0 > 0).then_some(row.epoch),
            fences: row.fences_since.is_some(),
            fenced: row.fenced,
            long_lease: row.fenced.0 % 2 == 0,
        }),
        (_, Some(endpoint)) => Command::SetNodeEndpoint(SetNodeEndpoint {
            node: row.node,
            endpoint,
        }),
        _ => Command::ExpireSession(ExpireSession {
            node: row.node,
            epoch: row.epoch,
        }),
    });
    prop_oneof![3 => others, 1 => of_node]
}

/// The end of an attachment, by every word that there is for it.
pub fn release() -> impl Strategy<Value = Command> {
    let proof = prop_oneof![
        Just(Proof::Del),
        Just(Proof::Collect),
        Just(Proof::Admin),
        Just(Proof::NodeDead),
        any::<u64>().prop_map(|epoch| Proof::LinkGone {
            session: SessionEpoch(epoch)
        }),
        any::<u64>().prop_map(|epoch| Proof::Absent {
            session: SessionEpoch(epoch)
        }),
        (any::<u64>(), address(), any::<[u8; 6]>()).prop_map(|(epoch, address, by)| {
            Proof::Answered {
                session: SessionEpoch(epoch),
                address,
                by: EthernetAddress(by),
            }
        }),
    ];
    let generation = option::of((1..=u64::MAX).prop_map(Generation));
    (key(), boot(), any::<(u64, u64, bool)>(), generation, proof).prop_map(
        |(key, boot, (node, invoked_at_ms, pod_gone), generation, proof)| {
            Command::Release(Release {
                key,
                node: NodeId(node),
                boot,
                invoked_at_ms,
                generation,
                proof,
                pod_gone,
            })
        },
    )
}
