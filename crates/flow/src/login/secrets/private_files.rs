//! Reads passwords, keys and CAs from files, and refuses a file whose permissions are too wide.

use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use rustls::RootCertStore;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;

use crate::login::secrets::error::{SecretError, chmod, unreadable, unusable};
use crate::text_file::{TextReader, credential};

/// Reads CA certificates from a PEM file. The file is refused if it has none, or if anyone but its owner can change it.
pub fn read_ca(path: &Path) -> Result<RootCertStore, SecretError> {
    let failed = |error: std::io::Error| unreadable(path, &error.into());
    let file = File::open(path).map_err(failed)?;
    if file.metadata().map_err(failed)?.mode() & 0o022 != 0 {
        let fix = chmod("go-w", path);
        return Err(unusable(path, "users other than the owner can change the file", fix));
    }
    let pem = TextReader::PEM.read_from(file).map_err(|error| unreadable(path, &error))?;
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(pem.as_bytes()).map_while(Result::ok));
    if roots.is_empty() {
        return Err(unusable(
            path,
            "the file contains no certificate",
            "provide the CA's certificate in PEM format",
        ));
    }
    Ok(roots)
}

/// Reads a file that contains only a password. The file is refused if it is world-readable, or writable by anyone but its owner.
pub fn read_password_file(path: &Path) -> Result<String, SecretError> {
    let found = fs::metadata(path).map_err(|error| unreadable(path, &error.into()))?;
    if !found.is_file() {
        return Err(unusable(
            path,
            "the path is not a regular file",
            "specify a file that contains the password",
        ));
    }
    // Allow symlinks and group-readable files, because container platforms mount secrets that way.
    let (text, _) = read_text(path, 0o027)?;
    credential(&text).map(str::to_owned).map_err(|error| unreadable(path, &error))
}

/// Concatenates the PEM files of a client certificate; `None` if there are none.
/// The key file needs the same permissions as a password file.
pub fn read_pem(files: &[PathBuf]) -> Result<Option<String>, SecretError> {
    let read = |path: &PathBuf| {
        let text = TextReader::PEM.read(path).map_err(|error| unreadable(path, &error))?;
        if text.contains("PRIVATE KEY-----") {
            read_password_file(path)
        } else {
            Ok(text)
        }
    };
    let pem = files.iter().map(read).collect::<Result<Vec<_>, _>>()?.join("\n");
    match files.first() {
        Some(path) if !pem.contains("PRIVATE KEY-----") || !pem.contains("BEGIN CERTIFICATE") => Err(unusable(
            path,
            "a certificate or its private key is missing",
            "provide both in PEM format",
        )),
        first => Ok(first.map(|_| pem)),
    }
}

/// Reads a small file, and refuses it if its mode has any of the permission bits in `forbidden`.
pub(super) fn read_text(path: &Path, forbidden: u32) -> Result<(String, fs::Metadata), SecretError> {
    let failed = |error: std::io::Error| unreadable(path, &error.into());
    let file = File::open(path).map_err(failed)?;
    let found = file.metadata().map_err(failed)?;
    if found.permissions().mode() & forbidden != 0 {
        let reason = format!(
            "users other than the owner can read or change the file (mode {:03o})",
            found.permissions().mode() & 0o777
        );
        let fix = chmod(if forbidden & 0o040 == 0 { "u=r,g=r,o=" } else { "600" }, path);
        return Err(unusable(path, &reason, fix));
    }
    let text = TextReader::SETTINGS
        .read_from(file)
        .map_err(|error| unreadable(path, &error))?;
    Ok((text, found))
}
