//! The man pages, one for each command, rendered from clap's model of the command line.
//!
//! `scripts/release/build-packages` gets them with `peer help --man-pages FOLDER`, so they always describe the packaged binary.

use std::path::Path;
use std::{fs, io};

use clap::Command;
use clap_mangen::Man;
use clap_mangen::roff::{Roff, roman};

use crate::cli::args::definition;
use crate::commands::error::CommandError;

/// Writes `peer.1`, `peer-node.1`, `peer-node-drain.1` and so on into `folder`.
///
/// # Errors
/// The folder cannot be created or written. Some pages may have been written.
pub(super) fn write(folder: &Path) -> Result<(), CommandError> {
    let mut root = definition().about(env!("CARGO_PKG_DESCRIPTION")).long_about(None);
    root.build();
    let written = fs::create_dir_all(folder).and_then(|()| write_tree(&root, folder));
    written.map_err(|error| {
        let object = format!("`{}`", folder.display());
        CommandError::local(&object, &error.to_string(), "a writable folder", "choose another folder")
    })
}

fn write_tree(command: &Command, folder: &Path) -> io::Result<()> {
    // clap_mangen would fill the lines of this text into one paragraph, but it holds examples and tables.
    let notes = command.get_after_long_help().or(command.get_after_help());
    let man = Man::new(command.clone().after_help(None).after_long_help(None));
    let man = man.source(concat!("peer ", env!("CARGO_PKG_VERSION")));
    let mut page = Vec::new();
    man.render(&mut page)?;
    if let Some(notes) = notes {
        let mut roff = Roff::new();
        roff.control("SH", ["NOTES"]).control("nf", []);
        roff.text([roman(notes.to_string())]).control("fi", []);
        roff.to_writer(&mut page)?;
    }
    fs::write(folder.join(man.get_filename()), page)?;
    for subcommand in command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set()) {
        write_tree(subcommand, folder)?;
    }
    Ok(())
}
