//! Quotas, which limit the number of addresses that a namespace may have.

use crate::id::{ClusterName, Namespace};
use crate::stored::stored;

stored! {
    /// The address limits of one namespace, of which at least one is set. With dual stack, the two
    /// addresses of an interface count as one.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Quota {
        /// The Kubernetes cluster that the namespace belongs to.
        pub cluster: ClusterName = 1,
        /// The namespace that the quota applies to. It is never empty.
        pub namespace: Namespace = 2,
        /// The limit for dynamic addresses and claims together, or `None` for no limit.
        pub addresses: Option<u32> = 3,
        /// The limit for claims, whether or not a pod uses them, or `None` for no limit.
        pub static_addresses: Option<u32> = 4,
    }
}
