//! The command that assigns addresses to several interfaces of a pod at once.

use super::Bind;
use crate::stored::stored;

stored! {
    /// Assigns addresses to several interfaces of one sandbox. If one interface is refused, all are
    /// refused with [`crate::outcome::Refusal::NotAll`].
    ///
    /// This command must not have a request ID. As with any ADD, a retry is recognized by its
    /// container ID and interface names.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct BindAll {
        /// The binds, which are applied in order. Each sees the result of the previous ones.
        pub binds: Vec<Bind> = 1,
    }
}
