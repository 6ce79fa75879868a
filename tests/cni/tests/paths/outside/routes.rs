//! Masquerading, and plain routes through any node.
