//! The `[source]` and `[sink]` tables of job.toml: how to reach a database, where to start.
//!
//! Called by `config::job`. Passwords are read here and never printed.

use peer_flow::login::secrets;
use peer_replication::job::StartPoint;
use peer_replication::job::database::{DatabaseSpec, GROUP_PREFIX, Secret, TlsMode};
use peer_replication::stream::{BinlogPosition, TransactionSet};
use peer_replication::text::wall_time;
use toml::de::DeValue;

use crate::config::document::{Section, lookup_choice};
use crate::config::fault_list::FaultList;

/// Keys that both kinds of endpoint share.
pub(crate) const ENDPOINT_KEYS: [&str; 12] = [
    "kind",
    "host",
    "port",
    "user",
    "password",
    "tls",
    "ca",
    "certificate",
    "constraint",
    "affinity",
    "spread",
    "meta_schema",
];

/// Maximum servers in `hosts`, which is the member limit of MySQL Group Replication.
const HOSTS_MAX: usize = 9;

pub(crate) const PEM_BEGIN: &str = "-----BEGIN CERTIFICATE-----";
pub(crate) const CA_EXAMPLE: &str = "-----BEGIN CERTIFICATE-----…";
const CERTIFICATE_EXAMPLE: &str = "sha256:3f1c…";

const TLS_MODES: [(&str, TlsMode); 5] = [
    ("preferred", TlsMode::Preferred),
    ("disabled", TlsMode::Disabled),
    ("required", TlsMode::Required),
    ("verify-ca", TlsMode::VerifyCa),
    ("verify-identity", TlsMode::VerifyIdentity),
];

/// Reads the servers as (host, port) pairs, either from `hosts` or from the `host` and `port` keys. The result is empty only if a
/// fault was reported.
pub(crate) fn addresses(section: &Section<'_, '_>, faults: &mut FaultList) -> Vec<(String, u16)> {
    const FIX: &str = "hosts = [\"db1:3306\", \"db2:3306\"]";
    let Some(node) = section.node("hosts") else {
        return address(section, faults).into_iter().collect();
    };
    if section.node("host").or(section.node("port")).is_some() {
        faults.value(
            &section.found("hosts", node, ()),
            "`hosts` together with `host` or `port`",
            "either `hosts`, or `host` and `port`",
            FIX,
        );
    }
    address_list(section, "hosts", ["db1:3306", "db2:3306"], faults)
}

/// Reads a list of `HOST:PORT`, which is empty if the key is absent.
pub(crate) fn address_list(
    section: &Section<'_, '_>,
    key: &str,
    example: [&str; 2],
    faults: &mut FaultList,
) -> Vec<(String, u16)> {
    let (Some(node), Some(texts)) = (section.node(key), section.texts(key, example[0], faults)) else {
        return Vec::new();
    };
    let place = section.found(key, node, ());
    let fix = format!("{key} = {example:?}");
    let mut all = Vec::new();
    if !(1..=HOSTS_MAX).contains(&texts.len()) {
        faults.value(
            &place,
            &format!("{} servers", texts.len()),
            &format!("1 to {HOSTS_MAX}"),
            &fix,
        );
    }
    for text in &texts {
        match host_and_port(&text.value) {
            Some(address) if !all.contains(&address) => all.push(address),
            _ => faults.invalid_escaped(text, "HOST:PORT, with each server listed once", &fix),
        }
    }
    all
}

/// Reads `HOST:PORT`; `None` if the text is something else.
pub(crate) fn host_and_port(text: &str) -> Option<(String, u16)> {
    let (host, port) = secrets::parse_endpoint(text)
        .and(text.trim().rsplit_once(':'))
        .filter(|(host, _)| !host.starts_with(GROUP_PREFIX) && host.len() <= 255 && !host.contains(char::is_control))?;
    Some((host.trim_matches(['[', ']']).to_owned(), port.parse().ok()?))
}

/// Reads `host` and `port`; `None` if the host is missing.
pub(crate) fn address(section: &Section<'_, '_>, faults: &mut FaultList) -> Option<(String, u16)> {
    let mut host = section.required_text("host", "127.0.0.1", faults);
    // An IPv6 address may be written in brackets, as in a URL.
    if let Some(host) = &mut host
        && let Some(address) = host.value.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'))
        && address.parse::<std::net::Ipv6Addr>().is_ok()
    {
        host.value = address.to_owned();
    }
    if let Some(host) = &host
        && host.value.contains(|c: char| c.is_whitespace() || c == '/' || c == '[')
    {
        faults.invalid_text(host, "a host name or address, without port or scheme", "host = \"10.0.0.9\"");
    }
    if let Some(host) = host
        .as_ref()
        .filter(|host| host.value.starts_with(GROUP_PREFIX) && section.node("port").is_some())
    {
        faults.value(
            host,
            "a database group together with `port`",
            "no `port`, because each member of the group has its own port",
            "remove `port`",
        );
    }
    let port = section
        .number("port", (1, 65535), 3306, faults)
        .map_or(3306, |port| port.value);
    Some((host?.value, u16::try_from(port).expect("the bounds were checked")))
}

/// Reads the login settings for the database at `address`; `None` if they are invalid.
pub(crate) fn database(
    section: &Section<'_, '_>,
    kinds: &[&str],
    address: Option<&(String, u16)>,
    faults: &mut FaultList,
) -> Option<DatabaseSpec> {
    section.word("kind", kinds, faults);
    let user = section.required_text("user", "repl", faults);
    let password = password(section, faults);
    let tls = tls(section, faults);
    let (host, port) = address?.clone();
    Some(DatabaseSpec {
        host,
        port,
        user: user?.value,
        password: password?,
        tls: tls.mode,
        tls_ca: tls.ca,
        tls_certificate: tls.certificate,
        ignores_binlog: false,
    })
}

/// Reads the password: its text, or the name of a secret.
pub(crate) fn password(section: &Section<'_, '_>, faults: &mut FaultList) -> Option<Secret> {
    const EXPECTED: &str = "a string or { secret = \"NAME\" }";
    const FIX: &str = "password = { secret = \"orders-src\" }";
    let Some(node) = section.node("password") else {
        return Some(Secret::Text(String::new()));
    };
    match node.get_ref() {
        DeValue::String(text) => Some(Secret::Text(text.to_string())),
        DeValue::Table(_) => named_secret(section, "password", "orders-src", faults),
        _ => {
            faults.wrong_type(&section.full_key("password"), node, EXPECTED, FIX);
            None
        }
    }
}

/// Reads `key = { secret = "NAME" }`. `example` is the name that a fault suggests.
pub(crate) fn named_secret(section: &Section<'_, '_>, key: &str, example: &str, faults: &mut FaultList) -> Option<Secret> {
    let node = section.node(key)?;
    let fix = format!("{key} = {{ secret = \"{example}\" }}");
    if !node.get_ref().is_table() {
        faults.wrong_type(&section.full_key(key), node, "{ secret = \"NAME\" }", &fix);
        return None;
    }
    let table = Section::new(section.full_key(key), node, &["secret"], faults);
    let name = table.required_text("secret", example, faults)?;
    if secrets::is_name(&name.value) {
        return Some(Secret::Named(name.value));
    }
    faults.invalid_escaped(&name, secrets::NAME_FORM, &fix);
    None
}

/// The settings for verifying the server's identity.
struct Tls {
    mode: TlsMode,
    ca: Option<String>,
    certificate: Option<String>,
}

fn tls(section: &Section<'_, '_>, faults: &mut FaultList) -> Tls {
    let found = section.word("tls", &TLS_MODES.map(|(word, _)| word), faults);
    let mode = found.as_ref().and_then(|found| lookup_choice(&found.value, &TLS_MODES));
    let mut mode = mode.unwrap_or_default();
    let ca = section.text("ca", CA_EXAMPLE, faults);
    let verifies = matches!(mode, TlsMode::VerifyCa | TlsMode::VerifyIdentity);
    match (&found, &ca) {
        (Some(found), None) if verifies => {
            faults.value(
                found,
                &format!("`{}` without `ca`", found.value),
                "the CA certificates that verify the server",
                &ca_fix(),
            );
        }
        (_, Some(ca)) if !verifies => {
            faults.value(
                ca,
                "`ca` with a `tls` mode that does not verify certificates",
                "tls = verify-ca or verify-identity",
                "tls = \"verify-ca\"",
            );
        }
        (_, Some(ca)) if !ca.value.contains(PEM_BEGIN) => {
            let found = "text that contains no certificate; file paths are no longer supported here";
            faults.value(ca, found, "the certificate itself, as PEM text", &ca_fix());
        }
        _ => {}
    }
    let certificate = section.text("certificate", CERTIFICATE_EXAMPLE, faults);
    if let Some(pinned) = &certificate {
        match (&found, mode) {
            (None, _) => mode = TlsMode::Required,
            (Some(_), TlsMode::Required) => {}
            (Some(found), _) => faults.value(
                found,
                &format!("`{}` together with `certificate`", found.value),
                "`required`, because `certificate` is sufficient to identify the server",
                "tls = \"required\"",
            ),
        }
        if secrets::fingerprint(&pinned.value).is_none() {
            let expected = "`sha256:` and the 64 hexadecimal digits that `peer check` prints";
            let fix = format!("certificate = \"{CERTIFICATE_EXAMPLE}\"");
            faults.invalid_escaped(pinned, expected, &fix);
        }
    }
    Tls {
        mode,
        ca: ca.map(|ca| ca.value),
        certificate: certificate.and_then(|pinned| secrets::fingerprint(&pinned.value)),
    }
}

/// Returns an example of the `ca` setting, for use as the fix of a fault.
pub(crate) fn ca_fix() -> String {
    format!("ca = \"\"\"\n{PEM_BEGIN}\n…the text of the CA's file…\n-----END CERTIFICATE-----\"\"\"")
}

pub(crate) fn start(section: &Section<'_, '_>, faults: &mut FaultList) -> StartPoint {
    const WORDS: [&str; 3] = ["snapshot", "now", "snapshot-only"];
    let Some(node) = section.node("start") else {
        return StartPoint::Snapshot;
    };
    if node.get_ref().as_table().is_some() {
        let table = Section::new(section.full_key("start"), node, &["gtid", "file", "position", "time"], faults);
        return start_table(&table, node.span().start, faults).unwrap_or(StartPoint::Snapshot);
    }
    match section.word("start", &WORDS, faults) {
        Some(found) if found.value == "now" => StartPoint::Now,
        Some(found) if found.value == "snapshot-only" => StartPoint::SnapshotOnly,
        _ => StartPoint::Snapshot,
    }
}

/// Reads `start` in table form: `{ gtid = … }`, `{ file = …, position = … }` or `{ time = … }`; `None` if it is invalid.
fn start_table(table: &Section<'_, '_>, at: usize, faults: &mut FaultList) -> Option<StartPoint> {
    const FIX: &str = "start = \"snapshot\"";
    let gtid = table.text("gtid", "3E11FA47-71CA-11E1-9E33-C80AA9429562:1-140", faults);
    let file = table.non_empty_text("file", "binlog.000003", faults);
    let position = table.number("position", (4, u64::MAX), 157, faults);
    match (gtid, file, position, table.text("time", "2026-12-01T08:00:00Z", faults)) {
        (None, None, None, Some(time)) => {
            let seconds = wall_time::parse_with_zone(&time.value);
            if seconds.is_none() {
                let expected = "a time in whole seconds, with a time zone";
                let fix = "start = { time = \"2026-12-01T08:00:00Z\" }";
                faults.value(&time, &format!("`{}`", time.value), expected, fix);
            }
            seconds.map(StartPoint::Time)
        }
        (Some(gtid), None, None, None) => match TransactionSet::parse(&gtid.value) {
            Ok(set) => Some(StartPoint::Gtid(set)),
            Err(error) => {
                faults.value(&gtid, &format!("`{}`: {error}", gtid.value), "a GTID set", FIX);
                None
            }
        },
        (None, Some(file), Some(position), None) => Some(StartPoint::File(BinlogPosition::new(file.value, position.value))),
        _ => {
            let expected = "{ gtid = … }, { file = …, position = … } or { time = … }";
            faults.value_at(
                &table.location().0,
                at,
                "incomplete or conflicting start options",
                expected,
                FIX,
            );
            None
        }
    }
}
