//! A static pod that is started on another node while its old sandbox is still there, and what a third host hears of it.

use berth_cni_tests::admin::until;
use berth_cni_tests::chain::Pod;
use berth_cni_tests::voices::{HandOver, hand_over};
use berth_cni_tests::witness::Witness;

use super::site::Site;

/// From its beginning on one node to its judgement.
pub struct Moving {
    pub old: Pod,
    pub new: Pod,
    pub address: String,
    pub witness: Witness,
    old_mac: String,
}

// === impl Moving ===

impl Moving {
    /// It runs on this node, and is heard.
    pub fn begin(site: &Site, node: usize, name: &str) -> Self {
        site.admin.create_claim(name, "zone-a");
        let [old, new] = ["old", "new"].map(|age| Pod::of(name, &format!("{name}-{age}")));
        let address = site.add(node, &old).expect("it is free");
        let (witness, old_mac) = (site.witness(&address), old.mac());
        witness.hears(&old_mac);
        Self {
            old,
            new,
            address,
            witness,
            old_mac,
        }
    }

    /// Kubernetes has given its node up, and tries until it runs on that one.
    pub fn start_on(&self, site: &Site, node: usize) {
        until("the address has moved", || {
            site.add(node, &self.new).as_ref() == Ok(&self.address)
        });
        self.witness.hears(&self.new.mac());
    }

    /// The old sandbox, which had lost the address, has it on this node once more.
    pub fn come_back_to(&self, site: &Site, node: usize) {
        let given = site.add(node, &self.old);
        assert_eq!(given.as_ref(), Ok(&self.address));
        self.witness.hears(&self.old.mac());
    }

    /// It speaks on.
    pub fn hears_the_old(&self) {
        self.witness.hears(&self.old_mac);
    }

    /// One voice at any time, and only the new one's since the hand-over; else what was heard.
    pub fn judge(&self, site: &Site) -> Result<HandOver, String> {
        self.witness.listen();
        let macs = (self.old_mac.as_str(), &*self.new.mac());
        hand_over(&self.witness.voices(), macs, site.bound_ms(&self.new))
    }
}
