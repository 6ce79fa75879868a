//! Command-line options that several berthctl commands share.

pub mod boolean;
pub mod change;
pub mod description;
pub mod field_mask;
pub mod freshness;
pub mod peer;
pub mod period;
pub mod resettable;
