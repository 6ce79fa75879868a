//! Implements `berthctl vswitch create`, which adds a subnet for pods.

use std::time::Duration;

use berth_proto::v1;
use clap::Args;

use super::cooling;
use super::namespaces::Namespaces;
use super::outside::Outside;
use berthctl_common::error::Error;
use berthctl_common::options::change::Change;
use berthctl_common::output::Document;
use berthctl_common::session::Session;
use berthctl_common::time;

const EXAMPLES: &str = "\
Examples:
  berthctl vswitch create zone-a --zone a --cidr 10.0.3.0/24
  berthctl vswitch create zone-b --zone b --cidr 10.0.4.0/24 --ipv6-cidr fd00:4::/64 --exclude 10.0.4.100-10.0.4.120
  berthctl vswitch create office --zone default --cidr 192.168.1.192/27 --announce link
  berthctl vswitch create pods-h --cloud-id vsw-0abc";

/// Create a vSwitch: a subnet in one zone from which pods get their addresses
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Create {
    /// The vSwitch's name, unique in the cluster
    name: String,
    #[command(flatten)]
    description: berthctl_common::options::description::Description,
    /// The vSwitch's zone; the nodes in that zone use it
    #[arg(long, required_unless_present = "cloud_id")]
    zone: Option<String>,
    /// IPv4 subnet, such as 10.0.3.0/24
    #[arg(long, value_name = "CIDR", required_unless_present_any = ["ipv6_cidr", "cloud_id"])]
    cidr: Option<String>,
    /// IPv6 subnet, such as fd00:3::/64; with --cidr the vSwitch is dual-stack. With --cloud-id,
    /// "auto" reads the subnet from the cloud
    #[arg(long, value_name = "CIDR")]
    ipv6_cidr: Option<String>,
    /// The IPv4 gateway, or "none" [default: the subnet's first address; with --network vpc, the
    /// VPC's gateway]
    #[arg(long, value_name = "ADDRESS")]
    gateway: Option<String>,
    /// The IPv6 gateway, or "none" [default: as for --gateway]
    #[arg(long, value_name = "ADDRESS")]
    ipv6_gateway: Option<String>,
    /// Addresses that no pod may get: an address, a range (10.0.3.9-20), a CIDR, or a
    /// comma-separated list of these; may be repeated
    #[arg(long = "exclude", value_name = "RANGE")]
    exclusions: Vec<String>,
    /// How long a released address stays unused before it is assigned again [default: 30s]
    #[arg(long, value_name = "TIME", value_parser = time::parse_distance, allow_hyphen_values = true)]
    cooling: Option<Duration>,
    /// The kind of network, which determines the addresses that are excluded automatically; "vpc"
    /// excludes those that the cloud reserves [default: routed; with --cloud-id, vpc]
    #[arg(long, value_name = "KIND", value_parser = ["routed", "vpc"])]
    network: Option<String>,
    /// The vSwitch's ID in the cloud (vsw-...). Berth then reads the zone, CIDR and gateway from
    /// the cloud. Berth creates ENIs only in vSwitches that have a cloud ID
    #[arg(long, value_name = "ID")]
    cloud_id: Option<String>,
    /// How a static address moves away from an unreachable node. "manual" waits until Berth has
    /// proof, or you confirm, that the old pod is gone. With "lease", a node blocks the address
    /// when it cannot reach the servers, so the address can move to the pod's new node
    /// automatically. "overlay" is like "manual", but also moves the address of an evicted pod
    /// whose node is off or hangs. The other nodes then drop the old node's packets [default:
    /// manual; with --network vpc, Berth waits for the cloud to unassign the address]
    #[arg(long, value_name = "MODE", value_parser = ["manual", "lease", "overlay"], ignore_case = true)]
    fencing: Option<String>,
    /// Whether pods that do not name a vSwitch may get addresses from this one [default: true; but
    /// false if this vSwitch is announced or not masqueraded, and another vSwitch can serve
    /// ordinary pods]
    #[arg(long, value_name = "BOOL", value_parser = clap::builder::BoolishValueParser::new(), hide_possible_values = true)]
    auto_assign: Option<bool>,
    #[command(flatten)]
    outside: Outside,
    #[command(flatten)]
    namespaces: Namespaces,
    #[command(flatten)]
    change: Change,
}

// === impl Create ===

impl Create {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let change = self.change.clone();
        let description = self.description.clone();
        let made = session.client().create_vswitch(self.request()).await?;
        Ok(Box::new(
            description.apply_to_vswitch(session, made, &change).await?,
        ))
    }

    fn request(self) -> v1::CreateVSwitchRequest {
        let network = if self.cloud_id.is_some() {
            v1::NetworkKind::Vpc
        } else {
            v1::NetworkKind::Routed
        };
        v1::CreateVSwitchRequest {
            change: Some(self.change.to_wire()),
            name: self.name,
            zone: self.zone.unwrap_or_default(),
            ipv4_cidr: self.cidr.unwrap_or_default(),
            ipv6_cidr: self.ipv6_cidr.unwrap_or_default(),
            ipv4_gateway: self.gateway.unwrap_or_default(),
            ipv6_gateway: self.ipv6_gateway.unwrap_or_default(),
            exclusions: self.exclusions,
            cooling_ms: cooling::to_ms(self.cooling),
            network_kind: self.network.unwrap_or_else(|| network.into()),
            cloud_id: self.cloud_id.unwrap_or_default(),
            fencing: self.fencing.unwrap_or_default(),
            outside: self.outside.into_wire(),
            auto_assign: self.auto_assign,
            namespaces: self.namespaces.listed(),
        }
    }
}
