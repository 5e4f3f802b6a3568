//! Decodes the status variables of a Query event, which describe the session that ran the statement.
//!
//! `assembler` uses them for DDL statements. Decoding stops at an unknown variable, because its length is unknown; the variables
//! that matter here precede newer ones.

use peer_schema::definition::DdlSession;

use crate::source::binlog::byte_cursor::ByteCursor;

/// The value that the server writes in place of the schema count when it does not list the updated schemas
/// (`OVER_MAX_DBS_IN_EVENT_MTS`).
const SCHEMAS_MAX: usize = 254;
/// `OPTION_NO_FOREIGN_KEY_CHECKS` in the flags of the session.
const NO_FOREIGN_KEY_CHECKS: usize = 1 << 26;

/// Reads the status variables (mysql: `libs/mysql/binlog/event/statement_events.h`); `seconds` is the event's time.
pub(crate) fn read(status: &[u8], default_schema: &str, seconds: u32) -> DdlSession {
    let mut session = DdlSession {
        default_schema: default_schema.to_owned(),
        timestamp_us: u64::from(seconds) * 1_000_000,
        ..DdlSession::default()
    };
    let mut cursor = ByteCursor::new(status);
    while read_variable(&mut cursor, &mut session, &mut None).is_some() {}
    session
}

/// The flags of the session, which come first; 0 if they are missing.
pub(crate) fn flags(status: &[u8]) -> u32 {
    let flags = status.strip_prefix(&[0]).and_then(<[u8]>::first_chunk);
    flags.copied().map_or(0, u32::from_le_bytes)
}

/// The schemas in which a statement changes rows, directly or through triggers, functions and views. `None` if the server does
/// not list them, which happens, for example, when foreign keys reference the changed table.
pub(crate) fn updated_schemas(status: &[u8]) -> Option<Vec<String>> {
    let mut cursor = ByteCursor::new(status);
    let mut updated = None;
    while read_variable(&mut cursor, &mut DdlSession::default(), &mut updated).is_some() {}
    updated
}

/// Reads one variable. `None` at the end, or at a variable that this version does not know.
fn read_variable(cursor: &mut ByteCursor<'_>, session: &mut DdlSession, updated: &mut Option<Vec<String>>) -> Option<()> {
    match cursor.uint(1)? {
        0 => {
            session.ignores_foreign_keys = cursor.uint(4)? & NO_FOREIGN_KEY_CHECKS != 0;
            Some(())
        }
        1 => {
            session.sql_mode = cursor.uint(8)? as u64;
            Some(())
        }
        // Catalogue with a final zero.
        2 => {
            let length = cursor.uint(1)?;
            cursor.skip(length + 1)
        }
        3 => {
            let mut number = || u16::try_from(cursor.uint(2)?).ok();
            session.auto_increment = Some([number()?, number()?]);
            Some(())
        }
        // Bytes received.
        10 => cursor.skip(4),
        4 => {
            let mut number = || u16::try_from(cursor.uint(2)?).ok();
            session.collations = Some([number()?, number()?, number()?]);
            Some(())
        }
        5 => {
            let length = cursor.uint(1)?;
            session.time_zone = Some(String::from_utf8_lossy(cursor.take(length)?).into_owned());
            Some(())
        }
        // Catalogue.
        6 => {
            let length = cursor.uint(1)?;
            cursor.skip(length)
        }
        7 => {
            session.time_names = u16::try_from(cursor.uint(2)?).ok();
            Some(())
        }
        // Character set of the default schema, which only LOAD DATA needs.
        8 => cursor.skip(2),
        // The map of tables to update, or the transaction's ID in the storage engine.
        9 | 17 | 129 => cursor.skip(8),
        // Invoker: user and host.
        11 => {
            let user = cursor.uint(1)?;
            cursor.skip(user)?;
            let host = cursor.uint(1)?;
            cursor.skip(host)
        }
        12 => {
            let schemas = cursor.uint(1)?;
            if schemas == SCHEMAS_MAX {
                return Some(());
            }
            let name = |_| {
                let length = cursor.rest().iter().position(|byte| *byte == 0)?;
                let name = String::from_utf8_lossy(cursor.take(length)?).into_owned();
                cursor.skip(1)?;
                Some(name)
            };
            *updated = Some((0..schemas).map(name).collect::<Option<_>>()?);
            Some(())
        }
        13 | 128 => {
            session.timestamp_us += cursor.uint(3)? as u64;
            Some(())
        }
        16 => {
            session.explicit_timestamps = Some(cursor.uint(1)? != 0);
            Some(())
        }
        // `sql_require_primary_key` and `default_table_encryption`. Neither is needed: the source has already enforced the first,
        // and the logged statement includes the effect of the second.
        19 | 20 => cursor.skip(1),
        18 => {
            session.default_collations.extend(u16::try_from(cursor.uint(2)?));
            Some(())
        }
        // MariaDB: the flags of a two-phase ALTER TABLE. In the second phase, they are followed by the sequence number of the
        // first phase.
        130 => {
            let ends = cursor.uint(1)? & 0x0c != 0;
            cursor.skip(if ends { 8 } else { 0 })
        }
        // MariaDB: `character_set_collations`, as pairs of a character set's first collation and its default.
        131 => {
            for _ in 0..cursor.uint(1)? {
                cursor.skip(2)?;
                session.default_collations.extend(u16::try_from(cursor.uint(2)?));
            }
            Some(())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn skips_irrelevant_status_variables() {
        let mut status = vec![0, 1, 2, 3, 4];
        status.extend([1, 4, 0, 0x10, 0, 0, 0, 0, 0]);
        status.extend([6, 3, b's', b't', b'd', 3, 10, 0, 2, 0]);
        status.extend([4, 28, 0, 255, 0, 8, 0]);
        status.extend([7, 4, 0, 5, 3, b'U', b'T', b'C', 11, 1, b'u', 1, b'h']);
        status.extend([12, 2, b'a', 0, b'b', 0, 13, 0x40, 0xe2, 1, 16, 0, 17, 9, 9, 9, 9, 9, 9, 9, 9]);
        status.extend([18, 255, 0, 99, 1, 2, 3]);
        let session = read(&status, "shop", 10);
        assert_eq!(
            session,
            DdlSession {
                server: Default::default(),
                has_varying_offset: false,
                literal_offsets: Vec::new(),
                default_schema: "shop".into(),
                sql_mode: 0x10_0004,
                collations: Some([28, 255, 8]),
                default_collations: vec![255],
                timestamp_us: 10_123_456,
                time_zone: Some("UTC".into()),
                explicit_timestamps: Some(false),
                time_names: Some(4),
                auto_increment: Some([10, 2]),
                ignores_foreign_keys: true,
            }
        );
        assert_eq!(session.parse_mode().client_collation, 28);
        assert_eq!(DdlSession::default().parse_mode().client_collation, 255);
    }

    proptest! {
        #[test]
        fn terminates_on_arbitrary_bytes(status in prop::collection::vec(any::<u8>(), 0..60)) {
            let _ = read(&status, "", 0);
        }
    }
}
