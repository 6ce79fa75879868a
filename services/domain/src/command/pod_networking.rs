//! Commands that change PodNetworking rules.

use crate::id::PodNetworkingName;
use crate::row::PodNetworkingSpec;
use crate::stored::stored;

stored! {
    /// Creates or updates a PodNetworking rule. Refused if its selectors would match every pod
    /// although `match_all` is not set.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct SetPodNetworking {
        /// The rule's name. If no rule has this name, a new one is created.
        pub name: PodNetworkingName = 1,
        /// The rule's new settings.
        pub spec: PodNetworkingSpec = 2,
    }
}

stored! {
    /// Deletes a PodNetworking rule. Running pods keep their addresses.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct DeletePodNetworking {
        /// The rule to delete.
        pub name: PodNetworkingName = 1,
    }
}
