//! Records the addresses and overlay port that a node's agent has reported.

use super::{Context, Decided, Decision, edit_node};
use crate::command::SetNodeEndpoint;

pub(super) fn decide(context: &Context, command: &SetNodeEndpoint) -> Decided {
    let before = &context.node(command.node)?.row;
    command.endpoint.check()?;
    let change = edit_node(before, |node| {
        node.endpoint = Some(command.endpoint.clone())
    });
    Ok(Decision::done(change))
}

#[cfg(test)]
mod tests {
    use crate::Ledger;
    use crate::apply::testing::*;
    use crate::command::{Command, SetNodeEndpoint};
    use crate::outcome::Refusal;
    use crate::row::NodeEndpoint;
    use crate::version::V5;

    fn set(world: &World, addresses: &[&str]) -> Command {
        let addresses = addresses.iter().map(|one| one.parse().expect("an address"));
        Command::SetNodeEndpoint(SetNodeEndpoint {
            node: world.nodes[0],
            endpoint: NodeEndpoint {
                addresses: addresses.collect(),
                vxlan_port: 4789,
                networks: Vec::new(),
                macs: Vec::new(),
                tunnel_epoch: None,
            },
        })
    }

    /// Promise: an endpoint is written once, and is hashed. It outlives a new
    /// registration and a snapshot.
    #[test]
    fn an_endpoint_is_written_once_and_kept() {
        let mut world = World::new();
        let command = set(&world, &["192.0.2.1", "2001:db8::1"]);
        let (mut other, elsewhere) = (World::at(V5), set(&world, &["192.0.2.2"]));

        other.raise(newest());
        other.done(elsewhere);
        world.done(command.clone());
        assert_ne!(world.ledger.chain(), other.ledger.chain());
        let revision = world.ledger.revision();
        world.done(command);
        assert_eq!(world.ledger.revision(), revision);
        world.warm_target(3);
        let restored = Ledger::from_records(world.ledger.records()).expect("whole");
        let node = restored.node(world.nodes[0]).expect("there");
        assert_eq!(
            node.endpoint.as_ref().expect("kept").to_string(),
            "192.0.2.1 2001:db8::1 with VXLAN port 4789"
        );
    }

    /// Promise: a node's networks outlive a snapshot.
    #[test]
    fn networks_need_version_7() {
        let mut world = World::new();
        let endpoint = NodeEndpoint {
            addresses: vec![[192, 0, 2, 1].into()],
            vxlan_port: 0,
            networks: vec!["192.0.2.0/24".parse().expect("a CIDR")],
            macs: Vec::new(),
            tunnel_epoch: None,
        };
        let node = world.nodes[0];
        let command = Command::SetNodeEndpoint(SetNodeEndpoint {
            node,
            endpoint: endpoint.clone(),
        });
        world.done(command);
        let restored = Ledger::from_records(world.ledger.records()).expect("whole");
        assert_eq!(restored.node(node).expect("there").endpoint, Some(endpoint));
    }

    /// Promise: an endpoint to which nobody could send is refused.
    #[test]
    fn an_unusable_endpoint_is_refused() {
        let mut world = World::new();
        let two = ["192.0.2.1", "192.0.2.2"];
        for addresses in [&[][..], &["0.0.0.0"], &["ff02::1"], &two] {
            let refusal = world.refused(set(&world, addresses));
            assert!(matches!(refusal, Refusal::Invalid { .. }), "{refusal}");
        }
    }
}
