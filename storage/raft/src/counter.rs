//! A minimal state machine for tests. It adds up the numbers in the log entries, and accepts every
//! number.

use crate::state_machine::{CHUNK_BYTES_MAX, Error, StateMachine};

/// A state machine that sums 64-bit numbers. It also counts the numbers, and keeps a running hash
/// that depends on their order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counter {
    /// How many numbers have been added.
    pub count: u64,
    /// The sum of all numbers so far.
    pub sum: u64,
    /// A running hash of all numbers added. It changes if the same numbers are added in a different
    /// order.
    pub order: u64,
}

#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Unknown(&'static str);

// === impl Counter ===

impl StateMachine for Counter {
    /// Applying an entry returns the number that was added.
    type Effect = u64;
    type Image = Counter;

    fn apply(&mut self, index: u64, data: &[u8]) -> Result<u64, Error> {
        let bytes: [u8; 8] = data
            .get(..8)
            .and_then(|head| head.try_into().ok())
            .ok_or(Error {
                index,
                source: Box::new(Unknown("an entry begins with eight bytes")),
            })?;
        let number = u64::from_le_bytes(bytes);
        self.count += 1;
        self.sum = self.sum.wrapping_add(number);
        self.order = self.order.rotate_left(7).wrapping_mul(0x100_0000_01b3) ^ number;
        Ok(number)
    }

    fn freeze(&self) -> Counter {
        self.clone()
    }

    fn encode(image: Counter) -> Box<dyn Iterator<Item = Vec<u8>> + Send> {
        // Use three chunks, so that tests can interrupt a snapshot transfer partway through.
        let numbers = [image.count, image.sum, image.order];
        const { assert!(CHUNK_BYTES_MAX > 8) };
        Box::new(
            numbers
                .into_iter()
                .map(|number| number.to_le_bytes().to_vec()),
        )
    }

    fn restore(
        &mut self,
        index: u64,
        chunks: &mut dyn Iterator<Item = Vec<u8>>,
    ) -> Result<(), Error> {
        let mut number = || {
            let chunk = chunks
                .next()
                .and_then(|chunk| <[u8; 8]>::try_from(chunk).ok());
            chunk.map(u64::from_le_bytes).ok_or(Error {
                index,
                source: Box::new(Unknown("a chunk is missing")),
            })
        };
        *self = Counter {
            count: number()?,
            sum: number()?,
            order: number()?,
        };
        Ok(())
    }

    fn digest(&self) -> [u8; 32] {
        let mut digest = [0; 32];
        digest[..8].copy_from_slice(&self.count.to_le_bytes());
        digest[8..16].copy_from_slice(&self.sum.to_le_bytes());
        digest[16..24].copy_from_slice(&self.order.to_le_bytes());
        digest
    }
}
