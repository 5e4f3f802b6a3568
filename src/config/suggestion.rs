//! Finds the key or keyword that the author of a file meant, by its meaning or its spelling.

use peer_replication::diagnostic::nearest_name::nearest;

/// Our keys, each with the names that MySQL, other tools or our own messages use for the same thing.
const KEY_SYNONYMS: &[(&str, &[&str])] = &[
    ("brokers", &["bootstrap_servers", "servers", "host", "hosts"]),
    ("ca", &["ssl_ca", "tls_ca", "ca_cert", "ca_file"]),
    ("certificate", &["cert", "fingerprint"]),
    ("chunk_rows", &["chunk_size", "batch_size"]),
    ("columns", &["fields"]),
    ("connections", &["threads", "workers", "parallel"]),
    ("data_dir", &["data", "directory"]),
    ("datacenter", &["dc", "site", "region"]),
    ("exclude", &["ignore", "exclude_tables", "ignore_tables"]),
    ("folder", &["dir", "directory", "path"]),
    ("host", &["hostname", "address", "server", "ip"]),
    ("kind", &["type", "driver"]),
    ("listen", &["bind"]),
    ("name", &["id", "job", "job_name"]),
    ("on_conflict", &["conflict", "conflicts"]),
    ("on_ddl", &["ddl"]),
    ("parallel", &["threads", "workers", "connections"]),
    ("password", &["pass", "passwd", "pwd", "secret"]),
    ("peer", &["node", "agent"]),
    ("rate", &["bandwidth", "rate_limit"]),
    ("schema", &["database", "db", "schema_name"]),
    ("seeds", &["join", "peers", "members"]),
    ("sink", &["target", "destination", "dest", "dst", "to", "replica"]),
    ("source", &["src", "from", "origin", "primary", "master"]),
    ("table", &["name", "table_name"]),
    ("tables", &["include", "schemas", "databases"]),
    ("tls", &["ssl", "ssl_mode", "sslmode", "tls_mode"]),
    ("to", &["target", "rename"]),
    ("user", &["username", "user_name", "login", "account"]),
    ("where", &["filter", "condition"]),
];

const KEYWORD_SYNONYMS: &[(&str, &[&str])] = &[("skip", &["ignore"])];

pub(super) fn suggest_key<'a>(word: &str, known: &[&'a str]) -> Option<&'a str> {
    suggest(word, known, KEY_SYNONYMS)
}

/// Also finds a keyword whose prefix was left out, such as `ddl.truncate` for `truncate`.
pub(super) fn suggest_keyword<'a>(word: &str, known: &[&'a str]) -> Option<&'a str> {
    suggest(word, known, KEYWORD_SYNONYMS).or_else(|| {
        let suffix = |keyword: &'a str| keyword.split_once('.').map(|(_, suffix)| suffix);
        let meant = nearest(word, known.iter().copied().filter_map(suffix))?;
        known.iter().copied().find(|keyword| suffix(keyword) == Some(meant))
    })
}

fn suggest<'a>(word: &str, known: &[&'a str], synonyms: &[(&'static str, &[&str])]) -> Option<&'a str> {
    let normalized = word.to_lowercase().replace('-', "_");
    synonyms
        .iter()
        .find(|(name, others)| known.contains(name) && others.contains(&normalized.as_str()))
        .map(|(name, _)| *name)
        .or_else(|| nearest(word, known.iter().copied()))
}
