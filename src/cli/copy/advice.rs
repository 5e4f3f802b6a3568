//! Rewords the faults of a job for `peer copy`, whose user has neither a cluster nor a job file.

use std::sync::LazyLock;

use itertools::Itertools;
use peer_mysql::error::Error;
use peer_replication::diagnostic::{ErrorCode, Fault};
use regex::Regex;

use crate::commands::error::CommandError;

const EXISTING_TABLES: &str = "to send only the rows that differ, add --existing-table sync; to replace the tables on the target, \
    add --existing-table drop; to keep their definitions and replace only the rows, add --existing-table truncate";
pub(super) const START_OVER: &str =
    "to make the target equal to the source, whatever it holds, add --restart --existing-table sync";

/// The phrases that have an equivalent, as regular expressions.
const EQUIVALENTS: [(&str, &str); 9] = [
    (r"`peer restart[^`]*` retries the job", "run the command again"),
    (r"\b(then|and) `peer (restart|resume)[^`]*`", "$1 run the command again"),
    (r"`peer (restart|resume)[^`]*`", "the command again"),
    (r"`peer resync[^`]*`", "the command with --restart --existing-table sync"),
    (r#"(?:set )?existing_table = "(\w+)""#, "--existing-table $1"),
    (
        r"exclude (the|this) table( from the job)?",
        "leave $1 table out with --exclude",
    ),
    (r" \((source|sink) task on [^)]*\)|; the task moves to [^;.]*", ""),
    (
        r"\b(the )?job `?copy-[\w#-]+`?|\b(the |a )?(source|sink) tasks?\b",
        "the copy",
    ),
    // The article distinguishes the word from a table of this name.
    (r"\b((?i:the|this|a|another|other|failed|running)) (?:job|task)\b", "$1 copy"),
];
/// A clause that names a command of a cluster or a key of a job file.
const INAPPLICABLE: &str = r#"`peer |`--limit`|\[\[|\[sink\]|\[source\]|\bcopy file\b|\b(?:[a-z_]+ = (?:true|false|"|\{))|`(?:to|where|columns|merge|start)`"#;

pub(super) fn failed(error: Error) -> CommandError {
    CommandError::failed(error.fault())
}

pub(super) fn copy_fault(object: &str, found: &str, fix: &str) -> Fault {
    Fault::new(ErrorCode::CopyFailed, object, found, "", fix)
}

/// Replaces the terms of a cluster, and removes the clauses that have no equivalent.
pub(super) fn reworded(text: &str) -> String {
    static PATTERNS: LazyLock<Vec<(Regex, &str)>> = LazyLock::new(|| {
        let compiled = |(pattern, equivalent)| (Regex::new(pattern).expect("a valid pattern"), equivalent);
        EQUIVALENTS.into_iter().map(compiled).collect()
    });
    static DROPPED: LazyLock<Regex> = LazyLock::new(|| Regex::new(INAPPLICABLE).expect("a valid pattern"));
    let replace = |text: String, (pattern, equivalent): &(Regex, &str)| pattern.replace_all(&text, *equivalent).into_owned();
    let text = PATTERNS.iter().fold(text.to_owned(), replace);
    let sentences = text
        .split(". ")
        .map(|sentence| sentence.split("; ").filter(|clause| !DROPPED.is_match(clause)).join("; "));
    sentences.filter(|sentence| !sentence.is_empty()).join(". ")
}

/// Rewords the faults of a job, and adds the options of `peer copy` that address them. A second call changes nothing.
pub(super) fn for_copy(mut error: CommandError) -> CommandError {
    let mut hints = Vec::new();
    for fault in &mut error.faults.0 {
        if fault.object.starts_with("job ") {
            (fault.object, fault.expected) = ("the copy".to_owned(), String::new());
        }
        fault.found = fault.found.map(reworded);
        fault.expected = reworded(&fault.expected);
        fault.fix = fault.fix.map(reworded);
        hints.extend(match fault.code {
            ErrorCode::TargetTable => Some(("the target already has some of the tables", EXISTING_TABLES)),
            ErrorCode::SourceTable | ErrorCode::DefinitionRejected => Some((
                "some tables cannot be copied",
                "to copy the rest, add --exclude SCHEMA.TABLE for each of them",
            )),
            _ => None,
        });
    }
    let hints = hints.into_iter().unique().map(|(object, fix)| copy_fault(object, "", fix));
    let hints: Vec<Fault> = hints.filter(|hint| !error.faults.0.contains(hint)).collect();
    error.faults.0.extend(hints);
    error
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_for_a_cluster_is_replaced_or_removed() {
        assert_eq!(
            reworded("DROP TRIGGER `s`.`t` on the target, then run `peer restart`; or set drop_triggers = true in [sink]"),
            "DROP TRIGGER `s`.`t` on the target, then run the command again"
        );
        assert_eq!(
            reworded("exclude the table from the job. Alternatively, run `peer purge JOB --target`"),
            "leave the table out with --exclude"
        );
        assert_eq!(reworded("the job needs `wiki`.`job`"), "the copy needs `wiki`.`job`");
    }
}
