//! Tables that migrations on site A create, rename, alter and drop. They have no model: no row is deleted from them, so every target
//! must have exactly the source's rows.

use crate::combinations::scenario::database::Databases;
use crate::combinations::site::Site;
use crate::combinations::{Failure, Outcome};

#[derive(Default)]
pub struct ExtraTables {
    names: Vec<String>,
}

impl ExtraTables {
    pub fn create(&mut self, db: &mut Databases<'_>) {
        let number = db.next_number();
        let columns = format!("id INT PRIMARY KEY, w INT, CONSTRAINT positive{number} CHECK (w > 0)");
        db.run(Site::A, &format!("CREATE TABLE x{number} ({columns})"));
        db.run(Site::A, &format!("INSERT INTO x{number} VALUES ({number}, 1)"));
        self.names.push(format!("x{number}"));
    }

    pub fn rename(&mut self, db: &mut Databases<'_>) {
        let old = self.take(db);
        let new = format!("x{}", db.next_number());
        db.run(Site::A, &format!("RENAME TABLE {old} TO {new}"));
        self.names.push(new);
    }

    /// Exchanges the names of a table and a new one.
    pub fn swap(&mut self, db: &mut Databases<'_>) {
        let old = self.draw(db);
        self.create(db);
        let new = self.names.last().unwrap();
        db.run(Site::A, &format!("RENAME TABLE {old} TO x0, {new} TO {old}, x0 TO {new}"));
    }

    /// Replaces the table with a new one if it was the last.
    pub fn drop_one(&mut self, db: &mut Databases<'_>) {
        let name = self.take(db);
        db.run(Site::A, &format!("DROP TABLE {name}"));
        if self.names.is_empty() {
            self.create(db);
        }
    }

    pub fn alter(&self, db: &mut Databases<'_>) {
        let sql = format!("ALTER TABLE {} ADD c{} INT DEFAULT 7", self.draw(db), db.next_number());
        db.run(Site::A, &sql);
    }

    pub fn write(&self, db: &mut Databases<'_>) {
        let name = self.draw(db);
        let id = db.next_number();
        db.run(Site::A, &format!("UPDATE {name} SET w = w + 1"));
        db.run(Site::A, &format!("INSERT INTO {name} (id, w) VALUES ({id}, 1)"));
    }

    pub fn draw(&self, db: &mut Databases<'_>) -> String {
        db.pick(&self.names.iter().collect::<Vec<_>>()).clone()
    }

    fn take(&mut self, db: &mut Databases<'_>) -> String {
        let name = self.draw(db);
        self.names.retain(|other| *other != name);
        name
    }

    /// A target may keep dropped and renamed tables only if the job `may_have_skipped` those statements.
    pub fn compare(&self, db: &mut Databases<'_>, may_have_skipped: bool) -> Outcome {
        for target in db.topology.targets() {
            for name in &self.names {
                let columns = db.session(Site::A).column(&format!("SHOW COLUMNS FROM {name}"));
                let sql = format!("SELECT {} FROM {name} ORDER BY id", columns.join(", "));
                let expected = db.session(Site::A).try_rows(&sql).unwrap();
                let actual = db.session(*target).try_rows(&sql);
                if actual.as_ref().ok() != Some(&expected) {
                    return Err(Failure::Difference(format!(
                        "{name} on {target:?}: {actual:?} instead of {expected:?}"
                    )));
                }
            }
            let mut surplus = db.session(*target).column("SHOW TABLES LIKE 'x%'");
            surplus.retain(|name| !self.names.contains(name));
            if !may_have_skipped && !surplus.is_empty() {
                return Err(Failure::Difference(format!("{target:?} still has {surplus:?}")));
            }
        }
        Ok(())
    }
}
