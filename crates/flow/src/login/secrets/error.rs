//! Why a secret cannot be used, and what its owner can do about it.

use std::path::{Path, PathBuf};
use std::slice;

use peer_replication::diagnostic::{Action, Diagnostic, ErrorCode};
use peer_replication::job::secret_advice::create_mask_key;
use peer_replication::secret::{SecretPolicy, SecretUse};
use thiserror::Error;

use crate::login::secrets::syntax::shell_word;
use crate::text_file::TextError;

/// Why a secret cannot be used. No variant contains a password.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum SecretError {
    #[error("secret `{name}` is not defined: neither the file `{}` nor the variable `{variable}` exists", .file.display())]
    Missing {
        name: String,
        /// The path at which the secret's file was expected.
        file: PathBuf,
        /// The environment variable that was checked.
        variable: String,
        endpoint: String,
        /// The use that the secret must allow. A mere login does not know it.
        wanted: Option<SecretUse>,
    },
    #[error("secret `{name}` is not bound to `{endpoint}`")]
    NotFor {
        name: String,
        /// The endpoint that would have received the password.
        endpoint: String,
    },
    #[error("secret `{name}` allows {allowed}, but not {wanted}")]
    Forbidden {
        name: String,
        allowed: String,
        wanted: String,
        /// The option of `peer secret allow` that grants the missing permission.
        option: String,
    },
    #[error("secret `{name}` is only for the account `{allowed}`")]
    OtherUser { name: String, allowed: String },
    /// The key of a hash mask is missing, too short, or not allowed as a key.
    #[error("secret `{name}` cannot be the key of a mask: {reason}")]
    NoMaskKey {
        name: String,
        endpoint: String,
        reason: String,
        /// Whether a secret has this name, which the fix must then not overwrite.
        is_defined: bool,
    },
    /// A file or folder is invalid, or other users can read or change it.
    #[error("cannot use `{}`: {reason}", .path.display())]
    Unusable { path: PathBuf, reason: String, fix: Action },
}

impl SecretError {
    pub fn forbidden_schema(name: &str, policy: &SecretPolicy, schema: &str) -> Self {
        Self::Forbidden {
            name: name.to_owned(),
            allowed: policy.to_string(),
            wanted: format!("the schema `{schema}`"),
            option: format!("--schema {}", shell_word(schema)),
        }
    }

    pub fn forbidden_use(name: &str, policy: &SecretPolicy, wanted: SecretUse) -> Self {
        Self::Forbidden {
            name: name.to_owned(),
            allowed: policy.to_string(),
            wanted: wanted.to_string(),
            option: format!("--use {wanted}"),
        }
    }

    /// Stable number of this kind of error.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Missing { .. } | Self::NotFor { .. } => ErrorCode::SecretMissing,
            Self::NoMaskKey { .. } => ErrorCode::MaskKeyUnusable,
            Self::Unusable { .. } => ErrorCode::SecretUnusable,
            Self::Forbidden { .. } | Self::OtherUser { .. } => ErrorCode::SecretUseForbidden,
        }
    }

    /// Says what the secret was needed for. `user` is the job's account on the database.
    pub(crate) fn purpose(&self, user: &str) -> String {
        match self {
            Self::NoMaskKey { .. } => "mask key for the source".into(),
            _ => format!("password for `{user}`"),
        }
    }

    pub fn fix(&self) -> Action {
        let set = |name: &str, endpoint: &str| Action::shell(format!("peer secret set {name} --for {}", shell_word(endpoint)));
        match self {
            Self::Unusable { fix, .. } => fix.clone(),
            Self::Forbidden { name, option, .. } => Action::manual("check that this use is intended")
                .then(Action::shell(format!("peer secret allow {name} {option}")))
                .note("Allow it on each machine that has the secret."),
            Self::OtherUser { allowed, .. } => Action::edit_job(format!("set user = {allowed:?} in the job")),
            Self::Missing {
                name,
                endpoint,
                wanted: Some(wanted),
                ..
            } => Action::shell(format!(
                "peer secret set {name} --for {} --use {wanted}",
                shell_word(endpoint)
            ))
            .note("Run it on that peer's machine."),
            Self::Missing { name, endpoint, .. } => {
                set(name, endpoint).note("Run it on that peer's machine. For a target, add --use write.")
            }
            Self::NotFor { name, endpoint } => Action::manual("check that this address may receive the password")
                .then(set(name, endpoint))
                .note("This replaces the secret on that machine, so repeat --for with each address that is still in use."),
            Self::NoMaskKey {
                endpoint,
                is_defined: true,
                ..
            } => create_mask_key("NAME", slice::from_ref(endpoint))
                .then(Action::edit_job("give the key in `mask` an unused NAME"))
                .note("Create the key in the source's site. Do not replace the existing secret."),
            Self::NoMaskKey { name, endpoint, .. } => create_mask_key(name, slice::from_ref(endpoint)),
        }
    }

    pub fn fault(&self, object: impl Into<String>) -> Diagnostic {
        let expected = match self {
            Self::Missing { .. } | Self::NotFor { .. } => "a secret that is bound to this endpoint",
            Self::Forbidden { .. } | Self::OtherUser { .. } => "a secret that allows this use",
            Self::NoMaskKey { .. } => "a long random key that allows the use `mask`",
            Self::Unusable { .. } => "files that only the user who runs peer can read and change",
        };
        Diagnostic::new(self.code(), object, self.to_string(), expected, self.fix())
    }
}

pub(super) fn unreadable(path: &Path, error: &TextError) -> SecretError {
    unusable(path, &error.to_string(), error.fix())
}

pub(super) fn too_large(path: &Path) -> SecretError {
    unusable(
        path,
        "the content exceeds 1 MiB",
        "shorten it, for example with patterns for table names",
    )
}

pub(super) fn unusable(path: &Path, reason: &str, fix: impl Into<Action>) -> SecretError {
    SecretError::Unusable {
        path: path.to_owned(),
        reason: reason.to_owned(),
        fix: fix.into(),
    }
}

pub(super) fn chmod(mode: &str, path: &Path) -> Action {
    Action::shell(format!("chmod {mode} {}", shell_word(&path.display().to_string())))
}

pub(super) fn endpoint_denied(name: &str, endpoint: &str) -> SecretError {
    SecretError::NotFor {
        name: name.to_owned(),
        endpoint: endpoint.to_owned(),
    }
}
