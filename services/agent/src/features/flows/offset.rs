//! Follows how far the node's clock is from the leader's. Pure.

#[derive(Default)]
pub struct ClockOffset {
    /// The node's boot by the leader's clock. So a step of the node's clock shows at once, also while no leader answers.
    /// A delayed message makes it too early, so the later of the last two counts.
    pub booted_wall_ms: [Option<u64>; 2],
    /// The offset at the last window's end.
    pub last_ms: i64,
}

impl ClockOffset {
    pub fn hear(&mut self, leader_wall_ms: u64, boot_time_ms: u64) {
        self.booted_wall_ms = [
            self.booted_wall_ms[1],
            leader_wall_ms.checked_sub(boot_time_ms),
        ];
    }

    /// Returns the larger offset of the window's two ends.
    pub fn end_window(&mut self, wall_ms: u64, boot_time_ms: u64) -> i64 {
        let before_ms = self.last_ms;
        if let Some(booted_ms) = self.booted_wall_ms[0].max(self.booted_wall_ms[1]) {
            self.last_ms = wall_ms.wrapping_sub(booted_ms.wrapping_add(boot_time_ms)) as i64;
        }
        std::cmp::max_by_key(before_ms, self.last_ms, |ms| ms.unsigned_abs())
    }
}
