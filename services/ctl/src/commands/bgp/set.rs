//! Implements `berthctl bgp set`, which creates or changes a BGP peer.

use std::path::PathBuf;

use berth_conventions::output::note;
use berth_proto::v1;
use clap::Args;

use super::values;
use berthctl_common::error::Error;
use berthctl_common::options::change::Change;
use berthctl_common::options::resettable::{Resettable, or_default};
use berthctl_common::options::{boolean, field_mask};
use berthctl_common::output::Document;
use berthctl_common::session::Session;

const EXAMPLES: &str = "\
Examples:
  berthctl bgp set tor --my-asn 65001 --peer-asn 65000 --peer-address 192.168.1.1
  berthctl bgp set tor --password-file password.txt --community 65000:100,no-export
  berthctl bgp set tor --hold-time default --no-password

A new peer needs --my-asn, --peer-asn and --peer-address. For an existing peer, only the options that you give change. Pass '' to
clear a list, and '' or \"default\" to reset another option. The nodes announce the vSwitches that have `--announce bgp`.";

/// Create or change a BGP peer: a router to which the nodes announce pod addresses
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Set {
    /// The peer's name; the peer is created if it does not exist
    name: String,
    /// The nodes' AS number, such as 65001, AS65001 or 1.10. Use the same number for all peers, so
    /// that routers follow an address when it moves to another node
    #[arg(long, value_name = "ASN", value_parser = values::asn)]
    my_asn: Option<u32>,
    /// The router's AS number; the same as --my-asn for iBGP
    #[arg(long, value_name = "ASN", value_parser = values::asn)]
    peer_asn: Option<u32>,
    /// The router's IPv4 or IPv6 address
    #[arg(long, value_name = "ADDRESS", value_parser = values::address)]
    peer_address: Option<String>,
    /// The router's TCP port [default: 179]
    #[arg(long, value_name = "PORT", value_parser = or_default(values::port))]
    peer_port: Option<Resettable<u32>>,
    /// The address to connect from; only for a peer with exactly one --node [default: the node's
    /// address, if it is on the link to the router]
    #[arg(long, value_name = "ADDRESS", value_parser = or_default(values::address))]
    source_address: Option<Resettable<String>>,
    /// How long either side may be silent before the session ends [default: 90s]
    #[arg(long = "hold-time", value_name = "TIME", value_parser = or_default(values::seconds))]
    hold_time_s: Option<Resettable<u32>>,
    /// The time between keepalive messages [default: a third of the hold time]
    #[arg(long = "keepalive-time", value_name = "TIME", value_parser = or_default(values::seconds))]
    keepalive_time_s: Option<Resettable<u32>>,
    /// A file with the TCP MD5 password on one line; use - to read standard input
    #[arg(long = "password-file", value_name = "FILE")]
    password: Option<PathBuf>,
    /// Remove the password
    #[arg(long, conflicts_with = "password")]
    no_password: bool,
    /// Allow an eBGP router that is more than one hop away [default: false]
    #[arg(long = "ebgp-multihop", alias = "ebgp-multi-hop", value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    #[arg(value_parser = or_default(boolean::parse))]
    ebgp_multi_hop: Option<Resettable<bool>>,
    /// Only these nodes connect; repeat the option or separate names with commas. Replaces the
    /// current list [default: all nodes]
    #[arg(
        long = "node",
        alias = "nodes",
        value_name = "NAME",
        value_delimiter = ','
    )]
    nodes: Vec<String>,
    /// Send the router only the routes of these vSwitches; repeat the option or separate names with
    /// commas. Replaces the current list [default: all vSwitches that have --announce bgp]
    #[arg(
        long = "vswitch",
        alias = "vswitches",
        value_name = "NAME",
        value_delimiter = ','
    )]
    vswitches: Vec<String>,
    /// Communities for all routes, such as 65000:100, large:65000:1:2 or no-export; repeat the
    /// option or separate them with commas. Replaces the current list
    #[arg(
        long = "community",
        alias = "communities",
        value_name = "COMMUNITY",
        value_delimiter = ','
    )]
    communities: Vec<String>,
    /// The routes' LOCAL_PREF; only for iBGP [default: 100]
    #[arg(long, value_name = "NUMBER", value_parser = or_default(values::number))]
    local_pref: Option<Resettable<u32>>,
    /// The BGP identifier, as an IPv4 address; only for a peer with exactly one --node [default:
    /// derived from each node's address]
    #[arg(long, value_name = "ADDRESS", value_parser = or_default(values::address))]
    router_id: Option<Resettable<String>>,
    /// Ask the router to keep a node's routes while its agent restarts [default: true]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", value_parser = or_default(boolean::parse))]
    graceful_restart: Option<Resettable<bool>>,
    #[command(flatten)]
    change: Change,
}

impl Set {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let password = self.password.as_deref().map(values::password).transpose()?;
        let all = session.client().list_bgp_peers(Default::default()).await?;
        let known = all
            .peers
            .into_iter()
            .find(|peer| peer.name == self.name.trim());
        if known.is_none() {
            self.check_required()?;
        }
        let omitted = self.omitted();
        let nodes = field_mask::trimmed(&self.nodes);
        let request = v1::SetBgpPeerRequest {
            change: Some(self.change.to_wire()),
            keep_password: password.is_none() && !self.no_password,
            peer: Some(self.apply(known.unwrap_or_default(), password)),
        };
        let answer = session.client().set_bgp_peer(request).await;
        let peer = answer.map_err(|error| with_reset_hint(error, &omitted))?;
        warn_of_unknown_nodes(session, nodes).await;
        Ok(Box::new(peer))
    }

    /// Returns the options that the user omitted and that may cause a conflict. An omitted option
    /// keeps its old value, which may not fit the new settings. Each entry is the option's API
    /// field name and its flag.
    fn omitted(&self) -> Vec<(&'static str, &'static str)> {
        let all = [
            (
                "source_address",
                "source-address",
                self.source_address.is_none(),
            ),
            (
                "keepalive_time_s",
                "keepalive-time",
                self.keepalive_time_s.is_none(),
            ),
            (
                "ebgp_multi_hop",
                "ebgp-multihop",
                self.ebgp_multi_hop.is_none(),
            ),
            ("local_pref", "local-pref", self.local_pref.is_none()),
        ];
        let omitted = all.into_iter().filter(|(.., is_omitted)| *is_omitted);
        omitted.map(|(field, flag, _)| (field, flag)).collect()
    }

    fn check_required(&self) -> Result<(), Error> {
        let missing: Vec<&str> = [
            self.my_asn.is_none().then_some("--my-asn"),
            self.peer_asn.is_none().then_some("--peer-asn"),
            self.peer_address.is_none().then_some("--peer-address"),
        ]
        .into_iter()
        .flatten()
        .collect();
        if missing.is_empty() {
            Ok(())
        } else {
            Err(Error::with_remedy(
                format!("BGP peer {} does not exist", self.name),
                format!(
                    "add {} to create it, or see `berthctl bgp list`",
                    missing.join(", ")
                ),
            ))
        }
    }

    /// Builds the updated peer. The API replaces the whole peer, so every setting that was not
    /// given on the command line is copied from `old`.
    fn apply(self, old: v1::BgpPeer, password: Option<String>) -> v1::BgpPeer {
        let names = field_mask::trimmed(&self.nodes);
        v1::BgpPeer {
            name: self.name.trim().to_owned(),
            my_asn: self.my_asn.unwrap_or(old.my_asn),
            peer_asn: self.peer_asn.unwrap_or(old.peer_asn),
            peer_address: self.peer_address.unwrap_or(old.peer_address),
            peer_port: given_or(self.peer_port, old.peer_port),
            source_address: given_or(self.source_address, old.source_address),
            hold_time_s: given_or(self.hold_time_s, old.hold_time_s),
            keepalive_time_s: given_or(self.keepalive_time_s, old.keepalive_time_s),
            password: password.unwrap_or_default(),
            has_password: false,
            ebgp_multi_hop: given_or(self.ebgp_multi_hop, old.ebgp_multi_hop),
            nodes: if self.nodes.is_empty() {
                old.nodes
            } else {
                (!names.is_empty()).then_some(v1::NodeNames { names })
            },
            communities: if self.communities.is_empty() {
                old.communities
            } else {
                field_mask::trimmed(&self.communities)
            },
            vswitches: if self.vswitches.is_empty() {
                old.vswitches
            } else {
                field_mask::trimmed(&self.vswitches)
            },
            local_pref: self.local_pref.map_or(old.local_pref, |given| given.0),
            router_id: given_or(self.router_id, old.router_id),
            graceful_restart: self
                .graceful_restart
                .map_or(old.graceful_restart, |given| given.0),
        }
    }
}

/// Corrects the advice in `error` if the server rejected a setting that the user did not specify.
///
/// The server advises omitting that setting. That does not help in berthctl, where an omitted
/// option keeps its old value. So we advise adding `--FLAG default` instead.
fn with_reset_hint(error: berth_client::Error, omitted: &[(&str, &str)]) -> Error {
    let hint = error.refusal().and_then(|refusal| {
        let (field, flag) = omitted.iter().find(|(field, _)| *field == refusal.field)?;
        let reason = refusal.message.strip_prefix(&format!("{field}: "))?;
        let cause = reason.split("; ").next()?;
        Some(Error::with_remedy(
            format!("the peer's earlier --{flag} {cause}"),
            format!("add `--{flag} default`"),
        ))
    });
    hint.unwrap_or_else(|| error.into())
}

/// Prints a warning for each node in `names` that is not registered. The servers accept any name,
/// because the node may join later.
async fn warn_of_unknown_nodes(session: &Session, names: Vec<String>) {
    let is_missing = |refusal: &v1::Refusal| refusal.code() == v1::RefusalCode::NotFound;
    for name in names {
        let request = v1::GetNodeRequest {
            name: name.clone(),
            stale: false,
        };
        match session.client().get_node(request).await {
            Ok(_) => {}
            Err(error) if error.refusal().is_some_and(is_missing) => note(&format!(
                "berthctl: warning: node {name} is not registered; unless it joins later, take its name from `berthctl node list`"
            )),
            Err(_) => return,
        }
    }
}

/// Returns the value given on the command line, or `old` if the option was omitted.
///
/// If the user reset the option, the result is zero or an empty string. So use this function only
/// for fields where the API reads that value as "use the default".
fn given_or<T: Default>(given: Option<Resettable<T>>, old: T) -> T {
    given.map_or(old, |given| given.0.unwrap_or_default())
}
