//! Implements `berthctl whohas`, which shows who has an address now, or had it at a given time.

pub mod name;
mod range;

use std::net::SocketAddr;

use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::options::freshness::Freshness;
use berthctl_common::options::peer::Peer;
use berthctl_common::output::Document;
use berthctl_common::output::view::holder::Holder;
use berthctl_common::output::view::holders::Holders;
use berthctl_common::session::Session;
use berthctl_common::time::{self, Moment};

/// The tolerance for clock differences when matching recorded connections. It equals the default
/// `--margin` of `berthctl enrich`.
const MARGIN_MS: u64 = 2_000;

/// Show who has an address, now or at a past time. Also accepts a CIDR
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  berthctl whohas 10.0.3.7\n  berthctl whohas 10.0.3.7 --at 14:02:11\n  berthctl whohas 192.168.0.5 --at 14:02:11 --peer 203.0.113.9:443\n  berthctl whohas 198.51.100.130:3517 --at 14:02:11\n  berthctl whohas 10.0.3.0/28 -o csv"
)]
pub struct WhoHas {
    /// An address, a CIDR, or a range such as 10.0.3.10-20. For a CIDR or range, all addresses that
    /// are not free are listed. If several pods share the address through an egress claim, add the
    /// source port: ADDRESS:PORT
    address: String,
    /// Show the state at this past time [default: now]
    #[arg(long, value_name = "TIME", value_parser = time::parse_past)]
    at: Option<Moment>,
    /// The destination of the connection, as an address, a port or both. Use it if several pods
    /// share the source address of a node or an egress claim. The node's recorded connections then
    /// show which pod it was
    #[arg(long, value_name = "ADDRESS:PORT")]
    peer: Option<Peer>,
    #[command(flatten)]
    freshness: Freshness,
}

// === impl WhoHas ===

impl WhoHas {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        if name::is_name(&self.address) {
            return Err(name::refusal(session, &self).await);
        }
        if range::is_range(&self.address) {
            if self.peer.is_some() {
                return Err(Error::with_remedy(
                    "--peer needs one address",
                    "give the node's address, or leave out --peer",
                ));
            }
            return Ok(Box::new(Holders(range::holders(session, self).await?)));
        }
        let with_port = self.address.trim().parse::<SocketAddr>().ok();
        let request = v1::WhoHasRequest {
            address: with_port.map_or(self.address, |both| both.ip().to_string()),
            at_wall_ms: self.at.map_or(0, |moment| moment.0),
            stale: self.freshness.stale,
        };
        let mut holder = Holder::new(session.client().who_has(request.clone()).await?, self.at);
        let is_shared = holder.answer.callers.is_some();
        let is_about_a_connection = self.peer.is_some() || with_port.is_some();
        // A log's time is not exact. So an address that was unused at that very time may still have
        // been shared when the connection was made, for example later in the same second.
        if is_about_a_connection && (is_shared || holder.is_unused()) {
            let source_port = with_port.map_or(0, |both| both.port());
            let mut answer = session
                .client_with_long_timeout()
                .list_callers(call(request, source_port, self.peer.unwrap_or_default()))
                .await?;
            let callers = answer.callers.pop();
            holder.answer.callers = callers.filter(|callers| is_shared || callers.count > 0);
            holder.gaps = answer.gaps;
        }
        Ok(Box::new(holder))
    }
}

/// Builds a request that asks which pods may have made a connection from a shared source address at
/// the given time. The address belongs to a node or to an egress claim. As in `berthctl enrich`, a
/// time without milliseconds covers that whole second.
fn call(request: v1::WhoHasRequest, source_port: u16, peer: Peer) -> v1::ListCallersRequest {
    let at_ms = request.at_wall_ms;
    let is_whole_second = at_ms != 0 && at_ms.is_multiple_of(1_000);
    let sighting = v1::Sighting {
        address: request.address,
        from_wall_ms: at_ms,
        until_wall_ms: if is_whole_second { at_ms + 999 } else { at_ms },
        peers: peer.address.iter().map(ToString::to_string).collect(),
        ports: peer.port.into_iter().map(u32::from).collect(),
        is_start: false,
        source_port: source_port.into(),
    };
    v1::ListCallersRequest {
        sightings: vec![sighting],
        margin_ms: MARGIN_MS,
        limit: 0,
        stale: request.stale,
    }
}
