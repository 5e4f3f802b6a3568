//! Edits the fields of stored JSON. A value that is not an object is left alone, and fails the typed check after its conversion.

use serde_json::Value;

pub(crate) trait EditFields {
    /// Removes a field. Returns `None` if it was absent or null.
    fn take_field(&mut self, name: &str) -> Option<Value>;
    fn set(&mut self, name: &str, value: impl Into<Value>);
    /// Sets a field unless it exists.
    fn set_default(&mut self, name: &str, value: impl Into<Value>);
    /// Renames each field that exists, from the first name of its pair to the second.
    fn rename(&mut self, names: &[(&str, &str)]);
    /// Replaces a field that is an object with its fields.
    fn flatten(&mut self, name: &str);
    /// Returns the elements of the array, or the values of the object, in this field.
    fn children(&mut self, name: &str) -> Vec<&mut Value>;
}

impl EditFields for Value {
    fn take_field(&mut self, name: &str) -> Option<Value> {
        self.as_object_mut()?.remove(name).filter(|value| !value.is_null())
    }

    fn set(&mut self, name: &str, value: impl Into<Value>) {
        if let Some(fields) = self.as_object_mut() {
            fields.insert(name.to_owned(), value.into());
        }
    }

    fn set_default(&mut self, name: &str, value: impl Into<Value>) {
        if self.get(name).is_none() {
            self.set(name, value);
        }
    }

    fn rename(&mut self, names: &[(&str, &str)]) {
        for (old, new) in names {
            if let Some(value) = self.take_field(old) {
                self.set(new, value);
            }
        }
    }

    fn flatten(&mut self, name: &str) {
        if let Some(Value::Object(fields)) = self.take_field(name) {
            for (name, value) in fields {
                self.set(&name, value);
            }
        }
    }

    fn children(&mut self, name: &str) -> Vec<&mut Value> {
        match self.get_mut(name) {
            Some(Value::Array(items)) => items.iter_mut().collect(),
            Some(Value::Object(fields)) => fields.values_mut().collect(),
            _ => Vec::new(),
        }
    }
}
