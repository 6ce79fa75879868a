//! Tells egress claims by their names, which is all that holdings and `whohas` have of a claim.

/// Whether a claim with this name, such as "default/shop/egress=partner", is an egress claim.
pub fn is_egress_claim(name: &str) -> bool {
    name.contains("/egress=")
}
