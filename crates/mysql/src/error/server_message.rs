//! The only place that parses the wording of MySQL's error messages. An error packet has no other source for these details.

/// Whether an error 1236 means that the server ended this dump because another replica registered with the same IDs.
pub(crate) fn is_duplicate_replica(message: &str) -> bool {
    message.contains("same server_uuid/server_id")
}

/// Whether an error 1236 means that `gtid_mode = ON` keeps the server from sending a transaction without a GTID.
pub(crate) fn is_anonymous_refused(message: &str) -> bool {
    message.contains("anonymous transaction") && message.contains("GTID_MODE")
}

/// Extracts the first quoted name, which is the column in errors such as 1048, 1054 and 1406.
pub(crate) fn first_quoted(message: &str) -> Option<&str> {
    message.split('\'').nth(1).filter(|name| !name.is_empty())
}

/// Extracts the column from errors such as 1292 and 1366, which quote a value before "for column 'name'".
pub(crate) fn column(message: &str) -> Option<&str> {
    first_quoted(message.rsplit_once("for column ")?.1)
}

/// Extracts the constraint name from foreign key and CHECK errors, such as 1826, 3780 and 3819.
pub(crate) fn constraint(message: &str) -> Option<&str> {
    first_quoted(message.split_once("constraint")?.1)
}

/// Extracts the name from error 3510, "Tablespace NAME doesn't exist.", with or without backticks.
pub(crate) fn tablespace(message: &str) -> Option<&str> {
    let (name, _) = message.strip_prefix("Tablespace ")?.rsplit_once(" doesn't exist")?;
    Some(name.trim_matches('`'))
}
