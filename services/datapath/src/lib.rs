//! The node's data path: the links, routes and rules that carry a pod's packets.
//!
//! Knows nothing of CNI, gRPC or who may have which address. Read `OVERVIEW.md` first.

mod attachment;
pub use attachment::{Address, Attachment, Mac, Mode, Owner, Request, Route};

mod node;
pub use node::{Held, Node, Settings};

mod survey;

mod links;

mod plan;

mod netfilter;

mod records;
pub use records::Records;

mod kernel;

mod error;
pub use error::Error;
