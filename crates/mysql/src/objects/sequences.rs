//! Copies MariaDB's sequences. Every statement is printed here from numbers, so the source cannot supply SQL.

use peer_schema::quote;
use peer_schema::sql::name::TableName;

use crate::error::Error;
use crate::schema::base_table;
use crate::session::Session;

/// The columns of a sequence, which are integers of any width.
type SequenceRow = (i128, i128, i128, i128, i128, u64, bool, u64);

async fn read(session: &mut Session, name: &TableName) -> Result<SequenceRow, Error> {
    let sql = format!(
        "SELECT next_not_cached_value, minimum_value, maximum_value, start_value, increment, cache_size, cycle_option, cycle_count \
         FROM {}",
        quote::base_table(name)
    );
    let row = session.first(sql).await?;
    row.ok_or_else(|| session.unexpected(format!("no row in {name}"), "a sequence"))
}

/// Creates the sequence `to` like `from`, unless it exists, and advances it beyond every value that the source may have handed out.
/// It is never moved back.
///
/// # Errors
/// A server refuses a statement, or the target has a sequence of this name with other settings.
pub async fn copy(source: &mut Session, from: &TableName, target: &mut Session, to: &TableName) -> Result<(), Error> {
    let wanted = read(source, from).await?;
    let (next, least, greatest, start, increment, cache, cycles, round) = wanted;
    let settings =
        |(_, least, greatest, start, increment, _, cycles, _): SequenceRow| (least, greatest, start, increment, cycles);
    let sql = format!("SHOW COLUMNS FROM {} LIKE 'start_value'", quote::table(from));
    let column: Option<mysql_async::Row> = base_table::describe(source, std::slice::from_ref(from), &sql).await?.pop();
    let declared: String = column.and_then(|column| column.get(1)).unwrap_or_default();
    let width = ["tinyint", "smallint", "mediumint", "int", "bigint"]
        .into_iter()
        .find(|own| declared.starts_with(own));
    let data_type = match (width.unwrap_or("bigint"), declared.ends_with("unsigned")) {
        ("bigint", false) => String::new(),
        (width, is_unsigned) => format!("AS {width}{}", if is_unsigned { " UNSIGNED" } else { "" }),
    };
    let name = quote::table(to);
    let cycle = if cycles { "CYCLE" } else { "NOCYCLE" };
    let sql = format!(
        "CREATE SEQUENCE IF NOT EXISTS {name} {data_type} START WITH {start} MINVALUE {least} MAXVALUE {greatest} \
         INCREMENT BY {increment} CACHE {cache} {cycle}"
    );
    target.execute(sql).await?;
    if settings(read(target, to).await?) != settings(wanted) {
        return Err(target.unexpected(format!("a sequence {to} with other settings"), "those of the source"));
    }
    // An exhausted sequence has a next value beyond its range.
    let reachable = next.clamp(least, greatest);
    let is_used = u8::from(reachable != next);
    target
        .execute(format!("DO SETVAL({name}, {reachable}, {is_used}, {round})"))
        .await?;
    let (own, .., own_round) = read(target, to).await?;
    let is_behind = if increment < 0 { own > next } else { own < next };
    if own_round < round || own_round == round && is_behind {
        return Err(target.unexpected(format!("the next value {own}"), next.to_string()));
    }
    Ok(())
}
