//! The simulator's chances and ids, from a seed.

use berth_testkit_core::random;

/// A stream of numbers.
#[derive(Clone, Debug)]
pub(super) struct Random(random::Random);

// === impl Random ===

impl Random {
    pub(super) fn new(seed: u64) -> Self {
        Self(random::Random::new(seed))
    }

    pub(super) fn next(&mut self) -> u64 {
        self.0.any()
    }

    /// 0 to `bound` - 1; 0 for a bound of 0.
    pub(super) fn below(&mut self, bound: u64) -> u64 {
        self.0.below(bound)
    }

    /// True with so many chances in a thousand. Takes no number where there is nothing to decide.
    pub(super) fn chance(&mut self, per_mille: u32) -> bool {
        per_mille > 0 && self.below(1000) < u64::from(per_mille)
    }

    /// So many hexadecimal digits, at most 16.
    pub(super) fn hex(&mut self, digits: usize) -> String {
        let text = format!("{:016x}", self.next());
        text[..digits.min(16)].to_owned()
    }

    pub(super) fn request_id(&mut self) -> String {
        let (a, b) = (self.hex(16).to_uppercase(), self.hex(16).to_uppercase());
        format!(
            "{}-{}-{}-{}-{}",
            &a[..8],
            &a[8..12],
            &a[12..],
            &b[..4],
            &b[4..]
        )
    }
}
