//! The options of `berthctl vswitch create` and `set` that control traffic between pods and hosts
//! outside the cluster.

use berth_proto::v1;
use clap::Args;

use berthctl_common::options::resettable::{Resettable, or_default};
use berthctl_common::options::{boolean, field_mask};

/// The options that control whether a vSwitch's pods are masqueraded, and how their addresses are
/// announced outside the cluster.
#[derive(Debug, Args)]
pub struct Outside {
    /// Whether hosts outside the cluster see the node's address in place of the pod's: true, false
    /// or default. By default, a vSwitch with --announce is not masqueraded, and other vSwitches
    /// follow ipMasq in the CNI configuration
    #[arg(long, value_name = "BOOL", value_parser = or_default(boolean::parse))]
    masquerade: Option<Resettable<bool>>,
    /// Destinations that always see the pod's own address; repeat the option or separate CIDRs with
    /// commas. Replaces the current list, and '' clears it
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    masquerade_exempt: Vec<String>,
    /// How hosts outside the cluster learn where a pod is. With "link", the pod's node answers ARP
    /// and ND requests. With "bgp", the nodes send routes to the peers of `berthctl bgp set`. A new
    /// vSwitch has "none"
    #[arg(long, value_name = "MODE", value_parser = ["none", "link", "bgp"], ignore_case = true)]
    announce: Option<String>,
    /// The network interface on which the nodes answer for --announce link; '' restores the
    /// default. The default is the interface whose network contains the subnet, or else the uplink
    #[arg(long, value_name = "NAME")]
    interface: Option<String>,
    /// The router through which the packets of an announced vSwitch leave, one for each IP family;
    /// '' clears it. The default is the --gateway if you gave one, or a directly connected eBGP
    /// peer. If there is no router, the node's routes decide
    #[arg(
        long = "router",
        alias = "routers",
        value_name = "ADDRESS",
        value_delimiter = ','
    )]
    routers: Vec<String>,
}

impl Outside {
    /// Returns the update mask paths for the options that were given.
    pub(super) fn paths(&self) -> Vec<String> {
        let mask = field_mask::from_flags([
            ("outside.masquerade", self.masquerade.is_some()),
            (
                "outside.masquerade_exempt",
                !self.masquerade_exempt.is_empty(),
            ),
            ("outside.announce", self.announce.is_some()),
            ("outside.interface", self.interface.is_some()),
            ("outside.routers", !self.routers.is_empty()),
        ]);
        mask.unwrap_or_default().paths
    }

    /// Converts the options to the API's message, or returns `None` if none of them was given.
    pub(super) fn into_wire(self) -> Option<v1::Outside> {
        let is_given = !self.paths().is_empty();
        is_given.then(|| v1::Outside {
            masquerade: self.masquerade.and_then(|given| given.0),
            masquerade_exempt: field_mask::trimmed(&self.masquerade_exempt),
            announce: self.announce.unwrap_or_default().to_lowercase(),
            interface: self.interface.unwrap_or_default().trim().to_owned(),
            routers: field_mask::trimmed(&self.routers),
        })
    }
}
