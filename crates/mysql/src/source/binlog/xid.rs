//! The XID of an XA transaction, and the binlog statements that contain it.
//!
//! The assembler parses it from statements such as `XA START X'6162',X'',1`, which the server always writes in this form, and
//! from XA_PREPARE events. `stages::source_start` reads it from XA RECOVER. It is displayed in the form that XA COMMIT
//! accepts.

use std::fmt;

use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};

use crate::source::binlog::byte_cursor::ByteCursor;

/// Longest part of an xid in bytes (mysql: `MAXGTRIDSIZE`, `MAXBQUALSIZE`).
const PART_BYTES_MAX: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Xid {
    format: u32,
    global: Vec<u8>,
    branch: Vec<u8>,
}

impl Xid {
    /// Builds an XID from a row of XA RECOVER. `data` holds both parts, and `global_bytes` is the length of the first. `None`
    /// if the lengths are inconsistent.
    pub(crate) fn from_recover(format: i64, global_bytes: i64, data: &[u8]) -> Option<Self> {
        let (global, branch) = data.split_at_checked(usize::try_from(global_bytes).ok()?)?;
        Some(Self {
            // Depending on its version, the server prints the 32-bit format ID as signed or unsigned.
            format: u32::try_from(format & 0xffff_ffff).ok()?,
            global: global.to_vec(),
            branch: branch.to_vec(),
        })
    }

    /// Parses the XID that follows a verb such as `XA START`. The text must have exactly the form `X'6162',X'',1`.
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(text).ok()?.trim();
        let mut parts = text.split(',');
        let global = hex(parts.next()?)?;
        let branch = hex(parts.next()?)?;
        let format: i64 = parts.next()?.parse().ok()?;
        let is_whole = parts.next().is_none();
        is_whole.then_some(Self {
            format: u32::try_from(format & 0xffff_ffff).ok()?,
            global,
            branch,
        })
    }
}

impl fmt::Display for Xid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for part in [&self.global, &self.branch] {
            write!(f, "X'{}',", HEXLOWER.encode(part))?;
        }
        write!(f, "{}", self.format)
    }
}

/// Decodes a hex literal such as `X'6162'`.
fn hex(literal: &str) -> Option<Vec<u8>> {
    let digits = literal.strip_prefix("X'")?.strip_suffix('\'')?;
    let bytes = HEXLOWER_PERMISSIVE.decode(digits.as_bytes()).ok()?;
    (bytes.len() <= PART_BYTES_MAX).then_some(bytes)
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum XaStatement {
    Start(Xid),
    End,
    Commit(Xid),
    Rollback(Xid),
}

impl XaStatement {
    /// Parses a statement that begins with `XA `. Returns `None` if it is not one of this enum's statements, or is not in the
    /// form that the server logs.
    pub(crate) fn read(text: &[u8]) -> Option<Self> {
        let after = |verb: &str| {
            let (start, rest) = text.split_at_checked(verb.len())?;
            start.eq_ignore_ascii_case(verb.as_bytes()).then_some(rest)
        };
        if let Some(rest) = after("XA START ") {
            return Xid::parse(rest).map(Self::Start);
        }
        if let Some(rest) = after("XA END ") {
            return Xid::parse(rest).map(|_| Self::End);
        }
        if let Some(rest) = after("XA COMMIT ") {
            return Xid::parse(rest).map(Self::Commit);
        }
        Xid::parse(after("XA ROLLBACK ")?).map(Self::Rollback)
    }
}

/// Parses an XA_PREPARE event. Returns whether it represents XA COMMIT … ONE PHASE, and its XID; `None` if the event is damaged.
pub(crate) fn prepare_event(body: &[u8]) -> Option<(bool, Xid)> {
    let mut cursor = ByteCursor::new(body);
    let is_one_phase = cursor.uint(1)? != 0;
    let format = u32::try_from(cursor.uint(4)?).ok()?;
    let global_bytes = cursor.uint(4)?;
    let branch_bytes = cursor.uint(4)?;
    if global_bytes.max(branch_bytes) > PART_BYTES_MAX {
        return None;
    }
    let global = cursor.take(global_bytes)?.to_vec();
    let branch = cursor.take(branch_bytes)?.to_vec();
    Some((is_one_phase, Xid { format, global, branch }))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn parses_xid_only_from_xa_statements() {
        let xid = Xid {
            format: 7,
            global: b"a'b".to_vec(),
            branch: vec![0, 0xff],
        };
        assert_eq!(xid.to_string(), "X'612762',X'00ff',7");
        let of = |text: &str| XaStatement::read(text.as_bytes());
        assert_eq!(of("XA START X'612762',X'00ff',7"), Some(XaStatement::Start(xid.clone())));
        assert_eq!(of("XA END X'612762',X'00ff',7"), Some(XaStatement::End));
        assert_eq!(of("XA COMMIT X'612762',X'00ff',7"), Some(XaStatement::Commit(xid.clone())));
        assert_eq!(
            of("xa rollback X'612762',X'00ff',7"),
            Some(XaStatement::Rollback(xid.clone()))
        );
        assert_eq!(Xid::from_recover(7, 3, b"a'b\x00\xff"), Some(xid));
        for other in [
            "XA COMMIT X'61',X'',1 ONE PHASE",
            "XA COMMIT 'a'",
            "XA FORGET X'',X'',1",
            "XA START X'6',X'',1",
            "XA START X'+1',X'',1",
        ] {
            assert_eq!(of(other), None, "{other}");
        }
        assert_eq!(Xid::from_recover(1, 4, b"abc"), None);
    }

    #[test]
    fn large_format_id_is_consistent() {
        let body = [&[0, 255, 255, 255, 255, 1, 0, 0, 0, 0, 0, 0, 0][..], b"f"].concat();
        let (is_one_phase, xid) = prepare_event(&body).unwrap();
        assert!(!is_one_phase);
        assert_eq!(Xid::parse(b"X'66',X'',4294967295").as_ref(), Some(&xid));
        assert_eq!(Xid::parse(b"X'66',X'',-1").as_ref(), Some(&xid));
        assert_eq!(Xid::from_recover(4_294_967_295, 1, b"f").as_ref(), Some(&xid));
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(body in prop::collection::vec(any::<u8>(), 0..80)) {
            let _ = XaStatement::read(&body);
            let _ = XaStatement::read(&[b"XA COMMIT ", &body[..]].concat());
            let _ = prepare_event(&body);
        }
    }
}
