//! Writes JSON byte for byte like Jackson, the library that Debezium and Maxwell use.
//!
//! `serde_json` formats floats and some escapes differently, and a key with different bytes would go to a different partition.

use std::fmt::{Debug, UpperExp};

use bytes::Bytes;
use data_encoding::{Encoding, HEXUPPER};

/// An append-only JSON buffer. `name` and `separate` insert commas; the caller writes the brackets.
#[derive(Clone, Debug, Default)]
pub(crate) struct JsonWriter(String);

impl JsonWriter {
    /// Serializes a value once, so that the result can be written many times.
    pub(crate) fn new(value: impl ToJson) -> Self {
        let mut json = Self::default();
        json.value(value);
        json
    }

    /// Returns a JSON object whose fields are written by `write`.
    pub(crate) fn object(write: impl FnOnce(&mut Self)) -> Self {
        let mut json = Self::default();
        write(json.raw("{"));
        json.raw("}");
        json
    }

    #[inline]
    pub(crate) fn raw(&mut self, text: &str) -> &mut Self {
        self.0.push_str(text);
        self
    }

    #[inline]
    pub(crate) fn value(&mut self, value: impl ToJson) -> &mut Self {
        value.write(self);
        self
    }

    /// Writes a comma before an object field or array element, unless it is the first in its container.
    #[inline]
    pub(crate) fn separate(&mut self) -> &mut Self {
        if !matches!(self.0.as_bytes().last(), None | Some(b'{' | b'[')) {
            self.0.push(',');
        }
        self
    }

    /// Writes the name of an object field. The name must not need escaping.
    #[inline]
    pub(crate) fn name(&mut self, name: &'static str) -> &mut Self {
        self.separate().raw("\"").raw(name).raw("\":")
    }

    /// Writes the name of an object field, escaping it if necessary.
    pub(crate) fn escaped_name(&mut self, name: impl ToJson) -> &mut Self {
        self.separate().value(name).raw(":")
    }

    #[inline]
    pub(crate) fn member(&mut self, name: &'static str, value: impl ToJson) -> &mut Self {
        self.name(name).value(value)
    }

    /// Writes an object field, unless its value is `None`.
    pub(crate) fn member_if_some(&mut self, name: &'static str, value: Option<impl ToJson>) -> &mut Self {
        match value {
            Some(value) => self.member(name, value),
            None => self,
        }
    }

    #[inline]
    pub(crate) fn null_member(&mut self, name: &'static str) -> &mut Self {
        self.name(name).raw("null")
    }

    pub(crate) fn array(&mut self, elements: impl IntoIterator<Item = impl ToJson>) -> &mut Self {
        self.raw("[");
        for element in elements {
            self.separate().value(element);
        }
        self.raw("]")
    }

    /// Writes bytes as a string in base64 or hex.
    pub(crate) fn encoded(&mut self, encoding: &Encoding, bytes: &[u8]) -> &mut Self {
        encoding.encode_append(bytes, &mut self.raw("\"").0);
        self.raw("\"")
    }

    /// Writes a number, zero-padded to `width` digits.
    pub(crate) fn padded(&mut self, number: impl itoa::Integer, width: usize) -> &mut Self {
        let mut buffer = itoa::Buffer::new();
        let digits = buffer.format(number);
        self.0.extend(std::iter::repeat_n('0', width.saturating_sub(digits.len())));
        self.raw(digits)
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }

    pub(crate) fn into_bytes(self) -> Bytes {
        self.0.into()
    }

    pub(crate) fn clear(&mut self) -> &mut Self {
        self.0.clear();
        self
    }

    fn escaped(&mut self, mut text: &str) -> &mut Self {
        // A byte of 0xf0 or above starts a 4-byte character, which Jackson escapes as a surrogate pair.
        let needs_escape = |byte: u8| !(0x20..0xf0).contains(&byte) | (byte == b'"') | (byte == b'\\');
        // Most strings need no escaping. A scan without an early exit can be vectorized.
        if !text.bytes().fold(false, |found, byte| found | needs_escape(byte)) {
            return self.raw(text);
        }
        while let Some(at) = text.bytes().position(needs_escape) {
            let mut rest = text[at..].chars();
            self.raw(&text[..at]).escape(rest.next().expect("a character begins here"));
            text = rest.as_str();
        }
        self.raw(text)
    }

    fn escape(&mut self, character: char) -> &mut Self {
        match character {
            '"' => self.raw("\\\""),
            '\\' => self.raw("\\\\"),
            '\u{8}' => self.raw("\\b"),
            '\t' => self.raw("\\t"),
            '\n' => self.raw("\\n"),
            '\u{c}' => self.raw("\\f"),
            '\r' => self.raw("\\r"),
            _ => {
                for unit in character.encode_utf16(&mut [0; 2]) {
                    HEXUPPER.encode_append(&unit.to_be_bytes(), &mut self.raw("\\u").0);
                }
                self
            }
        }
    }
}

pub(crate) trait ToJson {
    fn write(&self, json: &mut JsonWriter);
}

macro_rules! to_json {
    ($($kind:ty),+ => |$value:ident, $json:ident| $write:expr) => {
        $(impl ToJson for $kind {
            #[inline]
            fn write(&self, $json: &mut JsonWriter) {
                let $value = self;
                $write;
            }
        })+
    };
}

to_json!(u8, u16, u32, u64, usize, i32, i64 => |number, json| json.raw(itoa::Buffer::new().format(*number)));
to_json!(bool => |flag, json| json.raw(if *flag { "true" } else { "false" }));
to_json!(str, String => |text, json| json.raw("\"").escaped(text).raw("\""));
to_json!(JsonWriter => |prepared, json| json.raw(&prepared.0));
to_json!(f32, f64 => |number, json| if number.is_finite() {
    json.raw(&java_float(*number))
} else {
    json.value(java_float(*number))
});

impl<T: ToJson + ?Sized> ToJson for &T {
    fn write(&self, json: &mut JsonWriter) {
        (**self).write(json);
    }
}

impl<T: ToJson> ToJson for Option<T> {
    fn write(&self, json: &mut JsonWriter) {
        match self {
            Some(value) => json.value(value),
            None => json.raw("null"),
        };
    }
}

/// Returns a float as Java prints it: `100.0`, `1.0E-7`, `-Infinity`.
pub(crate) fn java_float(number: impl Copy + Into<f64> + Debug + UpperExp) -> String {
    let size = number.into().abs();
    if size == 0.0 || (1e-3..1e7).contains(&size) {
        return format!("{number:?}");
    }
    let text = format!("{number:E}");
    if text.contains('.') {
        text
    } else {
        text.replace('E', ".0E").replace("inf", "Infinity")
    }
}

/// Removes the spaces that MySQL prints between the tokens of a JSON document.
pub(crate) fn compact(mut document: String) -> String {
    let mut is_in_string = false;
    let mut is_escaped = false;
    document.retain(|character| {
        is_in_string ^= character == '"' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        is_in_string || character != ' '
    });
    document
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn arbitrary_text_round_trips(text in "(?s).*") {
            prop_assert_eq!(serde_json::from_slice::<String>(JsonWriter::new(&text).as_bytes()).unwrap(), text);
        }
    }

    #[test]
    fn compact_keeps_spaces_in_strings() {
        assert_eq!(compact(r#"{"a \" b": ["\\", " "]}"#.into()), r#"{"a \" b":["\\"," "]}"#);
    }
}
