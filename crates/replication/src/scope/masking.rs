//! Computes the masked values of a column (docs/algorithms/transforms.md#masks).

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use data_encoding::HEXLOWER;
use itertools::Itertools;
use peer_schema::definition::{ColumnDefinition, SqlCollation};
use peer_schema::row::{constant, little_endian, signed_little_endian};
use peer_schema::sql::Charset;
use peer_schema::table::{Column, ColumnKind, Mask, SourceTable};
use ring::hmac;

use crate::diagnostic::Diagnostic;
use crate::diagnostic::error_code::ErrorCode;

/// The keys of hash masks, by the names of their secrets.
#[derive(Clone, Default)]
pub struct MaskKeys(BTreeMap<String, hmac::Key>);

impl fmt::Debug for MaskKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.keys()).finish()
    }
}

impl MaskKeys {
    pub fn insert(&mut self, secret: &str, key: &str) {
        self.0
            .insert(secret.to_owned(), hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes()));
    }

    /// Returns a value that identifies the keys of a table's masks without revealing them; `None` if the table has no hash.
    pub fn fingerprint(&self, table: &SourceTable) -> Option<String> {
        let keys = table.transforms().secrets().sorted().filter_map(|secret| self.0.get(secret));
        keys.map(|key| HEXLOWER.encode(&hmac::sign(key, b"peer: key fingerprint").as_ref()[..8]))
            .reduce(|one, other| one + &other)
    }

    /// # Errors
    /// These are not the keys with which the target's rows of the table were hashed.
    pub fn require_same(&self, table: &SourceTable) -> Result<(), Diagnostic> {
        let secrets = table.transforms().secrets().join(", ");
        if secrets.is_empty() || self.fingerprint(table) == table.mask_fingerprint {
            return Ok(());
        }
        Err(Diagnostic::new(
            ErrorCode::MaskAtRisk,
            format!("table {}", table.name),
            format!("the key in this peer's secret {secrets} differs from the one with which the target's values were hashed"),
            "the same key on every peer that runs the source task",
            "copy the original secret to this peer",
        ))
    }
}

/// A mask that fits its column.
#[derive(Clone, Debug)]
pub(crate) enum ColumnMask {
    /// Canonical bytes; `None` for NULL.
    Constant(Option<Vec<u8>>),
    KeepLast {
        count: usize,
        is_utf8: bool,
    },
    /// `key` is `None` if the mask was built only to be checked.
    Hash {
        key: Option<hmac::Key>,
        input: HashInput,
        ignores_case: bool,
    },
}

/// How a value becomes the hash's message. Equal values give equal messages in any column type and character set.
#[derive(Clone, Copy, Debug)]
pub(crate) enum HashInput {
    Bytes,
    Text(Charset),
    Signed,
    Unsigned,
}

impl ColumnMask {
    /// # Errors
    /// Describes the columns that the mask requires.
    pub(crate) fn new(mask: &Mask, column: &ColumnDefinition, keys: &MaskKeys) -> Result<Self, &'static str> {
        let text = column.collation.as_ref().filter(|_| column.length().is_some());
        let is_plain = |collation: &SqlCollation| collation.is_utf8() || collation.is_binary();
        match mask {
            Mask::Null if column.is_nullable => Ok(Self::Constant(None)),
            Mask::Null => Err("a nullable column for the mask \"null\""),
            Mask::Value(value) => constant::encode(column, &value.to_string())
                .map(|bytes| Self::Constant(Some(bytes)))
                .ok_or("a string, integer, DECIMAL or DATE column that can store the mask's value"),
            Mask::KeepLast(count) => text
                .filter(|collation| collation.is_utf8() || collation.character_bytes_max() == 1)
                .map(|collation| Self::KeepLast {
                    count: usize::from(*count),
                    is_utf8: collation.is_utf8(),
                })
                .ok_or("a string column in UTF-8 or a single-byte character set for `keep_last`"),
            Mask::Hash { secret } => {
                let input = match (Column::from(column).kind, text) {
                    (ColumnKind::Int { unsigned: true, .. }, _) => Some(HashInput::Unsigned),
                    (ColumnKind::Int { .. }, _) => Some(HashInput::Signed),
                    (_, Some(collation)) if is_plain(collation) => Some(HashInput::Bytes),
                    (_, collation) => collation.and_then(|own| Charset::named(own.charset()).map(HashInput::Text)),
                };
                Ok(Self::Hash {
                    key: keys.0.get(secret).cloned(),
                    input: input.ok_or("a string or integer column for `hash`")?,
                    ignores_case: text.is_some_and(SqlCollation::ignores_ascii_case),
                })
            }
        }
    }

    /// Returns the masked value in canonical bytes. Only a constant replaces NULL.
    pub(crate) fn apply(&self, value: Option<&[u8]>) -> Option<Cow<'_, [u8]>> {
        match self {
            Self::Constant(constant) => constant.as_deref().map(Cow::Borrowed),
            Self::KeepLast { count, is_utf8 } => Some(keep_last(value?, *count, *is_utf8).into()),
            Self::Hash {
                key,
                input,
                ignores_case,
            } => {
                let value = value?;
                let key = key.as_ref().expect("the keys were loaded for this table's masks");
                let mut message = match input {
                    HashInput::Bytes => value.to_vec(),
                    HashInput::Text(charset) => charset.decode(value).as_bytes().to_vec(),
                    HashInput::Signed => signed_little_endian(value).to_string().into_bytes(),
                    HashInput::Unsigned => little_endian(value).to_string().into_bytes(),
                };
                if *ignores_case {
                    message.make_ascii_lowercase();
                }
                let tag = hmac::sign(key, &message);
                Some(HEXLOWER.encode(tag.as_ref()).into_bytes().into())
            }
        }
    }
}

/// A value of at most `count` characters is masked completely, because it would otherwise be revealed whole.
fn keep_last(value: &[u8], count: usize, is_utf8: bool) -> Vec<u8> {
    let is_start = |at: &usize| !is_utf8 || value[*at] & 0xc0 != 0x80;
    let chars = (0..value.len()).filter(is_start).count();
    let hidden = if chars > count { chars - count } else { chars };
    let kept = (0..value.len()).filter(is_start).nth(hidden).unwrap_or(value.len());
    [&b"*".repeat(hidden), &value[kept..]].concat()
}

#[cfg(test)]
mod tests {
    use peer_schema::fixtures::parsed;
    use peer_schema::table::Constant;

    use super::*;

    fn masked(mask: &Mask, column: &str, value: &[u8]) -> Result<Vec<u8>, &'static str> {
        let mut keys = MaskKeys::default();
        keys.insert("k", "Jefe");
        let table = parsed(&format!("CREATE TABLE t (c {column}) DEFAULT CHARSET=utf8mb4"));
        let mask = ColumnMask::new(mask, &table.columns[0], &keys)?;
        Ok(mask.apply(Some(value)).unwrap_or_default().into_owned())
    }

    #[test]
    fn hash_matches_rfc_4231_and_ignores_the_column_type() {
        let hash = |column, value| masked(&Mask::Hash { secret: "k".into() }, column, value);
        let expected = b"5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843";
        assert_eq!(hash("text", b"what do ya want for nothing?").unwrap(), expected);
        assert_eq!(
            hash("char(9) CHARACTER SET latin1", b"\xe9"),
            hash("varchar(9)", "é".as_bytes())
        );
        assert_eq!(hash("tinyint", &[0xfe]), hash("varchar(9)", b"-2"));
        assert_eq!(hash("tinyint unsigned", &[0xfe]), hash("smallint", &[0xfe, 0]));
        assert!(hash("double", &[0; 8]).is_err() && hash("enum('a')", &[1]).is_err());
    }

    #[test]
    fn keep_last_counts_characters_and_hides_short_values() {
        let keep = |value: &str| String::from_utf8(masked(&Mask::KeepLast(2), "varchar(9)", value.as_bytes()).unwrap()).unwrap();
        assert_eq!(["张三丰", "12345", "12", ""].map(keep), ["*三丰", "***45", "**", ""]);
        assert!(masked(&Mask::KeepLast(2), "varchar(9) CHARACTER SET gbk", b"").is_err());
        assert!(masked(&Mask::KeepLast(2), "int", &[0; 4]).is_err());
    }

    #[test]
    fn constant_must_fit_its_column() {
        let fits = |value: &str, column| masked(&Mask::Value(Constant::Text(value.into())), column, b"").is_ok();
        for (value, column) in [
            ("abc", "char(3)"),
            ("-128", "tinyint"),
            ("1.5", "decimal(3,1)"),
            ("1900-01-01", "date"),
        ] {
            assert!(fits(value, column), "{value} in {column}");
        }
        for (value, column) in [
            ("abcd", "char(3)"),
            ("a ", "char(3)"),
            ("张", "char(3) CHARACTER SET latin1"),
            ("128", "tinyint"),
            ("-1", "int unsigned"),
            ("1.55", "decimal(3,1)"),
            ("", "decimal(3,1)"),
            ("1900-02-30", "date"),
            ("{}", "json"),
        ] {
            assert!(!fits(value, column), "{value} in {column}");
        }
        assert!(masked(&Mask::Null, "int NOT NULL", b"").is_err());
    }
}
