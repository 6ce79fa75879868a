//! The reports that the imports print, as text and as JSON.

pub mod csv;
pub mod host_local;
pub mod takeover;
pub mod terway;
