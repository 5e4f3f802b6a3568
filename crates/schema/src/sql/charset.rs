//! Converts MySQL's character sets to UTF-8. Invalid bytes become U+FFFD, as they do in Java.

use std::borrow::Cow;

use encoding_rs::Encoding;

/// Maximum length of a character in any character set.
const CHARACTER_BYTES_MAX: usize = 4;

/// Character sets that the WHATWG Encoding Standard decodes differently from MySQL 9.7, with the number of affected
/// characters. The counts cover all characters below U+FFFD, except control and private-use characters.
pub const DEVIATIONS: [(&str, u16); 9] = [
    ("big5", 260),
    ("eucjpms", 94),
    ("sjis", 7),
    ("ujis", 6),
    ("koi8u", 3),
    ("cp866", 2),
    ("gb2312", 2),
    ("greek", 2),
    ("hebrew", 1),
];

#[derive(Clone, Copy, Debug)]
pub enum Charset {
    Standard(&'static Encoding),
    /// Each character is stored as a four-byte code point.
    Utf32,
}

impl Charset {
    /// Looks up a character set by its MySQL name. Returns `None` if it cannot be converted.
    pub fn named(charset: &str) -> Option<Self> {
        let label = match charset {
            "utf32" => return Some(Self::Utf32),
            "utf8mb4" | "utf8mb3" | "ascii" => "utf-8",
            "utf16" | "ucs2" => "utf-16be",
            "utf16le" => "utf-16le",
            "latin1" => "windows-1252",
            "latin7" => "iso-8859-13",
            "koi8r" => "koi8-r",
            "koi8u" => "koi8-u",
            "tis620" => "tis-620",
            "macroman" => "macintosh",
            "cp932" => "windows-31j",
            "ujis" | "eucjpms" => "euc-jp",
            "euckr" => "euc-kr",
            // The remaining character sets have the same name in the Encoding Standard, or are unsupported.
            other => other,
        };
        Encoding::for_label(label.as_bytes()).map(Self::Standard)
    }

    /// Decodes text to UTF-8.
    pub fn decode(self, bytes: &[u8]) -> Cow<'_, str> {
        let character = |unit: &[u8]| char::from_u32(u32::from_be_bytes(unit.try_into().ok()?));
        match self {
            Self::Standard(encoding) => encoding.decode_without_bom_handling(bytes).0,
            Self::Utf32 => bytes
                .chunks(4)
                .map(|unit| character(unit).unwrap_or(char::REPLACEMENT_CHARACTER))
                .collect(),
        }
    }

    /// Removes an incomplete character from the end of truncated text.
    pub fn trim_partial_char(self, bytes: &[u8]) -> &[u8] {
        let mut prefixes = (0..=bytes.len()).rev().take(CHARACTER_BYTES_MAX).map(|end| &bytes[..end]);
        prefixes
            .find(|prefix| !self.decode(prefix).ends_with(char::REPLACEMENT_CHARACTER))
            .unwrap_or(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncates_at_character_boundary() {
        let texts: [(&str, &[u8]); 4] = [
            ("utf8mb4", b"\xe4\xb8\xad\xf0\x9f\x98"),
            ("gbk", b"\xd6\xd0\xce"),
            ("utf16", b"\x4e\x2d\xd8\x3d\xde"),
            ("utf32", b"\0\0\x4e\x2d\0\0"),
        ];
        for (charset, bytes) in texts {
            let known = Charset::named(charset).unwrap();
            assert_eq!(known.decode(known.trim_partial_char(bytes)), "中", "{charset}");
        }
    }

    #[test]
    fn documented_character_sets_are_known() {
        let names = "utf8 utf8mb3 ascii ucs2 utf16le latin1 latin2 latin5 latin7 cp1250 cp1251 cp1256 cp1257 cp866 koi8r koi8u \
                     greek hebrew tis620 macroman gb2312 gb18030 big5 sjis cp932 ujis eucjpms euckr";
        assert_eq!(names.split(' ').find(|name| Charset::named(name).is_none()), None);
    }
}
