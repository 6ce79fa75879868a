//! Waits for what the kernel finishes in the background, after it has acknowledged a change.
//!
//! A link that gets its carrier drops all that it should send until `linkwatch` has activated its queue. An IPv6 address is deaf until
//! `addrconf` has joined its multicast group and added its local route, even without duplicate address detection. On a busy node these
//! workers are milliseconds late, and a lost ARP or ND request is repeated only after a second.

use std::thread::sleep;
use std::time::{Duration, Instant};

use super::{Item, Kernel};

/// The longest that `linkwatch` puts an event off.
const PATIENCE: Duration = Duration::from_secs(1);
const LOOK_EVERY: Duration = Duration::from_micros(200);

impl Kernel {
    /// Returns when these added items carry packets. A link that stays without a carrier is no error: it may get one later.
    pub fn wait_until_active<'a>(&mut self, items: impl IntoIterator<Item = &'a Item>) {
        let deadline = Instant::now() + PATIENCE;
        for item in items {
            while self.is_pending(item) {
                if Instant::now() > deadline {
                    tracing::info!(%item, "not active yet, so the pod's first packets may be lost; if that repeats, check `ip link`");
                    return;
                }
                sleep(LOOK_EVERY);
            }
        }
    }

    fn is_pending(&mut self, item: &Item) -> bool {
        match *item {
            // Newer kernels do linkwatch's work at once when they are asked for the link.
            Item::Up { link } => matches!(self.link_at(link), Ok(Some(link)) if !link.is_active),
            Item::Address { link, address } => address.is_ipv6() && !self.receives(address, link),
            _ => false,
        }
    }
}
