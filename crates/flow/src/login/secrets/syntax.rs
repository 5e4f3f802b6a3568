//! The text forms of a secret's name, endpoints and fingerprints.

use std::net::Ipv6Addr;

/// Parses `sha256:…` into lowercase hex digits. It accepts the colons that `openssl x509 -fingerprint -sha256` prints.
pub fn fingerprint(text: &str) -> Option<String> {
    let digits = text.strip_prefix("sha256:")?.replace(':', "").to_ascii_lowercase();
    (digits.len() == 64 && digits.bytes().all(|byte| byte.is_ascii_hexdigit())).then_some(digits)
}

pub fn allows_endpoint(endpoints: &[String], endpoint: &str) -> bool {
    endpoints.iter().any(|one| parse_endpoint(one).as_deref() == Some(endpoint))
}

pub fn is_name(name: &str) -> bool {
    name.len() <= 64
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'))
}

/// Returns the canonical form of an endpoint: lowercase, with an IPv6 address in brackets.
pub fn endpoint(host: &str, port: u16) -> String {
    match host.trim_start_matches('[').trim_end_matches(']').parse::<Ipv6Addr>() {
        Ok(address) => format!("[{address}]:{port}"),
        Err(_) => format!("{}:{port}", host.to_ascii_lowercase()),
    }
}

/// Reads `HOST:PORT`; `None` if it is something else.
pub fn parse_endpoint(text: &str) -> Option<String> {
    let (host, port) = text.trim().rsplit_once(':')?;
    let is_bare_v6 = host.contains(':') && !host.starts_with('[');
    let is_host = !host.is_empty() && !host.contains(|c: char| c.is_whitespace() || matches!(c, '/' | '*' | '?'));
    let port = port.parse::<u16>().ok().filter(|port| *port != 0)?;
    (is_host && !is_bare_v6).then(|| endpoint(host, port))
}

/// Quotes `text` as one shell word, so that a job file cannot inject commands into a fix that an operator pastes.
pub fn shell_word(text: &str) -> String {
    let is_plain = !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "/._-:@%+=,".contains(c));
    if is_plain {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', "'\\''"))
    }
}
