//! Implements `berthctl vswitch set`, which changes the settings of a subnet.

use berth_proto::v1;
use clap::Args;
use std::time::Duration;

use super::cooling;
use super::namespaces::Namespaces;
use super::outside::Outside;
use berthctl_common::error::Error;
use berthctl_common::options::change::Change;
use berthctl_common::options::field_mask;
use berthctl_common::output::Document;
use berthctl_common::session::Session;
use berthctl_common::time;

const EXAMPLES: &str = "\
Examples:
  berthctl vswitch set pods-h --add-exclude 10.0.3.9-10.0.3.20 --reason 'used by a load balancer'
  berthctl vswitch set pods-h --remove-exclude 10.0.3.9
  berthctl vswitch set pods-h --cidr 10.0.0.0/20
  berthctl vswitch set pods --ipv6-cidr fd00:144::/64
  berthctl vswitch set storage --namespace shop,bank
  berthctl vswitch set pods --masquerade-exempt 10.20.0.0/16
  berthctl vswitch set public --announce bgp

Only the options that you give change. A change that would take an address away from a pod or a claim is refused, and the
error names the holder. Warm addresses on nodes are released automatically. After you change the gateway, the old gateway
address stays excluded until you remove it with --remove-exclude. Warm addresses on ENIs go back to the cloud first, so
the error asks you to try again. An attached ENI's primary address stays until that ENI is deleted.";

/// Change a vSwitch's CIDRs, exclusions, cooling period, masquerading, announcement or description,
/// even while it is in use
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Set {
    /// The vSwitch's name
    name: String,
    #[command(flatten)]
    description: berthctl_common::options::description::Description,
    /// The new IPv4 CIDR; it must contain all addresses that are in use. An IPv6 vSwitch outside a
    /// VPC becomes dual-stack, which cannot be undone
    #[arg(long, value_name = "CIDR")]
    cidr: Option<String>,
    /// The IPv4 gateway, or "none"
    #[arg(long, value_name = "ADDRESS")]
    gateway: Option<String>,
    /// The new IPv6 CIDR; it must contain all addresses that are in use. An IPv4 vSwitch outside a
    /// VPC becomes dual-stack, which cannot be undone
    #[arg(long, value_name = "CIDR")]
    ipv6_cidr: Option<String>,
    /// The IPv6 gateway, or "none"
    #[arg(long, value_name = "ADDRESS")]
    ipv6_gateway: Option<String>,
    /// Replace all exclusions with this address or range (10.0.3.9-10.0.3.20), which no pod may
    /// get; may be repeated, and '' clears the list
    #[arg(long = "exclude", value_name = "RANGE")]
    exclusions: Vec<String>,
    /// Add an address or range to the exclusions; may be repeated
    #[arg(long = "add-exclude", value_name = "RANGE")]
    add_exclusions: Vec<String>,
    /// Remove an address or range from the exclusions, so that pods can get it again; may be
    /// repeated
    #[arg(long = "remove-exclude", value_name = "RANGE")]
    remove_exclusions: Vec<String>,
    /// How long a released address stays unused before it is assigned again [default: unchanged]
    #[arg(long, value_name = "TIME", value_parser = time::parse_distance, allow_hyphen_values = true)]
    cooling: Option<Duration>,
    /// How a static address leaves an unreachable node; see `berthctl vswitch create --help`
    /// [default: unchanged]
    #[arg(long, value_name = "MODE", value_parser = ["manual", "lease", "overlay"], ignore_case = true)]
    fencing: Option<String>,
    /// Whether pods that do not name a vSwitch may get addresses from this one [default: unchanged]
    #[arg(long, value_name = "BOOL", value_parser = clap::builder::BoolishValueParser::new(), hide_possible_values = true)]
    auto_assign: Option<bool>,
    #[command(flatten)]
    outside: Outside,
    #[command(flatten)]
    namespaces: Namespaces,
    #[command(flatten)]
    change: Change,
}

// === impl Set ===

impl Set {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let mut named = field_mask::from_flags([
            ("ipv4_cidr", self.cidr.is_some()),
            ("ipv4_gateway", self.gateway.is_some()),
            ("ipv6_cidr", self.ipv6_cidr.is_some()),
            ("ipv6_gateway", self.ipv6_gateway.is_some()),
            ("exclusions", !self.exclusions.is_empty()),
            ("cooling_ms", self.cooling.is_some()),
            ("fencing", self.fencing.is_some()),
            ("auto_assign", self.auto_assign.is_some()),
        ]);
        named
            .get_or_insert_default()
            .paths
            .extend(self.outside.paths());
        let request = v1::SetVSwitchRequest {
            change: Some(self.change.to_wire()),
            name: self.name,
            ipv4_cidr: self.cidr.unwrap_or_default(),
            ipv4_gateway: self.gateway.unwrap_or_default(),
            ipv6_cidr: self.ipv6_cidr.unwrap_or_default(),
            ipv6_gateway: self.ipv6_gateway.unwrap_or_default(),
            exclusions: field_mask::without_empty(self.exclusions),
            add_exclusions: self.add_exclusions,
            remove_exclusions: self.remove_exclusions,
            update_mask: named,
            cooling_ms: cooling::to_ms(self.cooling),
            fencing: self.fencing.unwrap_or_default(),
            outside: self.outside.into_wire(),
            auto_assign: self.auto_assign,
        };
        let client = session.client_with_long_timeout();
        let made = client.set_vswitch(request).await?;
        let made = self.namespaces.apply(session, made, &self.change).await?;
        let made = self
            .description
            .apply_to_vswitch(session, made, &self.change)
            .await?;
        Ok(Box::new(made))
    }
}
