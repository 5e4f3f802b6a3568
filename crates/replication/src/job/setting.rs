//! One argument of `peer set`, such as `link.rate="10 MB/s"`.
//!
//! `job::update_plan` says which keys may be set, and the program checks each value as it would in a job file.

use std::fmt;

use serde_json::{Value, json};

use crate::job::document::remove_defaults;
use crate::job::spec_diff::display_value;
use crate::job::update_plan::is_mysql_only;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    path: String,
    value: Value,
}

impl Setting {
    /// `path` is a key of the job file, and `value` a valid value, spelled as in a job's document.
    pub fn new(path: &str, value: Value) -> Self {
        Self {
            path: path.to_owned(),
            value,
        }
    }

    pub fn needs_mysql_target(&self) -> bool {
        is_mysql_only(&self.path)
    }

    /// Writes the value into a job's document, preserving the keys that this version does not know.
    pub fn apply_to(&self, document: &mut Value) {
        let mut target = &mut *document;
        for name in self.path.split('.') {
            let Some(table) = target.as_object_mut() else { return };
            target = table.entry(name).or_insert_with(|| json!({}));
        }
        *target = self.value.clone();
        remove_defaults(document);
    }
}

impl fmt::Display for Setting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} = {}", self.path, display_value(&self.path, &self.value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn setting_changes_its_field_and_nothing_else() {
        let mut spec = json!({"name": "orders", "link": {"later": true}});
        Setting::new("link.rate", json!("10 MB/s")).apply_to(&mut spec);
        Setting::new("apply.group_bytes", json!("1 MiB")).apply_to(&mut spec);
        let expected = json!({"name": "orders", "link": {"rate": "10 MB/s", "later": true}, "apply": {"group_bytes": "1 MiB"}});
        assert_eq!(spec, expected);
    }

    #[test]
    fn default_value_is_not_stored() {
        let mut spec = json!({"name": "orders"});
        Setting::new("link.rate", json!("10 MB/s")).apply_to(&mut spec);
        Setting::new("link.rate", json!("0")).apply_to(&mut spec);
        assert_eq!(spec, json!({"name": "orders"}));
    }
}
