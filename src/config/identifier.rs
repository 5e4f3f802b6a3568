//! Validates the names of schemas, tables and columns in job.toml.

use crate::config::fault_list::{FaultList, Located};

const IDENTIFIER_CHARS_MAX: usize = 64;

const NAME_FORM: &str = "a MySQL name of 1 to 64 characters, not ending in a space";

/// Returns whether a name is a valid MySQL identifier, and reports a fault if it is not.
pub(crate) fn check_identifier(found: &Located<String>, fix: &str, faults: &mut FaultList) -> bool {
    let text = &found.value;
    let is_valid = !text.is_empty()
        && text.chars().count() <= IDENTIFIER_CHARS_MAX
        && !text.ends_with(' ')
        && text.chars().all(|c| c != '\0' && u32::from(c) <= 0xffff);
    if !is_valid {
        faults.value(found, &format!("`{}`", text.escape_debug()), NAME_FORM, fix);
    }
    is_valid
}
