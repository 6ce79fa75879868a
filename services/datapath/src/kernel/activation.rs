//! Waits for work that the kernel finishes in the background after it has acknowledged a change.
//! There are two kinds:
//! - An interface that has just gained its carrier drops all outgoing packets until the kernel's
//!   `linkwatch` worker activates its queue.
//! - A new IPv6 address receives nothing until the `addrconf` worker has joined its multicast group
//!   and added its local route. This is so even without duplicate address detection.
//!
//! On a busy node these workers run milliseconds late. That is worth waiting for, because a lost
//! ARP or ND request is not repeated for a second.

use std::thread::sleep;
use std::time::{Duration, Instant};

use super::{Item, Kernel};

/// The longest time to wait for activation. The kernel's `linkwatch` worker delays an event by at
/// most one second.
const ACTIVATION_TIMEOUT: Duration = Duration::from_secs(1);
/// How often to check whether an interface or address has become active.
const POLL_INTERVAL: Duration = Duration::from_micros(200);

impl Kernel {
    /// Waits until the newly added interfaces and addresses in `items` can carry packets, or until
    /// the timeout. An interface without a carrier is not an error, because it may get one later.
    pub fn wait_until_active<'a>(&mut self, items: impl IntoIterator<Item = &'a Item>) {
        let deadline = Instant::now() + ACTIVATION_TIMEOUT;
        for item in items {
            while self.is_pending(item) {
                if Instant::now() > deadline {
                    tracing::info!(%item, "not active yet, so the pod's first packets may be lost; if that repeats, check `ip link`");
                    return;
                }
                sleep(POLL_INTERVAL);
            }
        }
    }

    fn is_pending(&mut self, item: &Item) -> bool {
        match *item {
            // On newer kernels, querying an interface also makes the kernel run its pending
            // `linkwatch` work immediately.
            Item::Up { link } => matches!(self.link_at(link), Ok(Some(link)) if !link.is_active),
            Item::Address { link, address } => {
                address.is_ipv6() && !self.delivers_locally(address, link)
            }
            _ => false,
        }
    }
}
