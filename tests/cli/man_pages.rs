//! The man pages, generated as `scripts/release/build-packages` generates them.

use std::collections::BTreeSet;
use std::fs;

use clap::Command;
use peer::cli::args::definition;
use tempfile::TempDir;

use crate::support::peers::peer_command;

#[test]
fn every_command_has_a_man_page_with_its_options() {
    let folder = TempDir::new().unwrap();
    let output = peer_command()
        .args(["help", "--man-pages"])
        .arg(folder.path())
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");

    let mut root = definition();
    root.build();
    let mut commands = vec![("peer".to_owned(), &root)];
    let mut expected = BTreeSet::new();
    while let Some((name, command)) = commands.pop() {
        let file = format!("{name}.1");
        assert_describes(&fs::read_to_string(folder.path().join(&file)).expect(&file), &name, command);
        expected.insert(file);
        commands.extend(
            command
                .get_subcommands()
                .map(|sub| (format!("{name}-{}", sub.get_name()), sub)),
        );
    }
    let files = fs::read_dir(folder.path()).unwrap();
    let written: BTreeSet<String> = files.map(|file| file.unwrap().file_name().into_string().unwrap()).collect();
    assert_eq!(written, expected);
    assert!(written.contains("peer-cluster-snapshot-save.1"), "{written:?}");
}

#[test]
fn unwritable_folder_fails_the_command() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let output = peer_command()
        .args(["help", "--man-pages"])
        .arg(file.path())
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
}

fn assert_describes(page: &str, name: &str, command: &Command) {
    let text = page.replace("\\-", "-");
    assert!(text.contains(&format!(".TH {name} 1")), "{page}");
    for option in command.get_arguments().filter(|option| option.get_long().is_some()) {
        let heading = format!("\\fB--{}\\fR", option.get_long().unwrap());
        assert_eq!(text.contains(&heading), !option.is_hide_set(), "{heading} in {page}");
    }
    let has_example = command
        .get_after_help()
        .is_some_and(|notes| notes.to_string().contains("Example"));
    assert!(!has_example || text.contains("Example"), "{page}");
}
