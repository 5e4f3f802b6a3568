//! Checks the syntax of the strings in a job file.

use std::net::Ipv6Addr;

use peer_flow::login::secrets;
use peer_replication::ids::JobName;
use peer_replication::job::database::{GROUP_PREFIX, format_address, split_address};
use peer_replication::job::kafka::topic::{TopicTemplate, is_topic_name};
use peer_replication::serialization::TextFormat;
use peer_replication::stream::TransactionSet;
use peer_replication::text::wall_time;
use peer_schema::filter::FILTER_BYTES_MAX;
use peer_schema::filter::parse::parse;

use crate::config::fault_list::{FaultList, Located};

const IDENTIFIER_CHARS_MAX: usize = 64;

const PEM_BEGIN: &str = "-----BEGIN CERTIFICATE-----";
pub(super) const CA_FIX: &str =
    "ca = \"\"\"\n-----BEGIN CERTIFICATE-----\n…the text of the CA's file…\n-----END CERTIFICATE-----\"\"\"";

const TOPIC_CHARACTERS: &str = "up to 249 letters, digits, `.`, `_` and `-`";

/// Why a string is invalid.
struct Mismatch {
    found: String,
    expected: String,
}

/// Returns the string as a job's document spells it. If the string is invalid, reports a fault with the given `fix`, and returns
/// `None` unless the rest of the job can still be checked with the string.
pub(super) fn check(format: TextFormat, text: &Located<String>, fix: &str, faults: &mut FaultList) -> Option<String> {
    let mismatch = match normalize(format, &text.value) {
        Ok(text) => return Some(text),
        Err(mismatch) => mismatch,
    };
    let fix = match format {
        TextFormat::CaCertificates => CA_FIX,
        TextFormat::SkippedKind => "remove this value",
        TextFormat::RenameAction if text.key.ends_with(".rename-table") => "rename-table = \"pause\"",
        TextFormat::RenameAction => "list the kinds to skip, as in on_ddl = { drop-table = \"skip\" }",
        _ => fix,
    };
    faults.value(text, &mismatch.found, &mismatch.expected, fix);
    matches!(format, TextFormat::JobName | TextFormat::Host | TextFormat::RowFilter).then(|| text.value.clone())
}

fn normalize(format: TextFormat, text: &str) -> Result<String, Mismatch> {
    let mismatch = |expected: &str| Mismatch {
        found: format!("`{}`", text.escape_debug()),
        expected: expected.to_owned(),
    };
    let require = |is_valid: bool, expected: &str| is_valid.then(|| text.to_owned()).ok_or_else(|| mismatch(expected));
    match format {
        TextFormat::JobName => require(
            JobName(text.to_owned()).is_valid(),
            "letters, digits, _ and -, beginning with a letter or digit, at most 64 characters",
        ),
        TextFormat::SecretName => require(secrets::is_name(text), secrets::NAME_FORM),
        TextFormat::DatacenterGlob => require(!text.trim().is_empty(), "a datacenter or a glob such as `shang*`"),
        // An IPv6 address may be written in brackets, as in a URL.
        TextFormat::Host => match text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            Some(address) if address.parse::<Ipv6Addr>().is_ok() => Ok(address.to_owned()),
            _ => require(
                !text.contains(|c: char| c.is_whitespace() || c == '/' || c == '['),
                "a host name or address, without port or scheme",
            ),
        },
        TextFormat::Address => {
            let (host, port) = host_and_port(text).ok_or_else(|| mismatch("HOST:PORT"))?;
            Ok(format_address(&host, port))
        }
        // The text is not shown, because it may be a private key.
        TextFormat::CaCertificates => require(
            text.contains(PEM_BEGIN),
            "the certificate itself, as PEM text, and not a path",
        )
        .map_err(|mismatch| Mismatch {
            found: "text that contains no certificate".to_owned(),
            ..mismatch
        }),
        TextFormat::Fingerprint => {
            let expected = "`sha256:` and the 64 hexadecimal digits that `peer check` prints";
            let digits = secrets::fingerprint(text).ok_or_else(|| mismatch(expected))?;
            Ok(format!("sha256:{digits}"))
        }
        TextFormat::GtidSet => match TransactionSet::parse(text) {
            Ok(_) => Ok(text.to_owned()),
            Err(error) => Err(Mismatch {
                found: format!("`{text}`: {error}"),
                expected: "a GTID set".to_owned(),
            }),
        },
        TextFormat::Timestamp => require(
            wall_time::parse_with_zone(text).is_some(),
            "a time in whole seconds, with a time zone",
        ),
        TextFormat::Identifier => require(
            is_identifier(text),
            "a MySQL name of 1 to 64 characters, not ending in a space",
        ),
        TextFormat::TargetName => match without_braces(text) {
            name if name.contains("${") => Err(mismatch(
                "a capture group number such as $1, without braces and not followed by a digit",
            )),
            name => normalize(TextFormat::Identifier, &name),
        },
        TextFormat::RowFilter => check_row_filter(text).map(|()| text.to_owned()),
        TextFormat::TopicName => require(is_topic_name(text), TOPIC_CHARACTERS),
        TextFormat::TopicTemplate => require(
            TopicTemplate::parse(text).is_some(),
            &format!("{TOPIC_CHARACTERS}, with any of {{prefix}}, {{schema}} and {{table}}"),
        ),
        TextFormat::UnreservedTopicName => require(
            is_topic_name(text) && !text.starts_with("__"),
            &format!("{TOPIC_CHARACTERS}, not beginning with `__`"),
        ),
        TextFormat::RenameAction if text == "skip" => Err(skipped_rename()),
        TextFormat::SkippedKind if text == "ddl.rename-table" => Err(skipped_rename()),
        TextFormat::RenameAction | TextFormat::SkippedKind => Ok(text.to_owned()),
    }
}

/// After a skipped rename, later rows would have no well-defined target table.
fn skipped_rename() -> Mismatch {
    Mismatch {
        found: "`skip` for a schema change that moves rows to another table".to_owned(),
        expected: "`skip` only for individual kinds of schema change (rename-table cannot be skipped)".to_owned(),
    }
}

fn is_identifier(text: &str) -> bool {
    !text.is_empty()
        && text.chars().count() <= IDENTIFIER_CHARS_MAX
        && !text.ends_with(' ')
        && text.chars().all(|c| c != '\0' && u32::from(c) <= 0xffff)
}

/// Checks the syntax of `where`. Its columns are resolved later, on the source.
fn check_row_filter(text: &str) -> Result<(), Mismatch> {
    if text.len() > FILTER_BYTES_MAX {
        return Err(Mismatch {
            found: format!("{} bytes", text.len()),
            expected: format!("at most {FILTER_BYTES_MAX} bytes"),
        });
    }
    parse(text).map(drop).map_err(|error| Mismatch {
        found: format!("{} at character {}", error.found, error.at),
        expected: error.expected,
    })
}

/// Rewrites `${1}` as `$1`, unless a digit follows.
fn without_braces(text: &str) -> String {
    let mut parts = text.split("${");
    let mut name = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        match part.split_once('}') {
            Some((group, rest)) if group.parse::<u8>().is_ok() && !rest.starts_with(|c: char| c.is_ascii_digit()) => {
                name.extend(["$", group, rest]);
            }
            _ => name.extend(["${", part]),
        }
    }
    name
}

/// Reads `HOST:PORT`; `None` if the text is something else.
pub(crate) fn host_and_port(text: &str) -> Option<(String, u16)> {
    secrets::parse_endpoint(text)?;
    split_address(text.trim())
        .filter(|(host, _)| !host.starts_with(GROUP_PREFIX) && host.len() <= 255 && !host.contains(char::is_control))
}
