//! Interned strings for names that many rows repeat, such as namespaces. Each row stores only a
//! pointer to a shared copy.

use super::text::Text;
use foldhash::fast::RandomState;
use std::borrow::Borrow;
use std::cell::RefCell;
use std::collections::HashSet;
use std::fmt;
use std::sync::Arc;

/// A thread's table of interned strings must reach this size before unused strings are removed from
/// it.
const PRUNE_THRESHOLD_MIN: usize = 256;

/// An interned string. It compares and hashes by its bytes, so it makes no difference whether two
/// values share the same copy.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Shared(Arc<Text<46>>);

/// The strings that one thread has interned.
#[derive(Default)]
struct Interner {
    texts: HashSet<Shared, RandomState>,
    /// The number of strings that were still in use after the last cleanup.
    used: usize,
}

thread_local! {
    /// Each thread has its own table, so that no lock is needed and threads do not contend for the
    /// same reference counts.
    static KNOWN: RefCell<Interner> = RefCell::default();
}

impl Shared {
    pub(super) fn new(text: &str) -> Self {
        Self::without_allocating(text.as_bytes())
            .unwrap_or_else(|| KNOWN.with_borrow_mut(|known| known.add(text)))
    }

    /// Returns the interned copy of `text`, or `None` if this thread has not interned it yet.
    pub(super) fn without_allocating(text: &[u8]) -> Option<Self> {
        KNOWN.with_borrow(|known| known.texts.get(text).cloned())
    }

    pub(super) fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }

    pub(super) fn as_str(&self) -> &str {
        self.0.as_str()
    }
}

impl Interner {
    fn add(&mut self, text: &str) -> Shared {
        if self.texts.len() >= PRUNE_THRESHOLD_MIN.max(2 * self.used) {
            self.texts.retain(|text| Arc::strong_count(&text.0) > 1);
            self.used = self.texts.len();
        }
        let shared = Shared(Arc::new(Text::new(text)));
        self.texts.insert(shared.clone());
        shared
    }
}

impl Borrow<[u8]> for Shared {
    fn borrow(&self) -> &[u8] {
        self.as_bytes()
    }
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: equal texts share one copy while it is used, and texts that nobody uses do not pile up.
    #[test]
    fn used_texts_are_shared_and_others_go() {
        let used = Shared::new("shop");
        (0..10_000).for_each(|number| drop(Shared::new(&number.to_string())));
        assert!(Arc::ptr_eq(&used.0, &Shared::new("shop").0));
        assert!(KNOWN.with_borrow(|known| known.texts.len()) <= PRUNE_THRESHOLD_MIN);
    }

    /// Promise: a text equals itself from another thread, and texts sort by their bytes.
    #[test]
    fn sharing_never_shows() {
        let other = std::thread::spawn(|| Shared::new("b"))
            .join()
            .expect("a text");
        assert!(Shared::new("a") < other && Shared::new("b") == other && other < Shared::new("c"));
    }
}
