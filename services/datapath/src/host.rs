//! What the node has that is not Berth's: its links, networks and other programs' rules.

pub mod bridged;
pub mod networks;
pub mod uplink;
