//! Handles the admin calls that set, delete and list BGP peers. A peer's password never appears in
//! a reply or an error.

use super::AdminService;
use berth_domain::Ledger;
use berth_domain::command::{Command, DeleteBgpPeer, SetBgpPeer};
use berth_domain::id::{BgpPeerName, NodeName, VSwitchName};
use berth_domain::outcome::Refusal;
use berth_domain::row::{BgpPeer, NodeNames, Password};
use berth_proto::v1;
use berthd_api::grpc::decode::{self, Decoded, invalid, name};
use berthd_api::grpc::principal::Caller;
use berthd_diagnostics::outside::OutsideView;
use berthd_replica::failure::Failure;
use berthd_replica::history::blocking;
use berthd_watch::network::bgp_peer;
use std::net::IpAddr;
use std::sync::Arc;

/// The maximum total size of the error texts in a list of BGP sessions. A router that is down
/// causes an error on every node, and a reply is limited to 4 MiB.
const ERRORS_BYTES_MAX: usize = 1 << 20;

pub(super) async fn set(
    service: &AdminService,
    caller: &Caller,
    request: v1::SetBgpPeerRequest,
) -> Result<v1::BgpPeer, Failure> {
    let change = decode::change(request.change)?;
    let peer = decode_peer(&request.peer.ok_or_else(|| invalid("peer", "is missing"))?)?;
    let name = peer.name.clone();
    let keep_password = request.keep_password;
    if keep_password && peer.password.is_some() {
        return Err(invalid(
            "keep_password",
            "cannot be combined with a new password; leave one of them out",
        )
        .into());
    }
    let peer = Arc::new(peer);
    service
        .propose(
            caller,
            change,
            Command::SetBgpPeer(SetBgpPeer {
                peer,
                keep_password,
            }),
        )
        .await?;
    find(service, name)
        .await
        .map_err(Failure::into_unknown_outcome)
}

pub(super) async fn delete(
    service: &AdminService,
    caller: &Caller,
    request: v1::DeleteBgpPeerRequest,
) -> Result<v1::DeleteResponse, Failure> {
    let name = name("name", request.name.trim(), BgpPeerName::new)?;
    let command = Command::DeleteBgpPeer(DeleteBgpPeer { name });
    service
        .propose_for_revision(caller, decode::change(request.change)?, command)
        .await
}

pub(super) async fn list(
    service: &AdminService,
    _caller: &Caller,
    request: v1::ListBgpPeersRequest,
) -> Result<v1::ListBgpPeersResponse, Failure> {
    let ledger = service.read_ledger(request.stale, Ledger::clone).await?;
    let backend = service.backend.clone();
    blocking(move || {
        let sessions = request
            .with_sessions
            .then(|| OutsideView::new(&ledger, &backend.sessions.sessions).bgp_sessions());
        Ok(v1::ListBgpPeersResponse {
            peers: ledger.bgp_peers().map(|row| bgp_peer(row)).collect(),
            sessions: sessions.map(limit_error_texts).unwrap_or_default(),
            revision: ledger.revision().0,
        })
    })
    .await
}

fn limit_error_texts(mut sessions: Vec<v1::BgpSession>) -> Vec<v1::BgpSession> {
    let mut bytes = 0;
    for session in sessions
        .iter_mut()
        .filter(|session| !session.error.is_empty())
    {
        bytes += session.error.len();
        if bytes > ERRORS_BYTES_MAX {
            session.error = "see the agent's log".into();
        }
    }
    sessions
}

async fn find(service: &AdminService, name: BgpPeerName) -> Result<v1::BgpPeer, Failure> {
    let missing = Refusal::NotFound {
        what: "BGP peer",
        name: name.to_string(),
    };
    let found = service.read_ledger(false, move |ledger| {
        ledger.bgp_peer(&name).map(|row| bgp_peer(row))
    });
    Ok(found.await?.ok_or(missing)?)
}

/// Decodes a BGP peer from a request. The ledger later fills in the defaults, and checks that the
/// fields are consistent.
fn decode_peer(message: &v1::BgpPeer) -> Decoded<BgpPeer> {
    let vswitches =
        decode::items(&message.vswitches).map(|text| name("vswitches", text, VSwitchName::new));
    let name = name("name", message.name.trim(), BgpPeerName::new)?;
    let router = address("peer_address", &message.peer_address)?
        .ok_or_else(|| invalid("peer_address", "is missing; give the router's IP address"))?;
    let password = Some(message.password.as_str()).filter(|text| !text.is_empty());
    Ok(BgpPeer {
        peer_port: decode_u16("peer_port", message.peer_port)?,
        source_address: address("source_address", &message.source_address)?,
        hold_time_s: decode_u16("hold_time_s", message.hold_time_s)?,
        keepalive_time_s: decode_u16("keepalive_time_s", message.keepalive_time_s)?,
        password: password.map(Password::new).transpose()?,
        ebgp_multi_hop: message.ebgp_multi_hop,
        nodes: message.nodes.as_ref().map(nodes).transpose()?,
        communities: decode::items(&message.communities)
            .map(str::parse)
            .collect::<Decoded<_>>()?,
        local_pref: message.local_pref,
        router_id: address("router_id", &message.router_id)?,
        graceful_restart: message.graceful_restart.unwrap_or(true),
        vswitches: vswitches.collect::<Decoded<_>>()?,
        ..BgpPeer::new(name, message.my_asn, message.peer_asn, router)
    })
}

fn nodes(message: &v1::NodeNames) -> Decoded<NodeNames> {
    let names =
        decode::items(&message.names).map(|text| name("nodes", text, NodeName::parse_lenient));
    Ok(NodeNames {
        names: names.collect::<Decoded<_>>()?,
    })
}

fn address(field: &'static str, text: &str) -> Decoded<Option<IpAddr>> {
    match text.trim() {
        "" => Ok(None),
        text => decode::address(field, text).map(Some),
    }
}

fn decode_u16(field: &'static str, number: u32) -> Decoded<u16> {
    u16::try_from(number).map_err(|_| {
        invalid(
            field,
            format_args!("{number} is too large; it can be at most 65535"),
        )
    })
}
