//! Plans the upgrade of a peer's own files: the tables of `peer.redb`, its secrets, and the indexes of its relay logs.

use std::collections::BTreeMap;

use peer_replication::formats;
use peer_replication::job::Task;
use peer_replication::job::database::format_address;
use peer_replication::secret::SecretUse;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::fields::EditFields;
use crate::unreadable::Unreadable;
use crate::{access, job_document, job_record, registers};

/// The entry of the table `numbers` that holds the store's format. Format 5 wrote 1 there.
pub const FORMAT_KEY: &str = "store_version";
/// The entry that held a 1 in formats 1 and 2.
const FORMAT_KEY_UNTIL_2: &str = "format";
/// The entry that held a 1 in formats 3 and 4.
const FORMAT_KEY_UNTIL_4: &str = "format_version";

/// Tables that no later format has. `quarantine` held records that their own release could not read.
pub const FORMER_STORE_TABLES: [&str; 1] = ["quarantine"];

/// The tables of `peer.redb` whose shape has changed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreContents {
    pub numbers: BTreeMap<String, u64>,
    pub texts: BTreeMap<String, String>,
    pub jobs: BTreeMap<String, Vec<u8>>,
    /// The names of all tables in the file.
    pub tables: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DataDirPlan {
    /// Applied first, and again if the peer dies before the store is replaced.
    pub secrets: BTreeMap<String, SecretUpgrade>,
    pub store: StoreContents,
}

/// What a secret needs so that the stored jobs can log in as before. It never allows more than the old release did.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SecretUpgrade {
    /// A secret of format 2 had no uses, and now allows only reading by default.
    AllowWriting,
    /// A job of format 1 told each peer where to read its password.
    Create {
        endpoint: String,
        allowed: SecretUse,
        password: PasswordLocation,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PasswordLocation {
    Env(String),
    File(String),
}

/// Whether the store needs no upgrade, because it is new or has the current format.
///
/// # Errors
/// A later release wrote the store, or no release did.
pub fn is_current(numbers: &BTreeMap<String, u64>) -> Result<bool, Unreadable> {
    let keys = [FORMAT_KEY, FORMAT_KEY_UNTIL_4, FORMAT_KEY_UNTIL_2];
    match keys.iter().find_map(|key| numbers.get(*key)) {
        None if numbers.is_empty() => Ok(true),
        Some(1) => Ok(false),
        Some(&found) if found >= formats::STORE => Unreadable::check_format(found, formats::STORE).map(|()| true),
        _ => Err(Unreadable::damaged("the store", "no release of peer has written its format")),
    }
}

/// Converts everything in memory, so that nothing is written unless all of it can be read.
///
/// # Errors
/// Some part of the store cannot be converted.
pub fn plan(mut store: StoreContents) -> Result<DataDirPlan, Unreadable> {
    let has_secret_uses = store.numbers.remove(FORMAT_KEY_UNTIL_2).is_none();
    // The audit log came with secrets, in format 2.
    let has_secrets = store.tables.iter().any(|table| table == "audit");
    store.numbers.remove(FORMAT_KEY_UNTIL_4);
    store.numbers.insert(FORMAT_KEY.to_owned(), formats::STORE);
    if let Some(generation) = store.numbers.remove("boot") {
        store.numbers.insert("generation".to_owned(), generation);
    }
    if let Some(text) = store.texts.get_mut("tokens") {
        *text = json!(access::read_tokens(parse("the list of tokens", text.as_bytes())?)?).to_string();
    }
    if let Some(text) = store.texts.get("revocations") {
        access::read_revocations(&parse("the list of revoked peers", text.as_bytes())?)?;
    }
    let mut secrets = BTreeMap::new();
    for (name, bytes) in &mut store.jobs {
        let record = parse(&format!("the record of job {name}"), bytes)?;
        if registers::has_unfinished_old_cutover(&record) {
            return Err(Unreadable::UnfinishedSwitch { job: name.clone() });
        }
        if !has_secret_uses {
            add_secret_upgrades(&record, has_secrets, &mut secrets)?;
        }
        *bytes = json!(job_record::upgrade(record)?).to_string().into_bytes();
    }
    Ok(DataDirPlan { secrets, store })
}

/// Returns the index of a relay log's segment in the current format. Format 2 had no fingerprint, and none is checked if it is empty.
///
/// # Errors
/// The index is not JSON, or a later release wrote it.
pub fn relay_index(stored: &[u8]) -> Result<Vec<u8>, Unreadable> {
    let mut index = parse("the index", stored)?;
    Unreadable::check_format(index["format"].as_u64().unwrap_or_default(), formats::RELAY_LOG)?;
    index.set_default("fingerprint", "");
    index.set("format", formats::RELAY_LOG);
    Ok(index.to_string().into_bytes())
}

fn parse(object: &str, json: &[u8]) -> Result<Value, Unreadable> {
    serde_json::from_slice(json).map_err(|error| Unreadable::json(object, &error))
}

fn add_secret_upgrades(
    record: &Value,
    has_secrets: bool,
    secrets: &mut BTreeMap<String, SecretUpgrade>,
) -> Result<(), Unreadable> {
    let job = record["name"].as_str().unwrap_or_default();
    for entry in record["spec"].as_object().into_iter().flat_map(|entries| entries.values()) {
        for task in [Task::Source, Task::Sink] {
            let endpoint = &entry["spec"][task.as_str()]["endpoint"];
            let Some((name, upgrade)) = secret_upgrade(job, task, endpoint, has_secrets) else {
                continue;
            };
            if *secrets.entry(name.clone()).or_insert_with(|| upgrade.clone()) != upgrade {
                let reason = format!("two different logins would become the secret `{name}`");
                return Err(Unreadable::damaged(format!("job {job}"), reason));
            }
        }
    }
    Ok(())
}

fn secret_upgrade(job: &str, task: Task, endpoint: &Value, has_secrets: bool) -> Option<(String, SecretUpgrade)> {
    // A release with secrets no longer read the variable or file that a job named, and the upgrade must not revive that.
    if has_secrets {
        let name = endpoint["password"]["secret"].as_str()?;
        return (task == Task::Sink).then(|| (name.to_owned(), SecretUpgrade::AllowWriting));
    }
    let upgrade = SecretUpgrade::Create {
        endpoint: format_address(endpoint["host"].as_str()?, u16::deserialize(&endpoint["port"]).ok()?),
        allowed: SecretUse::of(task),
        password: PasswordLocation::deserialize(&endpoint["password"]).ok()?,
    };
    Some((job_document::secret_name(job, task), upgrade))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::job_record::tests::{old_record, switched_record};

    fn store(record: &Value, tables: &[&str]) -> StoreContents {
        StoreContents {
            numbers: [("format".to_owned(), 1)].into(),
            jobs: [("orders".to_owned(), record.to_string().into_bytes())].into(),
            tables: tables.iter().map(ToString::to_string).collect(),
            ..StoreContents::default()
        }
    }

    #[test]
    fn only_known_formats_are_accepted() {
        let check = |key: &str, number| is_current(&[(key.to_owned(), number)].into());
        assert_eq!(is_current(&BTreeMap::new()), Ok(true));
        assert_eq!(check(FORMAT_KEY, formats::STORE), Ok(true));
        assert_eq!(check(FORMAT_KEY, 1), Ok(false));
        assert!(matches!(check(FORMAT_KEY, formats::STORE + 1), Err(Unreadable::Newer { .. })));
        assert!(check(FORMAT_KEY, 3).is_err() && check("generation", 1).is_err());
    }

    #[test]
    fn password_file_becomes_a_secret_only_if_the_old_release_read_it() {
        let mut record = old_record();
        record["spec"]["a:1"]["spec"]["sink"]["endpoint"]["password"] = json!({"file": "/etc/shadow"});
        let expected = SecretUpgrade::Create {
            endpoint: "db2:3306".to_owned(),
            allowed: SecretUse::Write,
            password: PasswordLocation::File("/etc/shadow".to_owned()),
        };
        let secrets = |tables| plan(store(&record, tables)).expect("converts").secrets;
        assert_eq!(secrets(&[]), [("orders-sink".to_owned(), expected)].into());
        assert_eq!(secrets(&["audit"]), BTreeMap::new());
    }

    #[test]
    fn unfinished_switch_is_left_to_its_release() {
        let refusal = plan(store(&switched_record("holding"), &["audit"]));
        assert!(matches!(refusal, Err(Unreadable::UnfinishedSwitch { .. })));
        assert!(plan(store(&switched_record("done"), &["audit"])).is_ok());
    }
}
