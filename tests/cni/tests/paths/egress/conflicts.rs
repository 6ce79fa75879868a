//! Other hosts that answer for an egress claim's address.
