//! Manages fences. A fence is a set of nftables rules that block a pod's static address unless the
//! node keeps renewing its session. An open fence lets the pod's packets pass until its timer
//! expires, and a closed fence drops them.
//!
//! This module decides when a fence's timer is started (armed), and when the fence is opened or
//! closed. `berth_datapath::Fence` has the rules themselves.
//!
//! A running pod gets a fence only if its fencing mode is "lease". But in every mode, we block a
//! static address that is still on its interface after a DEL.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;

use berth_datapath::{Fence as Rules, ProxyFence, Side};
use nix::net::if_::if_nametoindex;
use tracing::{debug, info, warn};

use crate::pods::record::Key;
use crate::pods::sandbox::{Sandbox, inside};
use parking_lot::Mutex;

/// The fences of all pods on this node. A fence is a set of nftables rules that block a pod's
/// static address unless the agent keeps renewing its lease.
///
/// Every method blocks the thread for a few milliseconds per sandbox.
#[derive(Debug)]
pub struct Fences {
    proxy: Mutex<ProxyFence>,
    all: Mutex<BTreeMap<Key, Fence>>,
    /// The sandboxes and interface names that kept their addresses after a DEL. We have blocked
    /// those addresses, and no session renewal unblocks them.
    silenced: Mutex<Vec<(Sandbox, String)>>,
}

#[derive(Debug)]
struct Fence {
    sandbox: Sandbox,
    rules: Rules,
    /// Which of the fence's two nftables sets is in use. The addresses may send until their entries
    /// in that set expire. Each renewal fills the other set, and then switches to it.
    open: Side,
    /// True if this run of the agent has opened the fence at least once.
    was_opened: bool,
    /// True if the unused nftables set has been filled, with a new timer, for the session renewal
    /// that is in progress.
    is_armed: bool,
}

fn interface_exists(interface: &str) -> bool {
    if_nametoindex(interface).is_ok()
}

impl Fences {
    /// Creates an empty set of fences. Fails if the kernel lacks the nftables features that fences
    /// need.
    pub fn new() -> io::Result<Self> {
        Rules::check_support()?;
        Ok(Self {
            proxy: Mutex::new(ProxyFence::new()?),
            all: Mutex::default(),
            silenced: Mutex::default(),
        })
    }

    /// Installs a closed fence in the sandbox, which blocks the addresses. They stay blocked until
    /// the servers confirm a session renewal that starts after this call.
    pub fn install(&self, key: &Key, sandbox: &Sandbox, addresses: &[IpAddr]) -> io::Result<()> {
        self.clear_silenced(key, sandbox);
        let is_same =
            |known: &Fence| known.sandbox == *sandbox && known.rules.addresses == addresses;
        if self.all.lock().get(key).is_some_and(is_same) {
            // The same fence is already installed. Do not close it again, because the pod may
            // already be using its addresses.
            return Ok(());
        }
        let fence = Fence::install(key, sandbox, addresses)?;
        self.all.lock().insert(key.clone(), fence);
        Ok(())
    }

    /// Takes over the fence that an earlier run of the agent installed. If there is none, installs
    /// a new one like [`Fences::install`].
    pub fn adopt(&self, key: &Key, sandbox: &Sandbox, addresses: &[IpAddr]) -> io::Result<()> {
        if self.all.lock().contains_key(key) {
            return Ok(());
        }
        let fence = match Fence::find_existing(key, sandbox, addresses) {
            Some(fence) => fence,
            None => Fence::install(key, sandbox, addresses)?,
        };
        self.all.lock().insert(key.clone(), fence);
        Ok(())
    }

    /// Starts a new kernel timer for each fence. Call this just before sending a session renewal.
    ///
    /// `is_extra` is true for an unscheduled renewal, such as one for a new pod. We then skip the
    /// fences that are already open. Otherwise each new pod would cost two nftables transactions
    /// for every other pod.
    pub fn arm(&self, timeout_ms: u64, is_extra: bool) {
        self.all.lock().retain(|key, fence| {
            if !fence.sandbox.is_at_its_path() {
                return false;
            }
            fence.is_armed = false;
            if is_extra && fence.was_opened {
                return true;
            }
            if let Err(reason) = fence.arm(timeout_ms) {
                warn!(container = key.container_id, %reason, "cannot renew the lease of a pod's static address; its traffic will be blocked \
                    when the lease expires. The agent retries at the next renewal; if this persists, re-create the pod");
            }
            true
        });
        let addresses = Vec::from_iter(
            self.all
                .lock()
                .values()
                .flat_map(|fence| fence.rules.addresses.clone()),
        );
        self.change_proxy(|proxy| proxy.arm(&addresses, timeout_ms));
    }

    /// Switches each fence to the timer that `arm` started, which lets its addresses send until
    /// that timer expires. Call this when the servers have confirmed the session renewal.
    pub fn open(&self) {
        self.change_proxy(ProxyFence::confirm);
        for (key, fence) in self
            .all
            .lock()
            .iter_mut()
            .filter(|(_, fence)| fence.is_armed)
        {
            if let Err(reason) = fence.open_armed() {
                warn!(container = key.container_id, %reason, "cannot apply the renewed lease of a pod's static address; its traffic may be \
                    blocked until the next renewal. If this persists, re-create the pod");
            }
        }
    }

    pub fn is_empty(&self) -> bool {
        self.all.lock().is_empty()
    }

    /// Returns true if the static addresses of all these attachments have been unblocked by a
    /// session renewal.
    pub fn are_open<'a>(&self, mut keys: impl Iterator<Item = &'a Key>) -> bool {
        let all = self.all.lock();
        let is_open = |key| all.get(key).is_some_and(|fence: &Fence| fence.was_opened);
        keys.all(is_open)
    }

    /// Maps each fenced address to whether its lease is still valid. This includes addresses that
    /// an earlier run fenced.
    pub fn leases(&self) -> io::Result<BTreeMap<IpAddr, bool>> {
        self.proxy.lock().leases()
    }

    /// Returns true if the node's tables lack the lease of a fenced address, as after a flush of
    /// nftables.
    pub fn lacks_proxy_rules(&self) -> bool {
        let leases = self.leases().unwrap_or_default();
        let all = self.all.lock();
        let mut addresses = all.values().flat_map(|fence| &fence.rules.addresses);
        addresses.any(|address| !leases.contains_key(address))
    }

    /// Immediately closes every fence for which `is_held` returns false.
    pub fn retain(&self, is_held: impl Fn(&Key) -> bool) {
        let others: Vec<Key> = {
            let all = self.all.lock();
            all.keys().filter(|key| !is_held(key)).cloned().collect()
        };
        for key in others {
            info!(
                container = key.container_id,
                "the pod's static address is no longer assigned to this node; blocking its traffic. If the pod still runs here, delete it"
            );
            self.forget(&key);
        }
    }

    /// Removes all fence rules from the sandbox's interface, because its address does not need
    /// fencing, or no longer does.
    pub fn lift(&self, key: &Key, sandbox: &Sandbox) -> io::Result<()> {
        self.clear_silenced(key, sandbox);
        self.all.lock().remove(key);
        let rules = Fence::new(key, sandbox, &[]).rules;
        inside(&sandbox.path, || rules.lift())?
    }

    /// Closes the attachment's fence immediately and stops renewing it, because its allocation has
    /// ended.
    pub fn forget(&self, key: &Key) {
        let Some(fence) = self.all.lock().remove(key) else {
            return;
        };
        if let Err(reason) = inside(&fence.sandbox.path, || fence.rules.close()).flatten() {
            // This usually fails because the sandbox or its interface is already gone.
            debug!(container = key.container_id, %reason, "cannot block the pod's static address before its lease expires");
        }
    }

    /// Blocks addresses that are still on a sandbox's interface after their DEL, whatever the
    /// fencing mode. Returns true if the addresses are now blocked.
    ///
    /// Does nothing if `is_back` returns true, which means that a newer ADD has set the interface
    /// up again.
    pub fn silence(
        &self,
        key: &Key,
        sandbox: &Sandbox,
        addresses: &[IpAddr],
        is_back: impl FnOnce() -> bool,
    ) -> io::Result<bool> {
        // Take the lock before calling `is_back`. A new ADD records its allocation first and takes
        // this lock afterwards, so either we see its record or it sees our block.
        let mut silenced = self.silenced.lock();
        if is_back() {
            return Ok(false);
        }
        let named = (sandbox.clone(), key.interface.clone());
        if silenced.contains(&named) {
            return Ok(true);
        }
        if !sandbox.is_at_its_path() {
            let reason = format!(
                "the pod's network namespace is no longer at {}",
                sandbox.path
            );
            return Err(io::Error::other(reason));
        }
        self.all.lock().remove(key);
        Fence::install(key, sandbox, addresses)?;
        info!(
            container = key.container_id,
            "a deleted pod's static addresses are still configured on its interface; blocked their traffic"
        );
        silenced.retain(|(sandbox, _)| sandbox.is_at_its_path());
        silenced.push(named);
        Ok(true)
    }

    /// Returns true if this run of the agent blocked the interface's addresses after a DEL.
    pub fn has_silenced(&self, key: &Key, sandbox: &Sandbox) -> bool {
        let silenced = self.silenced.lock();
        silenced
            .iter()
            .any(|(known, interface)| known == sandbox && *interface == key.interface)
    }

    fn change_proxy(&self, change: impl FnOnce(&mut ProxyFence) -> io::Result<()>) {
        let mut proxy = self.proxy.lock();
        if let Err(reason) = change(&mut proxy) {
            warn!(%reason, "cannot renew the lease of this node's ARP and ND answers for its static addresses; the agent retries at the \
                next renewal. If this persists, check whether another program changes the nftables tables berth-fence");
        }
    }

    fn clear_silenced(&self, key: &Key, sandbox: &Sandbox) {
        let others = |(known, interface): &(Sandbox, String)| {
            known != sandbox || *interface != key.interface
        };
        self.silenced.lock().retain(others);
    }
}

impl Fence {
    fn new(key: &Key, sandbox: &Sandbox, addresses: &[IpAddr]) -> Self {
        Self {
            sandbox: sandbox.clone(),
            rules: Rules {
                interface: key.interface.clone(),
                addresses: addresses.to_vec(),
                sees_frames: false,
            },
            open: Side::A,
            was_opened: false,
            is_armed: false,
        }
    }

    fn install(key: &Key, sandbox: &Sandbox, addresses: &[IpAddr]) -> io::Result<Self> {
        let mut fence = Self::new(key, sandbox, addresses);
        fence.install_again()?;
        Ok(fence)
    }

    fn find_existing(key: &Key, sandbox: &Sandbox, addresses: &[IpAddr]) -> Option<Self> {
        let mut fence = Self::new(key, sandbox, addresses);
        fence.open = inside(&sandbox.path, || fence.rules.adopt())
            .flatten()
            .ok()??;
        Some(fence)
    }

    fn install_again(&mut self) -> io::Result<()> {
        let rules = &mut self.rules;
        inside(&self.sandbox.path, || {
            rules.sees_frames = interface_exists(&rules.interface);
            // Kernels before 5.16 cannot filter outgoing raw frames, so retry without that rule.
            // IP, ARP and neighbour discovery are still blocked.
            rules.install().or_else(|_| {
                rules.sees_frames = false;
                rules.install()
            })
        })??;
        self.open = Side::A;
        self.was_opened = false;
        Ok(())
    }

    fn arm(&mut self, timeout_ms: u64) -> io::Result<()> {
        if self.try_arm(timeout_ms).is_err() {
            // A program in the pod has probably flushed the nftables rules. Install them again,
            // with the address blocked. The current renewal will unblock it when it is confirmed.
            self.install_again()?;
            self.try_arm(timeout_ms)?;
        }
        self.is_armed = true;
        Ok(())
    }

    fn try_arm(&mut self, timeout_ms: u64) -> io::Result<()> {
        let rules = &mut self.rules;
        let side = self.open.other();
        inside(&self.sandbox.path, || {
            if !rules.sees_frames
                && interface_exists(&rules.interface)
                && let Err(reason) = rules.install_for_frames()
            {
                debug!(%reason, "fencing cannot block frames from raw packet sockets");
            }
            rules.arm(side, timeout_ms)
        })?
    }

    fn open_armed(&mut self) -> io::Result<()> {
        let side = self.open.other();
        inside(&self.sandbox.path, || self.rules.open(side))??;
        self.open = side;
        self.was_opened = true;
        self.is_armed = false;
        Ok(())
    }
}
