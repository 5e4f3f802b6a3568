//! Encodes the constants of masks and added columns.

use time::Date;
use time::format_description::well_known::Iso8601;

use crate::definition::column::ColumnDefinition;
use crate::definition::data_type::{DataType, Sign};
use crate::row::decimal;

/// Returns the canonical bytes of a value that is given as text; `None` unless the column stores exactly that value. Supports
/// strings, integers, DECIMAL and DATE.
pub fn encode(column: &ColumnDefinition, text: &str) -> Option<Vec<u8>> {
    match column.data_type {
        DataType::Int { bytes, sign, .. } => {
            let number: i128 = text.parse().ok()?;
            let count = 1_i128 << (8 * bytes);
            let least = if sign == Sign::Signed { -count / 2 } else { 0 };
            (least..least + count)
                .contains(&number)
                .then(|| number.to_le_bytes()[..usize::from(bytes)].to_vec())
        }
        DataType::Decimal { precision, scale, sign } => {
            let number: f64 = text.parse().ok()?;
            let is_allowed = !text.starts_with('-') || sign == Sign::Signed && number != 0.0;
            let mut bytes = Vec::new();
            decimal::push(&mut bytes, text.as_bytes(), precision, scale).ok()?;
            is_allowed.then_some(bytes)
        }
        DataType::Date => {
            let date = Date::parse(text, &Iso8601::DATE).ok()?;
            let year = u32::try_from(date.year()).ok()?;
            let packed = year << 9 | u32::from(u8::from(date.month())) << 5 | u32::from(date.day());
            Some(packed.to_le_bytes()[..3].to_vec())
        }
        _ => {
            let length = column.length()? as usize;
            let collation = column.collation.as_ref().filter(|collation| collation.can_encode(text))?;
            let is_padded = matches!(column.data_type, DataType::Char(_)) && text.ends_with([' ', '\0']);
            let bytes = collation.encode(text)?;
            let chars = if column.is_binary() {
                bytes.len()
            } else {
                text.chars().count()
            };
            (chars <= length && !is_padded).then_some(bytes)
        }
    }
}
