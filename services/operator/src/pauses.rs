//! How long to wait before the next try.

use std::time::Duration;

/// Short enough that a watch that was closed is missed by nobody.
const FIRST: Duration = Duration::from_millis(100);
/// An API server that comes back is found within this time; one that is down is asked a dozen times a minute for each kind.
const LONGEST: Duration = Duration::from_secs(5);

/// Doubles with every try in a row that was over at once.
#[derive(Debug)]
pub struct Pauses {
    next: Duration,
}

// === impl Pauses ===

impl Pauses {
    /// As if nothing had been tried yet.
    pub fn new() -> Self {
        Self { next: FIRST }
    }

    /// It worked.
    pub fn reset(&mut self) {
        *self = Self::new();
    }

    /// How long to wait after a try that lasted so long.
    pub fn after(&mut self, lasted: Duration) -> Duration {
        if lasted >= LONGEST / 2 {
            self.reset();
        }
        let pause = self.next;
        self.next = (pause * 2).min(LONGEST);
        pause
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{LONGEST, Pauses};

    /// Promise: a server that refuses at once is asked less and less; one that ends a watch in good time, at once.
    #[test]
    fn only_what_is_over_at_once_is_waited_for() {
        let mut pauses = Pauses::new();
        let first = pauses.after(Duration::ZERO);
        let refused: Vec<_> = (0..9).map(|_| pauses.after(Duration::ZERO)).collect();
        assert!(refused.is_sorted() && refused[0] > first);
        assert_eq!(refused[8], LONGEST);
        assert_eq!(pauses.after(LONGEST * 6), first);
    }
}
