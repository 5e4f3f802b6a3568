//! A datagram that tests whether UDP reaches a peer, without disturbing the connections with it.
//!
//! It requests a reserved version of QUIC. Every server answers with a Version Negotiation packet that repeats the connection
//! IDs, and keeps no state (RFC 9000 section 6).

/// The connection ID of a probe. It is random, so that only someone who has seen the probe can answer it.
pub(super) type ProbeId = [u8; 8];

const ID_LENGTH: u8 = size_of::<ProbeId>() as u8;
const LONG_HEADER: u8 = 0xc0;
const RESERVED_VERSION: [u8; 4] = [0x1a, 0x2a, 0x3a, 0x4a];
/// A server ignores a smaller probe, and QUIC cannot use a path that drops a datagram of this size.
const PROBE_BYTES: usize = 1200;

pub(super) fn request(id: ProbeId) -> Vec<u8> {
    let mut packet = [&[LONG_HEADER][..], &RESERVED_VERSION, &[ID_LENGTH], &id, &[ID_LENGTH], &id].concat();
    packet.resize(PROBE_BYTES, 0);
    packet
}

/// Returns the probe that a datagram answers; `None` for any other datagram.
pub(super) fn answered_by(datagram: &[u8]) -> Option<ProbeId> {
    match datagram {
        [0x80..=0xff, 0, 0, 0, 0, ID_LENGTH, rest @ ..] => rest.first_chunk().copied(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reflected_or_truncated_probe_is_not_an_answer() {
        let mut packet = request([7; 8]);
        assert_eq!(answered_by(&packet), None);
        packet[1..5].fill(0);
        assert_eq!(answered_by(&packet), Some([7; 8]));
        assert_eq!(answered_by(&packet[..13]), None);
    }
}
