//! The blocks of source ports of an egress claim follow the nodes' demand.
