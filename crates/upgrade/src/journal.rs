//! Recognizes a table by the hash that formats 1 to 3 wrote to the journal of schema changes.
//!
//! Such a hash never equals today's, so a statement that was begun but did not run would seem to have changed its table.

use peer_schema::stable_hash::hex256;

/// Returns the former hash of a table, given the text of its `SHOW CREATE TABLE`.
pub fn former_hash(definition: &str) -> String {
    let (columns, options) = definition.split_at(definition.rfind("\n)").unwrap_or(0));
    let (before, counter) = options.split_once(" AUTO_INCREMENT=").unwrap_or((options, ""));
    let after = counter.trim_start_matches(|digit: char| digit.is_ascii_digit());
    hex256(format!("{columns}{before}{after}").as_bytes())[..60].to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The table and its hash are from tests/released/8e7c427.
    #[test]
    fn hash_equals_the_released_one_whatever_the_counter() {
        for counter in ["", " AUTO_INCREMENT=28"] {
            let definition = format!(
                "CREATE TABLE `customers` (\n  `id` int NOT NULL,\n  `name` varchar(40) NOT NULL,\n  \
                 `level` enum('a','b') DEFAULT 'a',\n  PRIMARY KEY (`id`),\n  UNIQUE KEY `name` (`name`)\n\
                 ) ENGINE=InnoDB{counter} DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_0900_ai_ci"
            );
            assert_eq!(
                former_hash(&definition),
                "d9857445adf3cc9d6923494e92e8f33e6a29362d512b6e8600933bb752f1"
            );
        }
    }
}
