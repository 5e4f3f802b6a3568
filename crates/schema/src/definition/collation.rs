//! Character sets and collations, and the CHARACTER SET and COLLATE clauses that select them.
//!
//! The lists come from information_schema.COLLATIONS, which is identical in 8.0.33 and 9.7.4. They omit the suffix `_ci`, and `-` marks
//! an unused number.

use std::fmt;
use std::sync::LazyLock;

use crate::definition::cursor::Cursor;
use crate::definition::server::ServerVersion;
use crate::definition::session::DdlSession;
use crate::definition::{Result, Unsupported, unsupported};
use crate::sql::charset::Charset;

/// Collations 1 to 99.
const LEGACY: &str = "big5_chinese latin2_czech_cs dec8_swedish cp850_general latin1_german1 hp8_english koi8r_general latin1_swedish \
    latin2_general swe7_swedish ascii_general ujis_japanese sjis_japanese cp1251_bulgarian latin1_danish hebrew_general - \
    tis620_thai euckr_korean latin7_estonian_cs latin2_hungarian koi8u_general cp1251_ukrainian gb2312_chinese greek_general \
    cp1250_general latin2_croatian gbk_chinese cp1257_lithuanian latin5_turkish latin1_german2 armscii8_general \
    utf8mb3_general cp1250_czech_cs ucs2_general cp866_general keybcs2_general macce_general macroman_general cp852_general \
    latin7_general latin7_general_cs macce_bin cp1250_croatian utf8mb4_general utf8mb4_bin latin1_bin latin1_general \
    latin1_general_cs cp1251_bin cp1251_general cp1251_general_cs macroman_bin utf16_general utf16_bin utf16le_general \
    cp1256_general cp1257_bin cp1257_general utf32_general utf32_bin utf16le_bin binary armscii8_bin ascii_bin cp1250_bin \
    cp1256_bin cp866_bin dec8_bin greek_bin hebrew_bin hp8_bin keybcs2_bin koi8r_bin koi8u_bin utf8mb3_tolower latin2_bin \
    latin5_bin latin7_bin cp850_bin cp852_bin swe7_bin utf8mb3_bin big5_bin euckr_bin gb2312_bin gbk_bin sjis_bin tis620_bin \
    ucs2_bin ujis_bin geostd8_general geostd8_bin latin1_spanish cp932_japanese cp932_bin eucjpms_japanese eucjpms_bin \
    cp1250_polish";
/// Each Unicode character set numbers these collations consecutively.
const UNICODE: &str = "unicode icelandic latvian romanian slovenian polish estonian spanish swedish turkish czech danish lithuanian slovak \
    spanish2 roman persian esperanto hungarian sinhala german2 croatian unicode_520 vietnamese";
/// Collations 255 to 323, all of utf8mb4.
const UNICODE_9: &str = "0900_ai de_pb_0900_ai is_0900_ai lv_0900_ai ro_0900_ai sl_0900_ai pl_0900_ai et_0900_ai es_0900_ai sv_0900_ai tr_0900_ai \
    cs_0900_ai da_0900_ai lt_0900_ai sk_0900_ai es_trad_0900_ai la_0900_ai - eo_0900_ai hu_0900_ai hr_0900_ai - vi_0900_ai \
    0900_as_cs de_pb_0900_as_cs is_0900_as_cs lv_0900_as_cs ro_0900_as_cs sl_0900_as_cs pl_0900_as_cs et_0900_as_cs \
    es_0900_as_cs sv_0900_as_cs tr_0900_as_cs cs_0900_as_cs da_0900_as_cs lt_0900_as_cs sk_0900_as_cs es_trad_0900_as_cs \
    la_0900_as_cs - eo_0900_as_cs hu_0900_as_cs hr_0900_as_cs - vi_0900_as_cs - - ja_0900_as_cs ja_0900_as_cs_ks 0900_as \
    ru_0900_ai ru_0900_as_cs zh_0900_as_cs 0900_bin nb_0900_ai nb_0900_as_cs nn_0900_ai nn_0900_as_cs sr_latn_0900_ai \
    sr_latn_0900_as_cs bs_0900_ai bs_0900_as_cs bg_0900_ai bg_0900_as_cs gl_0900_ai gl_0900_as_cs mn_cyrl_0900_ai \
    mn_cyrl_0900_as_cs";
/// The default collation of each character set in MySQL 5.7. Later servers state in each session, and in each definition that they
/// print, where they deviate from it.
static DEFAULTS: LazyLock<Vec<SqlCollation>> = LazyLock::new(|| {
    let ids = [
        45, 33, 8, 63, 1, 3, 4, 6, 7, 9, 10, 11, 12, 13, 16, 18, 19, 22, 24, 25, 26, 28, 30, 32, 35, 36, 37, 38, 39, 40, 41, 51,
        54, 56, 57, 59, 60, 92, 95, 97, 248,
    ];
    ids.into_iter().flat_map(SqlCollation::numbered).collect()
});

/// Returns the name of a collation by its id in `information_schema.COLLATIONS`. Of MariaDB's own collations, only the
/// language-independent `uca1400` ones are known.
pub fn collation_name(id: u16) -> Option<String> {
    let (prefix, names, first) = match id {
        1..=99 => ("", LEGACY, 1),
        101..=124 => ("utf16_", UNICODE, 101),
        128..=151 => ("ucs2_", UNICODE, 128),
        159 => ("ucs2_", "general_mysql500", 159),
        160..=183 => ("utf32_", UNICODE, 160),
        192..=215 => ("utf8mb3_", UNICODE, 192),
        223 => ("utf8mb3_", "general_mysql500", 223),
        224..=247 => ("utf8mb4_", UNICODE, 224),
        248..=250 => ("gb18030_", "chinese bin unicode_520", 248),
        255..2048 => ("utf8mb4_", UNICODE_9, 255),
        2048.. => {
            let charset = ["utf8mb3", "utf8mb4", "ucs2", "utf16", "utf32"].get(usize::from(id - 2048) / 256)?;
            let padding = ["", "nopad_"].get(usize::from(id) % 256 / 4)?;
            let rules = ["ai_ci", "ai_cs", "as_ci", "as_cs"][usize::from(id) % 4];
            return Some(format!("{charset}_uca1400_{padding}{rules}"));
        }
        _ => return None,
    };
    let name = names.split(' ').nth(usize::from(id - first)).filter(|name| *name != "-")?;
    let is_complete = ["bin", "binary", "_cs", "_ks"].iter().any(|suffix| name.ends_with(suffix));
    Some(format!("{prefix}{name}{}", if is_complete { "" } else { "_ci" }))
}

/// A collation of a known character set. Its name is a plain word in lower case, with `utf8mb3` in place of the alias `utf8`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SqlCollation(String);

/// `utf8mb4_0900_ai_ci`.
impl Default for SqlCollation {
    fn default() -> Self {
        Self("utf8mb4_0900_ai_ci".into())
    }
}

impl fmt::Display for SqlCollation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl SqlCollation {
    /// # Errors
    /// The name is not a plain word, or does not begin with a known character set.
    pub fn named(name: &str) -> Result<Self> {
        let name = name.to_ascii_lowercase();
        if !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') {
            return unsupported("an invalid collation name");
        }
        let collation = Self(
            name.strip_prefix("utf8_")
                .map_or(name.clone(), |rest| format!("utf8mb3_{rest}")),
        );
        Self::default_of(collation.charset(), &[])?;
        Ok(collation)
    }

    pub(crate) fn numbered(id: u16) -> Result<Self> {
        let name = collation_name(id).map(Self);
        name.ok_or_else(|| Unsupported(format!("the unknown collation number {id}")))
    }

    /// Returns the default collation of a character set. `overrides` is `DdlSession::default_collations`.
    pub(crate) fn default_of(charset: &str, overrides: &[u16]) -> Result<Self> {
        let charset = if charset == "utf8" { "utf8mb3" } else { charset };
        let overrides: Vec<Self> = overrides.iter().map(|id| Self::numbered(*id)).collect::<Result<_>>()?;
        let mut defaults = overrides.iter().chain(DEFAULTS.iter());
        let found = defaults.find(|collation| collation.charset() == charset).cloned();
        found.ok_or_else(|| Unsupported(format!("the unknown character set {charset:?}")))
    }

    /// Returns the session's `collation_connection`, or at least a collation of its character set; `None` if that is unknown.
    pub(crate) fn of_connection(session: &DdlSession) -> Option<Self> {
        Self::with_charset_of(session.collations.map_or(255, |ids| ids[1]))
    }

    /// Returns a collation of the same character set as the collation with this number; `None` if that is unknown.
    pub fn with_charset_of(id: u16) -> Option<Self> {
        match id {
            576..=578 => Self::numbered(33).ok(),
            608..=610 => Self::numbered(45).ok(),
            // MariaDB numbers a NO PAD collation 1024 above its base, and has one block of 256 numbers for each character set.
            id @ 1025..1280 => Self::numbered(id - 1024).ok(),
            id @ 2048.. => Self::numbered(id / 256 * 256).ok(),
            id => Self::numbered(id).ok(),
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.0
    }

    pub fn charset(&self) -> &str {
        self.0.split('_').next().unwrap_or_default()
    }

    pub fn is_binary(&self) -> bool {
        self.0 == "binary"
    }

    /// Whether converting the letters A to Z to lowercase is known to give equal text. In Turkish or Danish, it does not.
    pub fn ignores_ascii_case(&self) -> bool {
        let rules = self.name().split_once('_').and_then(|(_, rules)| rules.strip_suffix("_ci"));
        matches!(
            rules,
            Some(
                "general"
                    | "unicode"
                    | "unicode_520"
                    | "0900_ai"
                    | "0900_as"
                    | "uca1400_ai"
                    | "uca1400_as"
                    | "swedish"
                    | "chinese"
                    | "japanese"
                    | "korean"
            )
        )
    }

    pub fn is_utf8(&self) -> bool {
        matches!(self.charset(), "utf8mb3" | "utf8mb4")
    }

    /// Whether ASCII characters take more than one byte.
    pub fn is_wide(&self) -> bool {
        matches!(self.charset(), "ucs2" | "utf16" | "utf16le" | "utf32")
    }

    /// Whether comparisons ignore trailing spaces.
    pub(crate) fn pads(&self) -> bool {
        !self.0.split('_').any(|part| matches!(part, "nopad" | "0900" | "binary"))
    }

    /// Returns the collation that the BINARY attribute selects.
    pub(crate) fn to_bin(&self) -> Self {
        if self.is_binary() {
            self.clone()
        } else {
            Self(format!("{}_bin", self.charset()))
        }
    }

    pub fn character_bytes_max(&self) -> u32 {
        match self.charset() {
            "utf8mb4" | "utf16" | "utf16le" | "utf32" | "gb18030" => 4,
            "utf8mb3" | "ujis" | "eucjpms" => 3,
            "ucs2" | "big5" | "sjis" | "cp932" | "euckr" | "gb2312" | "gbk" => 2,
            _ => 1,
        }
    }

    /// Whether the character set is known to contain every character of `text`. The server replaces other characters with `?`.
    pub(crate) fn can_encode(&self, text: &str) -> bool {
        match self.charset() {
            "utf8mb4" | "utf16" | "utf16le" | "utf32" | "gb18030" | "binary" => true,
            "utf8mb3" | "ucs2" => text.chars().all(|character| character.len_utf8() < 4),
            _ => self.encode(text).is_some(),
        }
    }

    /// Returns the bytes of `text` in this character set; `None` if they are not known.
    pub(crate) fn encode(&self, text: &str) -> Option<Vec<u8>> {
        if self.is_utf8() || self.is_binary() || text.is_ascii() && !self.is_wide() {
            return Some(text.into());
        }
        let Some(Charset::Standard(encoding)) = Charset::named(self.charset()) else {
            return None;
        };
        let (bytes, _, has_errors) = encoding.encode(text);
        (!has_errors && !self.is_wide() && self.charset() != "ascii").then(|| bytes.into_owned())
    }

    /// Returns the text that these bytes represent in this character set; `None` if it is not known.
    pub(crate) fn decode(&self, bytes: &[u8]) -> Option<String> {
        let is_plain = self.is_utf8() || self.is_binary() || bytes.is_ascii() && !self.is_wide();
        if is_plain {
            return String::from_utf8(bytes.into()).ok();
        }
        let charset = Charset::named(self.charset()).filter(|_| self.charset() == "latin1")?;
        Some(charset.decode(bytes).into_owned())
    }

    /// Returns the nearest collation that `server` has, with the same character set. It treats trailing spaces alike if possible.
    /// A collation that no rule covers is returned unchanged, and the server reports whether it has it.
    pub fn nearest_on(&self, server: ServerVersion) -> Self {
        let has_uca1400 = server.is_mariadb_at_least(101_000);
        let has_0900 = self.charset() == "utf8mb4" && (server.is_mysql_at_least(80_000) || server.is_mariadb_at_least(110_405));
        let rules = self.0.split_once('_').map_or("", |(_, rules)| rules);
        let nearest = match rules.split_once('_') {
            Some(("uca1400", _)) if has_uca1400 => return self.clone(),
            Some(("0900", _)) if has_0900 => return self.clone(),
            Some(("0900", "bin")) if server.is_mariadb() => "nopad_bin".into(),
            Some(("0900", "bin")) => "bin".into(),
            Some(("0900", rules)) if has_uca1400 => format!("uca1400_nopad_{rules}"),
            Some(("nopad", "bin")) if has_0900 && !server.is_mariadb() => "0900_bin".into(),
            Some(("uca1400", "nopad_ai_ci" | "nopad_as_ci" | "nopad_as_cs" | "as_ci" | "as_cs")) if has_0900 => {
                format!("0900_{}", &rules[rules.len() - "as_cs".len()..])
            }
            Some(("uca1400", "nopad_ai_ci") | ("0900", "ai_ci")) if server.is_mariadb() => "unicode_520_nopad_ci".into(),
            Some(("uca1400", "ai_ci" | "nopad_ai_ci") | ("0900", "ai_ci")) => "unicode_520_ci".into(),
            _ => return self.clone(),
        };
        Self(format!("{}_{nearest}", self.charset()))
    }
}

/// The CHARACTER SET and COLLATE clauses of a column, a table or a schema.
#[derive(Clone, Debug, Default)]
pub(crate) struct CharsetClause {
    pub charset: Option<String>,
    pub collate: Option<String>,
}

impl CharsetClause {
    /// Parses one `CHARACTER SET` or `COLLATE` clause. Returns false if neither is next.
    pub(crate) fn parse_option(&mut self, cursor: &mut Cursor<'_>) -> Result<bool> {
        if cursor.eat("character|char set") || cursor.eat("charset") {
            self.charset = Some(cursor.value()?.to_ascii_lowercase());
            // In MySQL 5.7, the last of the two clauses decides.
            self.collate.take_if(|_| !cursor.session.server.is_after_mysql_5_7());
        } else if cursor.eat("collate") {
            self.collate = Some(cursor.value()?.to_ascii_lowercase());
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.charset.is_none() && self.collate.is_none()
    }

    /// Returns the selected collation. `inherited` is that of the enclosing table or schema, and `overrides` is
    /// `DdlSession::default_collations`.
    pub(crate) fn resolve(&self, inherited: &SqlCollation, overrides: &[u16]) -> Result<SqlCollation> {
        let charset = self.charset.as_deref().filter(|charset| *charset != "default");
        match (self.collate.as_deref(), charset) {
            (None, None) => Ok(inherited.clone()),
            (None | Some("default"), _) => SqlCollation::default_of(charset.unwrap_or(inherited.charset()), overrides),
            // MariaDB lets these names omit the character set.
            (Some(name), _) if name.starts_with("uca1400_") => {
                SqlCollation::named(&format!("{}_{name}", charset.unwrap_or(inherited.charset())))
            }
            (Some(name), _) => SqlCollation::named(name),
        }
    }
}

/// Returns the default collation that CREATE DATABASE or ALTER DATABASE sets; `None` if the statement names neither a character set
/// nor a collation. `inherited` is the collation that applies without them.
///
/// # Errors
/// The statement is not understood.
pub fn database_collation(text: &[u8], session: &DdlSession, inherited: &SqlCollation) -> Result<Option<SqlCollation>> {
    let cursor = &mut Cursor::new(text, session)?;
    cursor.skip_statement_settings();
    cursor.expect("create|alter database|schema")?;
    cursor.eat("if not exists");
    // ALTER DATABASE may omit the name before a reserved word.
    if !cursor.is_at("default|character|char|collate|read") {
        cursor.name()?;
    }
    let mut clause = CharsetClause::default();
    while !cursor.is_at_end() {
        cursor.eat("default");
        if cursor.eat("encryption|comment") || cursor.eat("read only") {
            cursor.value()?;
        } else if !clause.parse_option(cursor)? {
            return Err(cursor.unexpected());
        }
    }
    (!clause.is_empty())
        .then(|| clause.resolve(inherited, &session.default_collations))
        .transpose()
}
