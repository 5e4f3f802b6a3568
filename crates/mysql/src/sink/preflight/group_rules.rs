//! Checks the rules that Group Replication has for every write.

use peer_replication::check::SourceFacts;
use peer_replication::check::finding::Check;
use peer_replication::diagnostic::{Diagnostic, ErrorCode, Side};
use peer_schema::printable::abbreviated_list;

use crate::error::Error;
use crate::preflight::settings::global_number;
use crate::session::Session;

const SIZE_LIMIT: &str = "group_replication_transaction_size_limit";
/// A chunk of the copy is one transaction that cannot be split. It has a few MiB, and overwriting a row logs it twice.
const SIZE_LIMIT_MIN: u64 = 16 << 20;

pub(super) async fn check(session: &mut Session, source: Option<&SourceFacts>) -> Result<[Diagnostic; 2], Error> {
    let tables = source.iter().flat_map(|source| &source.tables);
    let keyless: Vec<String> = tables
        .filter(|table| !table.has_key)
        .map(|table| table.target.to_string())
        .collect();
    let check = Check::new(ErrorCode::GroupReplicationRules, "keys in the target's group");
    let keys = if keyless.is_empty() {
        check.ok("every table has a key")
    } else {
        check.fail(
            format!("no key in {}", abbreviated_list(&keyless)),
            "a primary key, or a unique key without NULL, because Group Replication refuses writes to other tables",
            "add a primary key to each table on the source, or exclude the table from the job",
        )
    };
    let check = Check::new(ErrorCode::GroupReplicationRules, SIZE_LIMIT);
    let size = match global_number(session, SIZE_LIMIT).await?.unwrap_or_default() {
        limit @ 1..SIZE_LIMIT_MIN => check.fail(
            limit.to_string(),
            format!("at least {SIZE_LIMIT_MIN}, for a chunk of the copy"),
            (session.flavor().advice(SIZE_LIMIT, SIZE_LIMIT_MIN).on(Side::Target)).note("Run this on every member."),
        ),
        limit => check.ok(limit.to_string()),
    };
    Ok([keys, size])
}
