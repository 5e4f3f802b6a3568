//! Validation rules for individual values of cluster.toml.
//!
//! These are pure predicates and parsers for `config::cluster`. They know nothing about positions or error messages.

use std::net::SocketAddr;

/// Maximum total size of a peer's tags. The tags are gossiped as one value, and a value over 8 KiB would block all other gossip
/// from that peer.
pub(crate) const META_BYTES_MAX: usize = 4 << 10;
const SEED_PORT: u16 = 7420;

pub(crate) fn is_meta_key(key: &str) -> bool {
    !key.is_empty() && key.len() <= 64 && key.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-'))
}

/// Returns whether `text` is a valid prefix for the environment variables that hold secrets. An empty prefix is valid, and
/// disables those variables.
pub(crate) fn is_variable_prefix(text: &str) -> bool {
    let is_word = text.starts_with(|c: char| c.is_ascii_uppercase())
        && text.ends_with('_')
        && text.chars().all(|c| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_');
    text.is_empty() || is_word
}

/// Reads IP:PORT; `localhost` is the IPv4 loopback.
pub(crate) fn address(text: &str) -> Option<SocketAddr> {
    match text.strip_prefix("localhost:") {
        Some(port) => Some(SocketAddr::from(([127, 0, 0, 1], port.parse().ok()?))),
        None => text.parse().ok(),
    }
}

/// Reads HOST, HOST:PORT, [V6] or [V6]:PORT and returns it with a port.
pub(crate) fn seed(text: &str) -> Option<String> {
    if let Ok(address) = text.parse::<SocketAddr>() {
        return (address.port() != 0).then(|| address.to_string());
    }
    if let Ok(ip) = text.trim_start_matches('[').trim_end_matches(']').parse() {
        return Some(SocketAddr::new(ip, SEED_PORT).to_string());
    }
    let (host, port) = match text.split_once(':') {
        Some((host, port)) => (host, port.parse().ok().filter(|port| *port != 0)?),
        None => (text, SEED_PORT),
    };
    let is_host = !host.is_empty()
        && host.len() <= 253
        && host
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_'));
    is_host.then(|| format!("{host}:{port}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seed_gets_default_port() {
        let cases = [
            ("10.0.0.1", Some("10.0.0.1:7420")),
            ("10.0.0.1:1", Some("10.0.0.1:1")),
            ("sh-1.example", Some("sh-1.example:7420")),
            ("sh-1:99", Some("sh-1:99")),
            ("::1", Some("[::1]:7420")),
            ("[::1]:5", Some("[::1]:5")),
            ("", None),
            ("a b", None),
            ("a:0", None),
            ("a:x", None),
            ("http://a", None),
        ];
        for (text, expected) in cases {
            assert_eq!(seed(text).as_deref(), expected, "{text}");
        }
    }
}
