//! Whether a table that is on the target already can take the rows of a table of the source.
//!
//! Asked by `mysql::preflight` before a job runs and by `mysql::sink::tables::create` when it starts, so that both say the same. Compares the
//! columns as the binlog knows them and the key, not texts of definitions: servers print one type in several ways, and a table may lack
//! a check or an index that its server does not take. A table may be wider than the source's: have types that hold every value of the source's
//! in the same form, and columns that a row can do without.

use crate::core::table::schema::{Column, ColumnKind};

/// Bytes that a text or blob with so many bytes of length holds.
fn capacity(length_bytes: u8) -> u64 {
    (1 << (8 * u64::from(length_bytes))) - 1
}

/// Every value of the first type is one of the second, and is written and shown in the same way there. More digits behind the point are not taken:
/// a server shows them.
pub(crate) fn holds(found: &ColumnKind, wanted: &ColumnKind) -> bool {
    use ColumnKind::{Blob, Char, Decimal, Enum, Int, Set, Text, VarBinary, VarChar};
    match (wanted, found) {
        (
            Int { bytes, unsigned },
            Int {
                bytes: larger,
                unsigned: is_unsigned,
            },
        ) => match (unsigned, is_unsigned) {
            (true, false) => larger > bytes,
            (false, true) => false,
            _ => larger >= bytes,
        },
        (
            Decimal { precision, scale },
            Decimal {
                precision: larger,
                scale: same,
            },
        ) => larger >= precision && same == scale,
        (Char { bytes_max }, Char { bytes_max: larger } | VarChar { bytes_max: larger })
        | (VarChar { bytes_max }, VarChar { bytes_max: larger })
        | (VarBinary { bytes_max }, VarBinary { bytes_max: larger }) => larger >= bytes_max,
        (VarChar { bytes_max }, Text { length_bytes }) | (VarBinary { bytes_max }, Blob { length_bytes }) => {
            capacity(*length_bytes) >= u64::from(*bytes_max)
        }
        (Text { length_bytes }, Text { length_bytes: larger }) | (Blob { length_bytes }, Blob { length_bytes: larger }) => {
            larger >= length_bytes
        }
        // Values travel as numbers.
        (Enum { members }, Enum { members: more }) | (Set { members }, Set { members: more }) => more.starts_with(members),
        _ => wanted == found,
    }
}

/// The table of the target has other columns than the source's, or others of another type, though each row fits.
pub(crate) fn is_wider(wanted: &[Column], found: &[Column]) -> bool {
    let is_other = |(one, other): (&Column, &Column)| one.kind != other.kind || one.is_nullable != other.is_nullable;
    wanted.len() != found.len() || wanted.iter().zip(found).any(is_other)
}

/// What the table has otherwise than it should; empty: it will do. `wanted` are the columns as the target shall have them, `needed` the names of
/// those that are there and that no row can do without.
pub(crate) fn column_differences(wanted: &[Column], found: &[Column], needed: &[String]) -> Vec<String> {
    let is_same = |one: &Column, other: &Column| one.name.to_lowercase() == other.name.to_lowercase();
    let is_needed = |column: &Column| needed.iter().any(|name| name.to_lowercase() == column.name.to_lowercase());
    let mut mismatches = Vec::new();
    for column in wanted {
        match found.iter().find(|other| is_same(column, other)) {
            None => mismatches.push(format!("no column `{}`", column.name)),
            Some(other) => mismatches.extend(column_difference(column, other)),
        }
    }
    let (known, extra): (Vec<&Column>, Vec<&Column>) = found
        .iter()
        .partition(|other| wanted.iter().any(|column| is_same(column, other)));
    let missed = extra.into_iter().filter(|column| is_needed(column));
    mismatches.extend(missed.map(|column| format!("column `{}` without a default, which the source does not have", column.name)));
    let is_in_order = wanted.iter().zip(known).all(|(one, other)| is_same(one, other));
    if mismatches.is_empty() && !is_in_order {
        mismatches.push("its columns in another order".to_owned());
    }
    mismatches
}

fn column_difference(wanted: &Column, found: &Column) -> Option<String> {
    let name = &wanted.name;
    if !holds(&found.kind, &wanted.kind) {
        return Some(format!(
            "column `{name}` {}, which is {} on the source",
            found.kind, wanted.kind
        ));
    }
    if wanted.charset != found.charset {
        let charset = found.charset.as_deref().unwrap_or("none");
        return Some(format!("column `{name}` in charset {charset}"));
    }
    if wanted.is_nullable && !found.is_nullable {
        return Some(format!("column `{name}` NOT NULL"));
    }
    match (wanted.is_generated, found.is_generated) {
        (true, false) => Some(format!(
            "column `{name}` as a plain one, which to = {{ plain_columns = [\"{name}\"] }} of its [[tables]] would fill"
        )),
        (false, true) => Some(format!("column `{name}` generated, which it is not on the source")),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::table::schema::ColumnKind;

    fn mismatches(change: impl FnOnce(&mut Vec<Column>)) -> Vec<String> {
        let wanted = vec![Column::new("a", ColumnKind::Float), Column::new("b", ColumnKind::Float)];
        let mut found = wanted.clone();
        change(&mut found);
        column_differences(&wanted, &found, &["c".to_owned()])
    }

    #[test]
    fn a_wider_table_takes_every_row_of_the_source() {
        let int = |bytes, unsigned| ColumnKind::Int { bytes, unsigned };
        let decimal = |precision, scale| ColumnKind::Decimal { precision, scale };
        let varchar = |bytes_max| ColumnKind::VarChar { bytes_max };
        let text = |length_bytes| ColumnKind::Text { length_bytes };
        let labels = |members: &[&str]| ColumnKind::Enum {
            members: members.iter().map(|member| (*member).to_owned()).collect(),
        };
        for (wanted, found, fits) in [
            (int(4, false), int(8, false), true),
            (int(8, false), int(4, false), false),
            (int(4, true), int(8, false), true),
            (int(4, true), int(4, false), false),
            (int(4, false), int(8, true), false),
            (decimal(8, 2), decimal(10, 2), true),
            (decimal(8, 2), decimal(10, 4), false),
            (varchar(200), varchar(800), true),
            (varchar(800), varchar(200), false),
            (ColumnKind::Char { bytes_max: 8 }, varchar(8), true),
            (varchar(8), ColumnKind::Char { bytes_max: 8 }, false),
            (varchar(255), text(1), true),
            (varchar(256), text(1), false),
            (text(2), text(4), true),
            (labels(&["a"]), labels(&["a", "b"]), true),
            (labels(&["a"]), labels(&["b", "a"]), false),
            (ColumnKind::Float, ColumnKind::Double, false),
        ] {
            assert_eq!(holds(&found, &wanted), fits, "{wanted} into {found}");
        }
        let column = |name: &str| Column::new(name, ColumnKind::Float);
        assert!(
            mismatches(|found| found.insert(1, column("d"))).is_empty(),
            "it has a default"
        );
        assert!(mismatches(|found| found.push(column("c")))[0].contains("without a default"));
    }

    #[test]
    fn a_table_of_another_form_is_reported_by_what_differs() {
        assert!(mismatches(|_| {}).is_empty());
        assert_eq!(mismatches(|found| drop(found.pop())), ["no column `b`"]);
        assert_eq!(
            mismatches(|found| found[1].name = "c".into()),
            [
                "no column `b`",
                "column `c` without a default, which the source does not have"
            ]
        );
        assert_eq!(mismatches(|found| found[1].is_nullable = false), ["column `b` NOT NULL"]);
        assert_eq!(
            mismatches(|found| found[1].kind = ColumnKind::BIGINT_UNSIGNED),
            ["column `b` bigint unsigned, which is float on the source"]
        );
        assert_eq!(mismatches(|found| found.reverse()), ["its columns in another order"]);
        assert!(mismatches(|found| found[0].is_generated = true)[0].contains("generated"));
    }
}
