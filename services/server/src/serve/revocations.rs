//! Lets the listeners reject certificates that are revoked in the ledger.

use berth_client::PeerCertificate;
use berth_listener::Denylist;
use berthd_api::grpc::principal::Caller;
use berthd_leader::engine::Revoked;
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::watch;

/// The revoked certificates, according to the log entries that this replica has applied.
#[derive(Debug)]
pub struct Revocations(pub watch::Receiver<Revoked>);

/// Returns a function that takes the set of revoked certificates, and checks whether the peer's
/// certificate is in it. Returns `None` if the certificate names no valid identity. Such a peer
/// cannot make any calls anyway.
fn revocation_check(peer: &PeerCertificate) -> Option<impl Fn(&Revoked) -> bool + use<>> {
    let caller = Caller::from_peer(peer).ok()?;
    let name = caller.identity();
    let certificate = caller.certificate?;
    Some(move |all: &Revoked| all.get(&name).is_some_and(|row| row.revokes(&certificate)))
}

impl Denylist for Revocations {
    fn contains(&self, peer: &PeerCertificate) -> bool {
        revocation_check(peer).is_some_and(|is_in| is_in(&self.0.borrow()))
    }

    fn until_listed(&self, peer: &PeerCertificate) -> BoxFuture<'static, ()> {
        let mut revoked = self.0.clone();
        let is_in = revocation_check(peer);
        let listed = async move {
            if let Some(is_in) = is_in
                && revoked.wait_for(is_in).await.is_ok()
            {
                return;
            }
            std::future::pending().await
        };
        listed.boxed()
    }
}
