//! Finds the stored programs that let an ordinary account write despite `read_only`. These are programs whose definer has
//! `CONNECTION_ADMIN` or `SUPER`. The check is based on keywords, so it may report a program that only reads, but never misses a
//! program that writes.

use std::collections::BTreeSet;

use crate::objects::{ObjectKind, ServerObject};

const WRITING_WORDS: [&str; 11] = [
    "insert", "update", "delete", "replace", "truncate", "call", "execute", "create", "alter", "drop", "rename",
];

/// A routine, a view or an enabled event, of any schema.
#[derive(Clone, Debug)]
pub struct StoredProgram {
    pub object: ServerObject,
    /// Whether the program runs with the privileges of a definer that can bypass `read_only`.
    pub is_privileged: bool,
    /// The program's SQL body; empty if the job's account may not read it.
    pub body: String,
}

impl StoredProgram {
    fn has_word(&self, is_wanted: impl Fn(&str) -> bool) -> bool {
        let body = self.body.to_lowercase();
        body.split(|c: char| !c.is_alphanumeric() && c != '_').any(is_wanted)
    }

    fn mentions(&self, names: &BTreeSet<String>) -> bool {
        let body = self.body.to_lowercase();
        names.iter().any(|name| body.contains(name))
    }
}

/// Returns the privileged programs that may write to these schemas.
pub fn unfenced(programs: &[StoredProgram], schemas: &[String]) -> Vec<ServerObject> {
    let folded: BTreeSet<_> = schemas.iter().map(|schema| schema.to_lowercase()).collect();
    let writes_itself = |program: &StoredProgram| {
        // A routine in another schema may still write to these schemas, through a view or trigger that the job's account cannot
        // see.
        let reaches = program.object.kind != ObjectKind::Event
            || schemas.contains(&program.object.scope)
            || program.mentions(&folded)
            || program.has_word(|word| word == "execute");
        let writes = program.has_word(|word| WRITING_WORDS.contains(&word));
        program.object.kind != ObjectKind::View && (program.body.is_empty() || reaches && writes)
    };
    // A program also counts as a writer if it refers to another writer.
    let mut writers = BTreeSet::new();
    loop {
        let writes = |program: &&StoredProgram| writes_itself(program) || program.mentions(&writers);
        let found: Vec<_> = programs.iter().filter(writes).collect();
        let names: BTreeSet<_> = found.iter().map(|program| program.object.name.to_lowercase()).collect();
        if names == writers {
            return found
                .iter()
                .filter(|program| program.is_privileged)
                .map(|program| program.object.clone())
                .collect();
        }
        writers = names;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_privileged_programs_that_can_write() {
        let program = |kind, scope: &str, name: &str, is_privileged, body: &str| StoredProgram {
            object: ServerObject {
                kind,
                scope: scope.into(),
                name: name.into(),
                table: None,
            },
            is_privileged,
            body: body.into(),
        };
        let programs = [
            program(ObjectKind::Procedure, "shop", "place", true, "INSERT INTO orders VALUES (1)"),
            program(
                ObjectKind::Function,
                "shop",
                "total",
                true,
                "RETURN (SELECT COUNT(*) FROM orders)",
            ),
            program(
                ObjectKind::Function,
                "shop",
                "next_id",
                false,
                "BEGIN UPDATE ids SET n = n + 1; RETURN 1; END",
            ),
            program(ObjectKind::View, "other", "fresh", true, "select `shop`.`next_id`()"),
            program(ObjectKind::Event, "ops", "expire", true, "DELETE FROM shop.carts"),
            program(ObjectKind::Event, "ops", "rotate", true, "DELETE FROM log"),
        ];
        let names: Vec<_> = unfenced(&programs, &["shop".into()])
            .into_iter()
            .map(|object| object.name)
            .collect();
        assert_eq!(names, ["place", "fresh", "expire"]);
    }
}
