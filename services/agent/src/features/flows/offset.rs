//! Tracks the offset between the node's wall clock and the leader's. This module does no I/O.

#[derive(Default)]
pub struct ClockOffset {
    /// The last two estimates of when this node booted, according to the leader's wall clock. With
    /// the boot time, we can detect a jump of the node's own wall clock immediately, even without a
    /// leader.
    ///
    /// The larger estimate is used, because a delayed message makes the boot seem earlier than it
    /// was.
    pub booted_wall_ms: [Option<u64>; 2],
    /// The clock offset in ms at the end of the previous window of flow records.
    pub last_ms: i64,
}

impl ClockOffset {
    pub fn record_leader_time(&mut self, leader_wall_ms: u64, boot_time_ms: u64) {
        self.booted_wall_ms = [
            self.booted_wall_ms[1],
            leader_wall_ms.checked_sub(boot_time_ms),
        ];
    }

    /// Updates the clock offset at the end of a window. Returns the offset at the window's start or
    /// end, whichever is larger in magnitude.
    pub fn end_window(&mut self, wall_ms: u64, boot_time_ms: u64) -> i64 {
        let before_ms = self.last_ms;
        if let Some(booted_ms) = self.booted_wall_ms[0].max(self.booted_wall_ms[1]) {
            self.last_ms = wall_ms.wrapping_sub(booted_ms.wrapping_add(boot_time_ms)) as i64;
        }
        std::cmp::max_by_key(before_ms, self.last_ms, |ms| ms.unsigned_abs())
    }
}
