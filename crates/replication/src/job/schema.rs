//! The JSON Schema of a job file, which is derived from [`JobSpec`] and published as docs/reference/job.schema.json.
//!
//! It has these keywords of its own:
//!
//! | Keyword | Meaning |
//! |---|---|
//! | `x-quantity` | The unit and the bounds of a size, a rate or a time |
//! | `x-format` | The syntax of a string, or of the strings in an array or a map |
//! | `x-implied` | The default depends on other keys, as `job::document::implied_values` defines. The text describes it |
//! | `x-explicit` | The key is stored and printed even if it has its default |
//! | `x-default`, `x-type`, `x-see` | Wording and a link for docs/reference/job-file.md |
//!
//! `allOf`, `not`, `pattern`, `propertyNames` and `dependencies` are for editors only. The parser has its own messages for what they say.

use schemars::Schema;
use schemars::generate::SchemaSettings;
use schemars::transform::RecursiveTransform;
use serde_json::{Map, Value, json};

use crate::job::spec::JobSpec;

/// Returns the schema, as JSON Schema draft 7.
pub fn json_schema() -> Value {
    let mut settings = SchemaSettings::draft07();
    // The standard transforms would separate a `$ref` from the description and the default of its key.
    settings.transforms = vec![Box::new(RecursiveTransform(adapt_to_toml))];
    settings.into_generator().into_root_schema_for::<JobSpec>().to_value()
}

fn adapt_to_toml(schema: &mut Schema) {
    let Some(keywords) = schema.as_object_mut() else { return };
    remove_null(keywords);
    close_table(keywords);
    // These describe Rust types and serde's behavior.
    keywords.remove("format");
    keywords.remove("writeOnly");
    // The keys of a table have their own defaults.
    let is_table = keywords.get("default").is_some_and(Value::is_object) && keywords.contains_key("$ref");
    if is_table || keywords.contains_key("x-implied") {
        keywords.remove("default");
    }
    if let Some(Value::String(description)) = keywords.get_mut("description") {
        *description = description.replace('\n', " ");
    }
}

/// TOML has no null: an optional key is absent instead.
fn remove_null(keywords: &mut Map<String, Value>) {
    if keywords.get("default").is_some_and(Value::is_null) {
        keywords.remove("default");
    }
    if let Some(Value::Array(types)) = keywords.get_mut("type") {
        types.retain(|name| name != "null");
        if let [only] = &types[..] {
            keywords["type"] = only.clone();
        }
    }
    if let Some(Value::Array(choices)) = keywords.get_mut("anyOf") {
        choices.retain(|choice| choice["type"] != "null");
        if let [Value::Object(only)] = &choices[..] {
            let only = only.clone();
            keywords.remove("anyOf");
            for (keyword, value) in only {
                keywords.entry(keyword).or_insert(value);
            }
        }
    }
}

/// Makes a table refuse unknown keys, and makes its implied keys optional.
fn close_table(keywords: &mut Map<String, Value>) {
    let Some(Value::Object(mut keys)) = keywords.remove("properties") else {
        return;
    };
    // A flattened enum declares its keys in `oneOf`, where `additionalProperties` would not see them.
    for choice in keywords.get_mut("oneOf").and_then(Value::as_array_mut).into_iter().flatten() {
        if let Value::Object(choice_keys) = choice["properties"].take() {
            keys.extend(choice_keys);
        }
        *choice = json!({ "required": choice["required"] });
    }
    if let Some(Value::Array(required)) = keywords.get_mut("required") {
        required.retain(|name| name.as_str().is_some_and(|name| keys[name].get("x-implied").is_none()));
    }
    keywords.insert("properties".to_owned(), keys.into());
    keywords.insert("additionalProperties".to_owned(), false.into());
}
