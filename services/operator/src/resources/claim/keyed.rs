//! Defines a compact in-memory form of a claim from the ledger. The operator uses this form for all
//! claims that can get a generated IPClaim object.

use berth_conventions::generated_claim;
use berth_proto::v1::Claim;
use prost::Message;

use crate::key::Key;

/// A claim, together with the key of the IPClaim object that would be generated for it.
#[derive(PartialEq)]
pub struct KeyedClaim {
    pub key: Key,
    /// The claim's full name in the ledger.
    pub name: Box<str>,
    /// The claim as protobuf, which takes much less memory than the struct.
    encoded: Box<[u8]>,
}

impl KeyedClaim {
    pub fn new(claim: Claim) -> Self {
        let object_name = generated_claim::name(identity(&claim), claim.id);
        // Drop the long texts that an IPClaim does not show.
        let claim = Claim {
            awaits: String::new(),
            description: String::new(),
            holder: String::new(),
            failover: None,
            ..claim
        };
        Self {
            key: Key::new(&claim.namespace, &object_name),
            name: claim.name.as_str().into(),
            encoded: claim.encode_to_vec().into(),
        }
    }

    pub fn claim(&self) -> Claim {
        // `new` encoded these bytes, so decoding them cannot fail.
        Claim::decode(&*self.encoded).unwrap_or_default()
    }
}

/// Returns the claim's name without its cluster and namespace.
pub fn identity(claim: &Claim) -> &str {
    claim.name.splitn(3, '/').last().unwrap_or_default()
}
