//! Applies `BGPPeer` objects, which describe a BGP router with the same field names as MetalLB.
//! Before the operator stores a peer in the ledger, it turns the node selectors into node names,
//! and reads the password from the Secret.

use std::collections::BTreeSet;

use berth_client::Error;
use berth_proto::v1::{
    self, BgpSession, BgpState, DeleteBgpPeerRequest, ListBgpPeersRequest, NodeNames, Refusal,
    RefusalCode, SetBgpPeerRequest,
};
use k8s_openapi::api::core::v1::{Node, Secret};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::api::ListParams;
use kube::core::Selector;
use kube::{Api, ResourceExt};
use serde::Deserialize;
use serde_json::json;

use super::problem::Problem;
use super::spec::{INPUTS, Row, Spec, Target, hash, milliseconds};
use super::{Context, Kind};
use crate::failure::with_timeout;

const PASSWORD_KEY: &str = "password";
/// When the ledger is restored from a backup, its revision jumps ahead by at least this much. A
/// restore may bring back an old BGP password, so the operator applies the peer again after such a
/// jump.
const RESTORE_JUMP: u64 = 1 << 40;

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BgpPeer {
    #[serde(rename = "myASN")]
    my_asn: u32,
    #[serde(rename = "peerASN")]
    peer_asn: u32,
    peer_address: String,
    peer_port: u32,
    source_address: String,
    hold_time: Option<String>,
    keepalive_time: Option<String>,
    #[serde(rename = "routerID")]
    router_id: String,
    password: String,
    password_secret: SecretReference,
    ebgp_multi_hop: bool,
    enable_graceful_restart: Option<bool>,
    communities: Vec<String>,
    local_pref: Option<u32>,
    #[serde(rename = "vSwitches")]
    vswitches: Vec<String>,
    node_selectors: Vec<LabelSelector>,
    /// The names of the nodes that `node_selectors` match, or `None` for all nodes.
    #[serde(skip)]
    nodes: Option<Vec<String>>,
    /// The uid of the Secret that holds the password. The object's status contains a hash of the
    /// password, and this uid is the salt. So someone who can only read the status cannot use the
    /// hash to test guessed passwords.
    #[serde(skip)]
    secret_uid: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct SecretReference {
    name: String,
    namespace: String,
}

impl Spec for BgpPeer {
    const KIND: Kind = Kind::BGP_PEER;
    const NOUN: &str = "bgp";

    async fn resolve(&mut self, context: &Context<'_>) -> Result<(), Problem> {
        if !self.password_secret.name.is_empty() {
            let secret = self.password_secret.read(context).await?;
            self.password = password(&secret)?;
            self.secret_uid = secret.uid();
        }
        self.nodes = select_nodes(context.kubernetes, &self.node_selectors).await?;
        Ok(())
    }

    async fn get(&self, at: &Target<'_>) -> Result<Row, Error> {
        let request = ListBgpPeersRequest {
            stale: false,
            with_sessions: true,
        };
        let mut all = at.berth.list_bgp_peers(request).await?;
        let row = all
            .peers
            .into_iter()
            .find(|row| row.name == at.name)
            .ok_or_else(|| not_found(at.name))?;
        all.sessions.retain(|session| session.peer == at.name);
        let established = all
            .sessions
            .iter()
            .filter(|session| session.state() == BgpState::Established);
        let nodes = row.nodes.map(|nodes| nodes.names);
        Ok(Row {
            settings: json!({
                "myASN": row.my_asn, "peerASN": row.peer_asn, "peerAddress": row.peer_address, "peerPort": row.peer_port,
                "sourceAddress": row.source_address, "holdTime": row.hold_time_s, "keepaliveTime": row.keepalive_time_s,
                "routerID": row.router_id, "hasPassword": row.has_password, "ebgpMultiHop": row.ebgp_multi_hop, "nodes": nodes,
                "enableGracefulRestart": row.graceful_restart, "communities": row.communities, "localPref": row.local_pref,
                "vSwitches": row.vswitches,
            }),
            status: json!({
                "nodes": all.sessions.len(), "established": established.count(),
                INPUTS: hash((&self.secret_uid, &self.password, &self.nodes, all.revision / RESTORE_JUMP)),
            }),
            is_used: false,
            warnings: Vec::from_iter(warning(nodes.as_deref(), &all.sessions)),
            unservable: None,
        })
    }

    async fn put(&self, at: &Target<'_>, before: Option<&Row>) -> Result<(), Problem> {
        let peer = v1::BgpPeer {
            name: self.name(at),
            my_asn: self.my_asn,
            peer_asn: self.peer_asn,
            peer_address: self.peer_address.clone(),
            peer_port: self.peer_port,
            source_address: self.source_address.clone(),
            hold_time_s: seconds("holdTime", self.hold_time.as_deref())?,
            keepalive_time_s: seconds("keepaliveTime", self.keepalive_time.as_deref())?,
            password: self.password.clone(),
            has_password: false,
            ebgp_multi_hop: self.ebgp_multi_hop,
            nodes: self.nodes.clone().map(|names| NodeNames { names }),
            communities: self.communities.clone(),
            local_pref: self.local_pref,
            vswitches: self.vswitches.clone(),
            router_id: self.router_id.clone(),
            graceful_restart: self.enable_graceful_restart,
        };
        let set = |peer| {
            at.berth.set_bgp_peer(SetBgpPeerRequest {
                change: at.change(),
                peer: Some(peer),
                keep_password: false,
            })
        };
        let outcome = set(peer.clone()).await;
        // If the update was refused, at least remove the nodes that are no longer selected. This
        // prevents a deadlock when two BGPPeers for the same router swap their nodes. Each update
        // would be refused for as long as the other peer still had those nodes.
        if let (Err(Error::Refused(_)), Some(names)) = (&outcome, self.remaining_nodes(before)) {
            let nodes = Some(NodeNames { names });
            drop(set(v1::BgpPeer { nodes, ..peer }).await);
        }
        outcome?;
        Ok(())
    }

    async fn delete(&self, at: &Target<'_>) -> Result<(), Error> {
        let change = at.change();
        let name = self.name(at);
        let request = DeleteBgpPeerRequest { change, name };
        at.berth.delete_bgp_peer(request).await.map(drop)
    }
}

impl BgpPeer {
    /// Returns the nodes that the peer has in the ledger (`before`) and that its selectors still
    /// match. Returns `None` if the selectors still match all of those nodes.
    fn remaining_nodes(&self, before: Option<&Row>) -> Option<Vec<String>> {
        let old = before?.settings["nodes"].as_array()?;
        let mut names = self.nodes.clone()?;
        names.retain(|name| old.iter().any(|known| known == name));
        (names.len() < old.len()).then_some(names)
    }
}

impl SecretReference {
    async fn read(&self, context: &Context<'_>) -> Result<Secret, Problem> {
        let name = &self.name;
        let namespace = context.namespace;
        if !self.namespace.is_empty() && self.namespace != namespace {
            let why = format!(
                "the operator reads Secrets only in its own namespace; copy {name} into {namespace}, and remove this field"
            );
            return Err(Problem::invalid("passwordSecret.namespace", why));
        }
        let secrets = Api::<Secret>::namespaced(context.kubernetes.clone(), namespace);
        let found = with_timeout(secrets.get_opt(name))
            .await
            .map_err(|failure| Problem::unresolved("passwordSecret", &failure))?;
        found.ok_or_else(|| {
            let message = format!(
                "passwordSecret: the namespace {namespace} has no Secret {name}; create it, with the key {PASSWORD_KEY}"
            );
            Problem::new(RefusalCode::NotFound, message)
        })
    }
}

/// Reads the password from the Secret. It strips the byte order mark and trailing newline that a
/// Secret created from a file may contain.
fn password(secret: &Secret) -> Result<String, Problem> {
    let bytes = secret.data.as_ref().and_then(|data| data.get(PASSWORD_KEY));
    let text = bytes
        .and_then(|bytes| str::from_utf8(&bytes.0).ok())
        .unwrap_or_default()
        .trim_start_matches('\u{feff}');
    match text.trim_end_matches(['\r', '\n']) {
        "" => {
            let name = secret.name_any();
            let why = format!(
                "the Secret {name} has no text under the key {PASSWORD_KEY}; put the password there"
            );
            Err(Problem::invalid("passwordSecret", why))
        }
        password => Ok(password.to_owned()),
    }
}

/// Returns the sorted names of the nodes that match any of the selectors, or `None` if all nodes
/// are selected.
async fn select_nodes(
    kubernetes: &kube::Client,
    selectors: &[LabelSelector],
) -> Result<Option<Vec<String>>, Problem> {
    let field = "nodeSelectors";
    let nodes = Api::<Node>::all(kubernetes.clone());
    let mut names = BTreeSet::new();
    for selector in selectors {
        let selector =
            Selector::try_from(selector.clone()).map_err(|why| Problem::invalid(field, why))?;
        if selector.selects_all() {
            return Ok(None);
        }
        let matching = ListParams::default().labels_from(&selector);
        let list = with_timeout(nodes.list_metadata(&matching))
            .await
            .map_err(|failure| Problem::unresolved(field, &failure))?;
        names.extend(list.iter().map(ResourceExt::name_any));
    }
    Ok((!selectors.is_empty()).then(|| Vec::from_iter(names)))
}

fn seconds(field: &str, text: Option<&str>) -> Result<u32, Problem> {
    let length_ms = milliseconds(field, text)?;
    match length_ms % 1_000 {
        0 => Ok(u32::try_from(length_ms / 1_000).unwrap_or(u32::MAX)),
        _ => Err(Problem::invalid(field, "use whole seconds, such as 9s")),
    }
}

fn warning(nodes: Option<&[String]>, sessions: &[BgpSession]) -> Option<String> {
    if nodes.is_some_and(<[String]>::is_empty) {
        return Some("nodeSelectors match no node; correct them, or label the nodes".to_owned());
    }
    // Ignore sessions in the state `Unknown`, because all sessions of a new peer briefly have it.
    let has_failed =
        |session: &&BgpSession| session.state() != BgpState::Unknown && !session.error.is_empty();
    let BgpSession { node, error, .. } = sessions.iter().find(has_failed)?;
    Some(format!(
        "node {node}: {error}. `berthctl bgp sessions` lists all nodes"
    ))
}

/// Builds a `NotFound` error for a BGP peer. The API can only list all peers, so the servers never
/// return this error themselves.
fn not_found(name: &str) -> Error {
    Error::Refused(Box::new(Refusal {
        code: RefusalCode::NotFound.into(),
        message: format!("there is no BGP peer {name}"),
        ..Refusal::default()
    }))
}
