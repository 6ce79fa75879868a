//! The text of a name that many rows have in common, such as a namespace: one pointer, to a copy that they share.

use super::text::Text;
use foldhash::fast::RandomState;
use std::borrow::Borrow;
use std::cell::RefCell;
use std::collections::HashSet;
use std::fmt;
use std::sync::Arc;

/// With fewer texts, a thread does not look for unused ones.
const KEPT_MIN: usize = 256;

/// Compares and hashes as its bytes do; whether two share their copy never shows.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Shared(Arc<Text<46>>);

/// The texts that one thread has made.
#[derive(Default)]
struct Known {
    texts: HashSet<Shared, RandomState>,
    /// How many were in use at the last look.
    used: usize,
}

thread_local! {
    /// Per thread, so that no lock is needed and threads do not count references on each other's cache lines.
    static KNOWN: RefCell<Known> = RefCell::default();
}

impl Shared {
    pub(super) fn new(text: &str) -> Self {
        Self::without_allocating(text.as_bytes())
            .unwrap_or_else(|| KNOWN.with_borrow_mut(|known| known.add(text)))
    }

    /// None if this thread has no such text yet.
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

impl Known {
    fn add(&mut self, text: &str) -> Shared {
        if self.texts.len() >= KEPT_MIN.max(2 * self.used) {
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
        assert!(KNOWN.with_borrow(|known| known.texts.len()) <= KEPT_MIN);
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
