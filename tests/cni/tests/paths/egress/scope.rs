//! Which calls of a selected pod get an egress claim's address.
