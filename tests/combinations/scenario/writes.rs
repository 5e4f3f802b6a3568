//! The writes of the applications. Each function updates the model and returns the SQL. A site changes only its own rows.

use crate::combinations::model::Row;
use crate::combinations::scenario::database::Databases;
use crate::combinations::site::Site;
use crate::combinations::topology::{Kind, Table};

/// Their order in the key's collation differs from the order of their bytes.
const NAMES: [&str; 6] = ["alpha", "Beta", "émile", "Zulu", "北京", "_x"];

pub fn write(db: &mut Databases<'_>, table: Table) {
    let site = db.draw_writer();
    let sql = match (db.draw_row(site, table), db.random.below(10)) {
        (None, _) | (_, 0..3) => insert(db, site, table),
        (Some(id), 3..6) => delete(db, table, id),
        (Some(id), 6 | 7) if table == Table::Items && db.topology.owns_all_rows() => take_unique_value(db, site, id),
        (Some(id), 6) if table == Table::Names && db.topology.owns_all_rows() && db.topology.kind != Kind::Wider => {
            format!("UPDATE names SET name = '{}' WHERE id = {id}", db.pick(&NAMES))
        }
        (Some(id), _) => update(db, table, id),
    };
    db.run(site, &sql);
}

pub fn insert(db: &mut Databases<'_>, site: Site, table: Table) -> String {
    let id = site.first_id() + db.next_number();
    let mut row = Row {
        v: db.random.below(1000),
        copies: 1,
        item: None,
    };
    let (column, value) = match table {
        Table::Items => (", u", format!(", {id}")),
        Table::Names => (", name", format!(", '{}'", db.pick(&NAMES))),
        Table::Events => {
            row.copies = db.pick(&[1, 1, 3]);
            ("", String::new())
        }
        Table::Parts | Table::Orders => {
            let Some(item) = db.draw_row(site, Table::Items) else {
                return insert(db, site, Table::Items);
            };
            row.item = Some(item);
            (", item", format!(", {item}"))
        }
    };
    db.model(table).rows.insert(id, row);
    let values = vec![format!("({id}, {}, 'note {id}', '2024-07-01 12:00:00.75'{value})", row.v); row.copies];
    format!(
        "INSERT INTO {} (id, v, note, at{column}) VALUES {}",
        table.name(),
        values.join(", ")
    )
}

pub fn update(db: &mut Databases<'_>, table: Table, id: u64) -> String {
    let v = 1000 + db.next_number();
    db.model(table).rows.get_mut(&id).unwrap().v = v;
    format!("UPDATE {} SET v = {v} WHERE id = {id}", table.name())
}

fn delete(db: &mut Databases<'_>, table: Table, id: u64) -> String {
    let is_archived = db.topology.skips_deletes();
    let row = db.model(table).rows.get_mut(&id).unwrap();
    if row.copies > 1 {
        row.copies -= 1;
    } else {
        db.model(table).remove(id, is_archived);
    }
    if table == Table::Items
        && let Some(parts) = db.models.get_mut(&Table::Parts)
    {
        parts.rows.retain(|_, part| part.item != Some(id));
    }
    let sql = format!("DELETE FROM {} WHERE id = {id} LIMIT 1", table.name());
    if table == Table::Items
        && let Some(orders) = db.models.get_mut(&Table::Orders)
    {
        orders.rows.retain(|_, order| order.item != Some(id));
        return format!("BEGIN; DELETE FROM orders WHERE item = {id}; {sql}; COMMIT");
    }
    sql
}

/// Moves a unique value to another row, so that it collides with a target that has missed the change.
fn take_unique_value(db: &mut Databases<'_>, site: Site, id: u64) -> String {
    let other = db.draw_row(site, Table::Items).unwrap();
    let unused = site.first_id() + db.next_number();
    format!(
        "BEGIN; SELECT u INTO @u FROM items WHERE id = {other}; UPDATE items SET u = {unused} WHERE id = {other}; \
         UPDATE items SET u = @u WHERE id = {id}; COMMIT"
    )
}

pub fn truncate(db: &mut Databases<'_>, table: Table) -> String {
    let is_archived = db.topology.skips_truncate();
    let model = db.model(table);
    for id in model.rows.clone().into_keys() {
        model.remove(id, is_archived);
    }
    format!("TRUNCATE {}", table.name())
}
