//! How an encoding spells a column's values, as far as the JSON of a single value shows it.

use data_encoding::BASE64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Notation {
    Number,
    /// Any JSON but a number.
    NoNumber,
    /// A decimal in a string.
    Digits,
    Base64,
}

impl Notation {
    pub(crate) fn admits(self, json: &str) -> bool {
        let text = json.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
        json == "null"
            || match self {
                Self::Number => json.parse::<f64>().is_ok(),
                Self::NoNumber => json.parse::<f64>().is_err(),
                Self::Digits => text.is_some_and(|text| text.chars().all(|each| matches!(each, '0'..='9' | '-' | '.'))),
                Self::Base64 => text.is_some_and(|text| BASE64.decode(text.as_bytes()).is_ok()),
            }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encodings_of_one_decimal_are_told_apart() {
        let spellings = [
            (Notation::Number, "1.5"),
            (Notation::Digits, r#""1.50""#),
            (Notation::Base64, r#""AJY=""#),
        ];
        for (notation, own) in spellings {
            assert!(notation.admits("null"));
            for (_, json) in spellings {
                assert_eq!(notation.admits(json), json == own, "{notation:?} {json}");
            }
        }
    }
}
