//! Adds a checksum to every value stored in sled. The checksum covers the value's key, its kind and
//! its payload.
//!
//! sled has checksums of its own. Ours also detect a value that is returned under the wrong key, or
//! that is of the wrong kind. An outdated value is detected separately, by the hash chains in the
//! log and the history.

/// The size of the header before each payload: 4 bytes of checksum and 1 byte for the kind.
const FRAME_BYTES: usize = 5;

/// Returns the value to store for a payload: a little-endian CRC-32C checksum, then the kind, then
/// the payload. The checksum also covers the key.
pub(crate) fn frame(kind: u8, key: &[u8], payload: &[u8]) -> Vec<u8> {
    let mut value = Vec::with_capacity(FRAME_BYTES + payload.len());
    value.extend_from_slice(&checksum(kind, key, payload).to_le_bytes());
    value.push(kind);
    value.extend_from_slice(payload);
    value
}

/// Verifies the kind and checksum of a stored value, and returns its payload. On a mismatch,
/// returns a description of the damage.
pub(crate) fn unframe<'a>(kind: u8, key: &[u8], value: &'a [u8]) -> Result<&'a [u8], String> {
    let Some((head, payload)) = value.split_at_checked(FRAME_BYTES) else {
        return Err(format!("database record {} is truncated", name(key)));
    };
    let stored = u32::from_le_bytes([head[0], head[1], head[2], head[3]]);
    if head[4] != kind || stored != checksum(kind, key, payload) {
        return Err(format!(
            "database record {} does not match its checksum",
            name(key)
        ));
    }
    Ok(payload)
}

fn checksum(kind: u8, key: &[u8], payload: &[u8]) -> u32 {
    let of_key = crc32c::crc32c(key);
    crc32c::crc32c_append(crc32c::crc32c_append(of_key, &[kind]), payload)
}

fn name(key: &[u8]) -> String {
    key.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_checksum_is_crc_32c() {
        // Its check value is 0xe3069283 (RFC 3720, B.4's polynomial over the digits); that of CRC-32 (IEEE) is another one.
        let value = frame(b'3', b"12", b"456789");
        assert_eq!(value[..4], 0xe306_9283_u32.to_le_bytes());
    }

    #[test]
    fn a_frame_opens_only_as_what_was_closed() {
        // A value that moved to another key, changed its kind or one bit is never taken for the right one.
        let value = frame(b'l', b"key", b"payload");
        assert_eq!(unframe(b'l', b"key", &value), Ok(&b"payload"[..]));
        assert!(unframe(b'l', b"kez", &value).is_err());
        assert!(unframe(b's', b"key", &value).is_err());
        assert!(unframe(b'l', b"key", &value[..4]).is_err());
        for bit in 0..value.len() * 8 {
            let mut flipped = value.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(unframe(b'l', b"key", &flipped).is_err(), "bit {bit}");
        }
    }
}
