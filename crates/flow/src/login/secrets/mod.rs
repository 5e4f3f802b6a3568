//! Named secrets: the database passwords stored on this machine, each bound to the endpoints that may receive it.
//!
//! A job contains only `password = { secret = "orders-src" }`. The secret itself is on the machine that runs the task. It is
//! stored either in a small file or in two environment variables. In cluster.toml, `secrets.folder` sets the file's folder, and
//! `secrets.variables` sets the variables' prefix. `peer_mysql::connector::credentials` reads the secret at each login, so a password change
//! needs no restart. `peer secret` writes and lists the files. No message from this module contains a password.

mod environment;
mod error;
mod private_files;
mod syntax;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, OpenOptions};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use itertools::Itertools;
use peer_replication::formats;
use peer_replication::scope::{AllowedSchemas, TableLimits};
use peer_replication::secret::{JobAccess, SecretInventory, SecretPolicy, SecretUse};
use serde::{Deserialize, Serialize};

use self::environment::{jobs_from_environment, limits_from_environment, trust_from_environment};
pub use self::error::SecretError;
use self::error::{chmod, endpoint_denied, too_large, unusable};
use self::private_files::read_text;
pub use self::private_files::{read_ca, read_password_file, read_pem};
pub use self::syntax::{allows_endpoint, endpoint, fingerprint, is_name, parse_endpoint, shell_word};
use crate::login::server_trust::{ServerTrust, SocketLogin, TrustedCa};
use crate::text_file::TextReader;

const SUFFIX: &str = ".toml";
/// The first line of a file, before its format. It is a comment, because a peer of format 5 refuses a key that it does not know.
const FORMAT_LINE: &str = "# peer secret, format ";
/// A shorter key could be guessed from a value and its hash.
const MASK_KEY_BYTES_MIN: usize = 16;
pub const NAME_FORM: &str = "1 to 64 letters, digits, _ and -, beginning with a letter or digit";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecretStore {
    folder: PathBuf,
    variables: String,
    /// Secrets that exist only in this process's memory. They are not bound to endpoints.
    in_memory: Vec<(String, KnownPassword)>,
}

/// A password, and the servers that may receive it as plain text.
#[derive(Clone, PartialEq, Eq)]
pub struct KnownPassword {
    pub text: String,
    pub trust: ServerTrust,
    pub policy: SecretPolicy,
    /// A client certificate with its private key, as PEM.
    pub client_identity: Option<String>,
}

impl std::fmt::Debug for KnownPassword {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("***")
    }
}

/// Checks that `text` is long enough to be the key of a hash mask.
///
/// # Errors
/// The reason for [`SecretError::NoMaskKey`].
pub fn check_mask_key(text: &str) -> Result<(), String> {
    if text.len() < MASK_KEY_BYTES_MIN {
        return Err(format!("it has fewer than {MASK_KEY_BYTES_MIN} characters"));
    }
    Ok(())
}

#[derive(Clone, PartialEq, Eq)]
pub enum NewPassword {
    Text(String),
    /// A password file that another program on this machine maintains.
    File(PathBuf),
}

impl std::fmt::Debug for NewPassword {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("***")
    }
}

/// The details of a secret that are safe to display.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ListedSecret {
    pub name: String,
    /// The databases that may receive the password.
    pub endpoints: Vec<String>,
    #[serde(flatten)]
    pub trust: ServerTrust,
    #[serde(flatten)]
    pub policy: SecretPolicy,
    /// The path of a separate password file. `None` if the password is stored in the secret's own file.
    pub password_file: Option<PathBuf>,
    /// Why the secret cannot be used; `None` if it is usable.
    pub problem: Option<String>,
}

#[derive(Clone, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct SecretFile {
    endpoints: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    certificates: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    public_keys: Vec<String>,
    #[serde(default)]
    uses: BTreeSet<SecretUse>,
    #[serde(default, skip_serializing_if = "AllowedSchemas::is_unlimited")]
    schemas: AllowedSchemas,
    #[serde(skip_serializing_if = "Option::is_none")]
    password: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    password_file: Option<PathBuf>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    client_certificate_files: Vec<PathBuf>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    cleartext: bool,
    ca: Option<TrustedCa>,
    socket: Option<SocketLogin>,
    limits: Option<TableLimits>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    jobs: BTreeMap<String, JobAccess>,
}

impl SecretFile {
    fn trust(&self) -> ServerTrust {
        ServerTrust {
            certificates: self.certificates.clone(),
            public_keys: self.public_keys.clone(),
            ca: self.ca.clone(),
            socket: self.socket.clone(),
            cleartext: self.cleartext,
        }
    }

    fn policy(&self) -> SecretPolicy {
        SecretPolicy::new(self.uses.iter().copied(), self.schemas.clone())
            .with_jobs(self.jobs.clone())
            .with_limits(self.limits.clone())
    }
}

impl SecretStore {
    /// Creates a store. `variables` is the prefix of the environment variables that hold secrets; an empty prefix disables them.
    pub fn new(folder: PathBuf, variables: String) -> Self {
        Self {
            folder,
            variables,
            in_memory: Vec::new(),
        }
    }

    #[must_use]
    pub fn with_passwords(self, in_memory: Vec<(String, KnownPassword)>) -> Self {
        Self { in_memory, ..self }
    }

    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Returns a secret's password, if `endpoint` may receive it. `variable` reads the environment.
    pub fn password(
        &self,
        name: &str,
        endpoint: &str,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<KnownPassword, SecretError> {
        if let Some((_, password)) = self.in_memory.iter().find(|(known, _)| known == name) {
            return Ok(password.clone());
        }
        let file = self.file_of(name)?;
        // Fall back to the environment only if the file does not exist. An unreadable file is an error.
        let exists = fs::symlink_metadata(&file).map_or_else(|error| error.kind() != std::io::ErrorKind::NotFound, |_| true);
        if exists {
            let secret = self.read(&file)?;
            if !allows_endpoint(&secret.endpoints, endpoint) {
                return Err(endpoint_denied(name, endpoint));
            }
            let trust = secret.trust();
            let policy = secret.policy();
            return Ok(KnownPassword {
                policy,
                client_identity: read_pem(&secret.client_certificate_files)?,
                text: password_of(&file, secret)?,
                trust,
            });
        }
        let in_variable = self.variable_of(name);
        let password = (!self.variables.is_empty()).then(|| variable(&in_variable)).flatten();
        let Some(password) = password else {
            return Err(SecretError::Missing {
                name: name.to_owned(),
                file,
                variable: in_variable,
                endpoint: endpoint.to_owned(),
                wanted: None,
            });
        };
        let listed = |suffix: &str| variable(&format!("{in_variable}{suffix}")).unwrap_or_default();
        let endpoints: Vec<String> = listed("_FOR").split(',').map(|one| one.trim().to_owned()).collect();
        if allows_endpoint(&endpoints, endpoint) {
            let words = |suffix| {
                listed(suffix)
                    .split(',')
                    .map(str::trim)
                    .filter(|word| !word.is_empty())
                    .map(str::to_owned)
                    .collect::<Vec<_>>()
            };
            let uses: Result<Vec<SecretUse>, String> = words("_USES").iter().map(|word| word.parse()).collect();
            let uses = uses.map_err(|fix| {
                unusable(
                    Path::new(&format!("{in_variable}_USES")),
                    "the variable lists a value that is not a valid use for a secret",
                    fix,
                )
            })?;
            Ok(KnownPassword {
                policy: SecretPolicy::new(uses, AllowedSchemas::new(words("_SCHEMAS")))
                    .with_jobs(jobs_from_environment(&in_variable, &variable)?)
                    .with_limits(limits_from_environment(&in_variable, &variable)?),
                text: password,
                client_identity: read_pem(
                    &words("_CLIENT_CERTIFICATE")
                        .into_iter()
                        .map(PathBuf::from)
                        .collect::<Vec<_>>(),
                )?,
                trust: trust_from_environment(&in_variable, &variable)?,
            })
        } else {
            Err(endpoint_denied(name, endpoint))
        }
    }

    /// Creates or replaces the file of a secret, and returns its path.
    pub fn set(
        &self,
        name: &str,
        endpoints: &[String],
        trust: &ServerTrust,
        policy: &SecretPolicy,
        password: NewPassword,
    ) -> Result<PathBuf, SecretError> {
        let (password, password_file) = match password {
            NewPassword::Text(text) => (Some(text), None),
            NewPassword::File(path) => (None, Some(path)),
        };
        let old = self.read(&self.file_of(name)?).ok();
        let secret = SecretFile {
            endpoints: endpoints.to_vec(),
            certificates: trust.certificates.clone(),
            public_keys: trust.public_keys.clone(),
            ca: trust.ca.clone(),
            socket: trust.socket.clone(),
            cleartext: trust.cleartext,
            uses: policy.uses().clone(),
            schemas: policy.schemas().clone(),
            jobs: policy.jobs().clone(),
            password,
            password_file,
            // Keep the limits and the client certificate when the password changes.
            limits: old.as_ref().and_then(|old| old.limits.clone()),
            client_certificate_files: old.map(|old| old.client_certificate_files).unwrap_or_default(),
        };
        self.save(name, &secret)
    }

    /// Sets the client certificate for logins with this secret.
    /// The PEM files hold the certificate and its key, and are read at each login.
    pub fn set_client_certificate(&self, name: &str, files: &[PathBuf]) -> Result<PathBuf, SecretError> {
        let mut secret = self.read(&self.file_of(name)?)?;
        secret.client_certificate_files = files.to_vec();
        self.save(name, &secret)
    }

    /// Replaces the certificates, keys and CA by which the secret recognizes its servers.
    pub fn trust(&self, name: &str, pins: &ServerTrust) -> Result<PathBuf, SecretError> {
        let mut secret = self.read(&self.file_of(name)?)?;
        secret.certificates.clone_from(&pins.certificates);
        secret.public_keys.clone_from(&pins.public_keys);
        secret.ca.clone_from(&pins.ca);
        self.save(name, &secret)
    }

    /// Lets a secret be sent to more endpoints, and to servers with the certificates and keys of `pins`.
    pub fn extend(&self, name: &str, endpoints: &[String], pins: &ServerTrust) -> Result<PathBuf, SecretError> {
        let mut secret = self.read(&self.file_of(name)?)?;
        for (known, added) in [
            (&mut secret.endpoints, endpoints),
            (&mut secret.certificates, &pins.certificates[..]),
            (&mut secret.public_keys, &pins.public_keys[..]),
        ] {
            *known = known.iter().chain(added).unique().cloned().collect();
        }
        self.save(name, &secret)
    }

    /// Adds uses and schemas to a secret, and returns its new policy.
    /// A secret that is not limited to certain schemas stays unlimited.
    pub fn allow(&self, name: &str, uses: &[SecretUse], schemas: &[String]) -> Result<SecretPolicy, SecretError> {
        let mut secret = self.read(&self.file_of(name)?)?;
        secret.uses = secret.policy().uses().iter().chain(uses).copied().collect();
        secret.schemas.widen(schemas);
        self.save(name, &secret).map(|_| secret.policy())
    }

    /// Replaces a secret's uses, schemas and approved jobs, and returns the path of its file.
    pub fn record(&self, name: &str, policy: &SecretPolicy) -> Result<PathBuf, SecretError> {
        let mut secret = self.read(&self.file_of(name)?)?;
        secret.uses.clone_from(policy.uses());
        secret.schemas.clone_from(policy.schemas());
        secret.jobs.clone_from(policy.jobs());
        self.save(name, &secret)
    }

    /// Replaces or removes the limits on what a source task may send, and returns the secret's new policy.
    pub fn limit(&self, name: &str, limits: Option<TableLimits>) -> Result<SecretPolicy, SecretError> {
        let mut secret = self.read(&self.file_of(name)?)?;
        secret.limits = limits;
        self.save(name, &secret).map(|_| secret.policy())
    }

    pub fn endpoints(&self, name: &str) -> Result<Vec<String>, SecretError> {
        Ok(self.read(&self.file_of(name)?)?.endpoints)
    }

    fn save(&self, name: &str, secret: &SecretFile) -> Result<PathBuf, SecretError> {
        let file = self.file_of(name)?;
        // Another program may write a password file later, so the key is also checked at each use.
        if secret.uses.contains(&SecretUse::Mask)
            && let Ok(key) = password_of(&file, secret.clone())
        {
            check_mask_key(&key).map_err(|reason| SecretError::NoMaskKey {
                name: name.to_owned(),
                endpoint: secret.endpoints.first().cloned().unwrap_or_default(),
                reason,
                is_defined: file.exists(),
            })?;
        }
        let prefixed = |pins: &[String]| pins.iter().map(|digits| format!("sha256:{digits}")).collect();
        let written = SecretFile {
            certificates: prefixed(&secret.certificates),
            public_keys: prefixed(&secret.public_keys),
            ..secret.clone()
        };
        let fields = toml::to_string(&written).expect("every field has a form in TOML");
        let text = format!("{FORMAT_LINE}{}\n{fields}", formats::SECRET);
        if text.len() > TextReader::SETTINGS.bytes_max() {
            return Err(too_large(&file));
        }
        let written = self.write(&file, &text);
        written.map_err(|error| {
            unusable(
                &file,
                &format!("the write failed: {error}"),
                "check the owner of the directory and the free disk space",
            )
        })?;
        self.check_folder()?;
        Ok(file)
    }

    fn write(&self, file: &Path, text: &str) -> std::io::Result<()> {
        if !self.folder.exists() {
            DirBuilder::new().recursive(true).mode(0o700).create(&self.folder)?;
            self.folder
                .parent()
                .map_or(Ok(()), |parent| inherit_owner(parent, &self.folder))?;
        }
        // Write a temporary file and rename it: readers never see a partial file, and a symlink is replaced instead of followed.
        let draft = file.with_extension(format!("{}.draft", std::process::id()));
        drop(fs::remove_file(&draft));
        let written = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&draft)
            .and_then(|mut open| open.write_all(text.as_bytes()).and_then(|()| open.sync_all()))
            .and_then(|()| inherit_owner(&self.folder, &draft))
            .and_then(|()| fs::rename(&draft, file));
        if written.is_err() {
            drop(fs::remove_file(&draft));
        }
        written
    }

    /// Lists the secrets in the folder, sorted by name, without their passwords.
    pub fn list(&self) -> Result<Vec<ListedSecret>, SecretError> {
        Ok(self.names()?.into_iter().map(|name| self.listed(name)).collect())
    }

    /// Returns the secrets in the folder, in memory and in `environment`. A secret whose file is unusable is included, so that a
    /// login reports what is wrong with it.
    pub(crate) fn inventory(&self, environment: &BTreeMap<String, String>) -> Result<SecretInventory, SecretError> {
        let mut inventory = SecretInventory::default();
        for name in self.names()? {
            let endpoints = self.endpoints(&name).unwrap_or_default();
            inventory.insert(&name, endpoints.iter().filter_map(|one| parse_endpoint(one)));
        }
        for (name, _) in &self.in_memory {
            inventory.insert(name, []);
        }
        for variable in environment.keys().filter(|_| !self.variables.is_empty()) {
            if let Some(name) = variable.strip_prefix(&self.variables) {
                let endpoints = environment.get(&format!("{variable}_FOR")).map_or("", String::as_str);
                inventory.insert(name, endpoints.split(',').filter_map(|one| parse_endpoint(one.trim())));
            }
        }
        Ok(inventory)
    }

    /// Returns the names that may be secrets: those in the folder, and those of the `variables` that have the prefix.
    pub(crate) fn candidate_names(&self, variables: impl Iterator<Item = String>) -> Vec<String> {
        let in_variables = variables.filter_map(|variable| {
            let name = variable.strip_prefix(&self.variables)?;
            Some(name.to_ascii_lowercase().replace('_', "-"))
        });
        self.names().unwrap_or_default().into_iter().chain(in_variables).collect()
    }

    fn names(&self) -> Result<Vec<String>, SecretError> {
        let entries = match fs::read_dir(&self.folder) {
            Ok(entries) => entries,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => {
                return Err(unusable(
                    &self.folder,
                    &error.to_string(),
                    "run this as the user who runs peer",
                ));
            }
        };
        let names = entries.filter_map(|entry| {
            let name = entry.ok()?.file_name().into_string().ok()?;
            name.strip_suffix(SUFFIX).filter(|name| is_name(name)).map(str::to_owned)
        });
        Ok(names.sorted().collect())
    }

    fn listed(&self, name: String) -> ListedSecret {
        let mut listed = ListedSecret {
            name,
            ..ListedSecret::default()
        };
        let checked = self.file_of(&listed.name).and_then(|file| {
            let secret = self.read(&file)?;
            listed.endpoints.clone_from(&secret.endpoints);
            listed.policy = secret.policy();
            listed.trust = secret.trust();
            listed.password_file.clone_from(&secret.password_file);
            if let Some(ca) = &secret.ca {
                read_ca(&ca.file)?;
            }
            password_of(&file, secret)
        });
        listed.problem = checked.err().map(|error| error.to_string());
        listed
    }

    /// Returns the path of a secret's file. A valid name has no dots or slashes, so the path cannot escape the folder.
    fn file_of(&self, name: &str) -> Result<PathBuf, SecretError> {
        if !is_name(name) {
            let fix = format!("a name of {NAME_FORM}");
            return Err(unusable(Path::new(name), "this is not a valid secret name", fix));
        }
        Ok(self.folder.join(format!("{name}{SUFFIX}")))
    }

    /// Returns the environment variable of a secret: `PEER_SECRET_ORDERS_SRC` for `orders-src`.
    fn variable_of(&self, name: &str) -> String {
        format!("{}{}", self.variables, name.to_ascii_uppercase().replace('-', "_"))
    }

    /// Checks the folder's permissions, because anyone who can write to it can plant a secret for any endpoint.
    fn check_folder(&self) -> Result<(), SecretError> {
        let found =
            fs::metadata(&self.folder).map_err(|error| unusable(&self.folder, &error.to_string(), "check its owner and mode"))?;
        if found.permissions().mode() & 0o022 != 0 {
            let fix = chmod("go-w", &self.folder);
            return Err(unusable(
                &self.folder,
                "users other than the owner can create files in this directory",
                fix,
            ));
        }
        Ok(())
    }

    fn read(&self, file: &Path) -> Result<SecretFile, SecretError> {
        self.check_folder()?;
        let found = fs::symlink_metadata(file).map_err(|error| unusable(file, &error.to_string(), "check its owner and mode"))?;
        if !found.is_file() {
            let fix = "move it away, and run `peer secret set`, whose --password-file can name any other file";
            return Err(unusable(file, "the path is a symbolic link or is not a regular file", fix));
        }
        let (text, opened) = read_text(file, 0o077)?;
        if (opened.dev(), opened.ino()) != (found.dev(), found.ino()) {
            return Err(unusable(file, "the file was replaced while it was being read", "try again"));
        }
        let format = text
            .lines()
            .next()
            .and_then(|line| line.strip_prefix(FORMAT_LINE)?.parse::<u64>().ok());
        if let Some(format) = format.filter(|format| *format > formats::SECRET) {
            let reason = format!("a later version of peer has written it in format {format}");
            return Err(unusable(file, &reason, "upgrade peer on this machine"));
        }
        let secret = toml::from_str::<SecretFile>(&text).map_err(|error: toml::de::Error| {
            // Report only the position: the parser's message quotes the input, which may be the password.
            let at = error.span().map_or(0, |span| span.start.min(text.len()));
            let line = text.as_bytes()[..at].iter().filter(|byte| **byte == b'\n').count() + 1;
            let reason = format!("line {line} is invalid");
            unusable(
                file,
                &reason,
                "endpoints = [\"HOST:PORT\"] and either password = \"…\" or password_file = \"/path\"",
            )
        })?;
        let fingerprints = |key: &str, pins: &[String]| {
            let digits: Option<Vec<String>> = pins.iter().map(|text| fingerprint(text)).collect();
            let fix = format!("{key} = [\"sha256:…\"], as written by `peer secret trust`");
            digits.ok_or_else(|| {
                unusable(
                    file,
                    &format!("`{key}` contains a value that is not a SHA-256 fingerprint"),
                    fix,
                )
            })
        };
        Ok(SecretFile {
            certificates: fingerprints("certificates", &secret.certificates)?,
            public_keys: fingerprints("public_keys", &secret.public_keys)?,
            ..secret
        })
    }
}

/// Gives a new file or folder the same owner as `folder`. Otherwise, if root runs `peer secret set`, the user that runs the peer
/// could not read the secret.
fn inherit_owner(folder: &Path, made: &Path) -> std::io::Result<()> {
    let wanted = fs::metadata(folder)?;
    let found = fs::metadata(made)?;
    if wanted.uid() == found.uid() {
        return Ok(());
    }
    // Use `lchown`, because the folder's owner may have replaced the file with a symlink, which root must not follow.
    std::os::unix::fs::lchown(made, Some(wanted.uid()), Some(wanted.gid()))
}

/// Returns a secret's password, either from the secret's file or from the password file that it refers to.
fn password_of(file: &Path, secret: SecretFile) -> Result<String, SecretError> {
    match (secret.password, secret.password_file) {
        (Some(password), None) => Ok(password),
        (None, Some(path)) if path.is_absolute() => read_password_file(&path),
        (None, Some(_)) => Err(unusable(file, "`password_file` is a relative path", "use an absolute path")),
        _ => Err(unusable(
            file,
            "the file must set exactly one of `password` and `password_file`",
            "set either `password` or `password_file`",
        )),
    }
}

#[cfg(test)]
mod tests {
    use peer_replication::diagnostic::ErrorCode;

    use super::*;

    const ENDPOINT: &str = "10.0.0.1:3306";

    fn store(folder: &tempfile::TempDir) -> SecretStore {
        SecretStore::new(folder.path().join("secrets"), "PEER_SECRET_".into())
    }

    fn set(store: &SecretStore, name: &str, endpoint: &str) -> PathBuf {
        let password = NewPassword::Text("pa\"ss\nword".into());
        store
            .set(
                name,
                &[endpoint.to_owned()],
                &ServerTrust::default(),
                &SecretPolicy::default(),
                password,
            )
            .expect("is written")
    }

    fn nothing(_: &str) -> Option<String> {
        None
    }

    fn refusal(answer: Result<KnownPassword, SecretError>) -> ErrorCode {
        answer.expect_err("is refused").code()
    }

    #[test]
    fn secret_is_limited_to_its_endpoint() {
        let folder = tempfile::tempdir().expect("a folder");
        let store = store(&folder);
        let file = set(&store, "orders-src", ENDPOINT);
        assert_eq!(fs::metadata(file).expect("is there").permissions().mode() & 0o777, 0o600);
        assert_eq!(
            store.password("orders-src", ENDPOINT, nothing).expect("is given").text,
            "pa\"ss\nword"
        );
        for other in ["10.0.0.1:3307", "10.0.0.2:3306", "10.0.0.1:33060"] {
            let refused = store.password("orders-src", other, nothing).expect_err("another endpoint");
            assert_eq!(refused.code(), ErrorCode::SecretMissing);
        }
        assert_eq!(refusal(store.password("other", ENDPOINT, nothing)), ErrorCode::SecretMissing);
    }

    #[test]
    fn environment_secret_needs_prefix_and_endpoint() {
        let folder = tempfile::tempdir().expect("a folder");
        let variables = |name: &str| match name {
            "PEER_SECRET_ORDERS_SRC" => Some("word".to_owned()),
            "PEER_SECRET_ORDERS_SRC_FOR" => Some(format!("a:1, {ENDPOINT}")),
            "PEER_SECRET_ORDERS_SRC_CERTIFICATE" => Some(format!("sha256:{}", "AB:".repeat(32).trim_end_matches(':'))),
            "PEER_SECRET_LOOSE" => Some("word".to_owned()),
            _ => None,
        };
        let found = |name: &str, endpoint: &str| store(&folder).password(name, endpoint, variables);
        let known = found("orders-src", ENDPOINT).expect("is given");
        assert_eq!(
            (known.text.as_str(), known.trust.certificates),
            ("word", vec!["ab".repeat(32)])
        );
        assert_eq!(refusal(found("orders-src", "b:1")), ErrorCode::SecretMissing);
        assert_eq!(refusal(found("loose", ENDPOINT)), ErrorCode::SecretMissing);
        let without = SecretStore::new(folder.path().into(), String::new());
        assert!(without.password("PEER_SECRET_LOOSE", ENDPOINT, variables).is_err());
    }

    #[test]
    fn incomplete_trust_in_the_environment_is_refused() {
        let trust = |variables: &[(&str, &str)]| {
            let variables: BTreeMap<_, _> = variables.iter().copied().collect();
            trust_from_environment("A", |name| variables.get(name).map(ToString::to_string))
        };
        assert!(trust(&[("A_CERTIFICATE", "sha256:typo")]).is_err());
        assert!(trust(&[("A_SOCKET", "/run/a")]).is_err());
        assert!(
            trust(&[("A_SOCKET", "/run/a"), ("A_SOCKET_USER", "root")])
                .unwrap()
                .socket
                .is_some()
        );
        let cloud = trust(&[("A_CA_FILE", "/ca.pem"), ("A_CLEARTEXT", "true")]).unwrap();
        assert!(cloud.checks_certificate() && cloud.cleartext);
    }

    #[test]
    fn insecure_permissions_are_rejected() {
        let folder = tempfile::tempdir().expect("a folder");
        let store = store(&folder);
        let mode = |path: &Path, mode: u32| fs::set_permissions(path, fs::Permissions::from_mode(mode)).expect("is ours");
        let code = |name: &str| store.password(name, ENDPOINT, nothing).map_err(|error| error.code());
        let file = set(&store, "a", ENDPOINT);
        mode(&file, 0o640);
        assert_eq!(code("a"), Err(ErrorCode::SecretUnusable));
        mode(&file, 0o600);
        mode(store.folder(), 0o777);
        assert_eq!(code("a"), Err(ErrorCode::SecretUnusable));
        mode(store.folder(), 0o700);
        assert!(code("a").is_ok());
        std::os::unix::fs::symlink(&file, store.folder().join("link.toml")).expect("a link");
        assert_eq!(code("link"), Err(ErrorCode::SecretUnusable));
        for name in ["../secrets/a", "a/../a", ".a", "", "a.b", "a\0"] {
            assert_eq!(code(name), Err(ErrorCode::SecretUnusable), "{name:?}");
        }
    }

    #[test]
    fn password_file_may_be_symlink_but_not_public() {
        let folder = tempfile::tempdir().expect("a folder");
        let store = store(&folder);
        let mounted = folder.path().join("mounted");
        let link = folder.path().join("link");
        fs::write(&mounted, " se cret \r\n").expect("is written");
        fs::set_permissions(&mounted, fs::Permissions::from_mode(0o440)).expect("is ours");
        std::os::unix::fs::symlink(&mounted, &link).expect("a link");
        store
            .set(
                "a",
                &[ENDPOINT.into()],
                &ServerTrust::default(),
                &SecretPolicy::default(),
                NewPassword::File(link),
            )
            .expect("is written");
        assert_eq!(store.password("a", ENDPOINT, nothing).expect("is given").text, " se cret ");
        fs::set_permissions(&mounted, fs::Permissions::from_mode(0o444)).expect("is ours");
        assert_eq!(refusal(store.password("a", ENDPOINT, nothing)), ErrorCode::SecretUnusable);
    }

    #[test]
    fn changing_certificates_keeps_password() {
        let folder = tempfile::tempdir().expect("a folder");
        let store = store(&folder);
        let old = "1".repeat(64);
        let new = "2".repeat(64);
        let password = NewPassword::Text("word".into());
        store
            .set(
                "a",
                &[ENDPOINT.into()],
                &ServerTrust::pinning([old.clone()]),
                &SecretPolicy::default(),
                password,
            )
            .expect("is written");
        let known = |store: &SecretStore| store.password("a", ENDPOINT, nothing).expect("is given");
        assert_eq!(known(&store).trust.certificates, [old]);
        store.trust("a", &ServerTrust::pinning([new.clone()])).expect("is written");
        assert_eq!(
            (known(&store).text.as_str(), known(&store).trust.certificates),
            ("word", vec![new])
        );
    }

    #[test]
    fn neither_the_list_nor_an_error_shows_a_password() {
        let folder = tempfile::tempdir().expect("a folder");
        let store = store(&folder);
        let file = set(&store, "good", ENDPOINT);
        fs::write(&file, "endpoints = \"hunter2\"\npassword = \"hunter2\"").expect("is written");
        set(&store, "other", ENDPOINT);
        let shown = format!("{:?} {:?}", store.list(), store.password("good", ENDPOINT, nothing));
        assert!(!shown.contains("hunter2") && !shown.contains("pa\\\""), "{shown}");
        assert!(shown.contains("line 1 is invalid") && shown.contains("other"), "{shown}");
    }

    #[test]
    fn endpoints_are_normalized() {
        let cases = [
            ("Db.Example:3306", Some("db.example:3306")),
            ("[::1]:1", Some("[::1]:1")),
            ("[0:0:0:0:0:0:0:1]:1", Some("[::1]:1")),
            ("::1:1", None),
            ("*:3306", None),
            ("db", None),
            ("db:0", None),
            (":1", None),
        ];
        for (text, expected) in cases {
            assert_eq!(parse_endpoint(text).as_deref(), expected, "{text}");
        }
        assert_eq!(endpoint("::1", 1), "[::1]:1");
    }
}
