//! `peer completions`: the script that clap generates, extended for bash, fish and zsh to complete job names.

use std::any::TypeId;

use clap_complete::Shell;
use peer_replication::ids::JobName;

use crate::cli::args::definition;
use crate::cli::client::Client;
use crate::commands::arguments::job_name;
use crate::commands::error::CommandError;
use crate::commands::inspect::jobs::Jobs;

const BASH: &str = r#"
_peer_with_jobs() {
    if [[ $COMP_CWORD -eq 2 && $2 != -* && " @COMMANDS@ " == *" $3 "* ]]; then
        COMPREPLY=($(compgen -W "$("$1" completions bash --jobs 2>/dev/null)" -- "$2"))
    else
        _peer "$@"
    fi
}
complete -F _peer_with_jobs -o bashdefault -o default peer
"#;
const FISH: &str = r#"complete -c peer -n "__fish_peer_using_subcommand @COMMANDS@" -f -a "(peer completions fish --jobs 2>/dev/null)"
"#;
const ZSH_ACTION: &str = "{compadd -- $(peer completions zsh --jobs 2>/dev/null)}";

pub(super) fn script(shell: Shell) -> String {
    let mut root = definition();
    let mut generated = Vec::new();
    clap_complete::generate(shell, &mut root, "peer", &mut generated);
    let script = String::from_utf8_lossy(&generated).into_owned();

    let (commands, arguments): (Vec<_>, Vec<_>) = root
        .get_subcommands()
        .filter_map(|command| Some((command.get_name(), command.get_positionals().next()?)))
        .filter(|(_, first)| first.get_value_parser().type_id() == TypeId::of::<JobName>())
        .unzip();
    match shell {
        Shell::Bash => script + &BASH.replace("@COMMANDS@", &commands.join(" ")),
        Shell::Fish => script + &FISH.replace("@COMMANDS@", &commands.join(" ")),
        Shell::Zsh => arguments.iter().fold(script, |script, argument| {
            let help = argument.get_help().map(ToString::to_string).unwrap_or_default();
            let spec = format!(":{} -- {help}:", argument.get_id());
            script.replace(&format!("{spec}_default"), &format!("{spec}{ZSH_ACTION}"))
        }),
        _ => script,
    }
}

/// Returns one name per line. Invalid names are dropped, because bash would expand `$(…)` in a name from a hostile peer.
///
/// # Errors
/// No peer answers, or the peer refuses the caller.
pub(super) fn job_names(client: &Client) -> Result<String, CommandError> {
    let jobs = client.run(&Jobs)?.jobs;
    let valid = jobs.iter().filter(|job| job_name(&job.name).is_ok());
    Ok(valid.flat_map(|job| [job.name.as_str(), "\n"]).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zsh_and_fish_complete_job_names() {
        let zsh = script(Shell::Zsh);
        let status = zsh.split("\n(status)\n").nth(1).and_then(|rest| rest.split(";;").next());
        assert!(status.expect("zsh completes `status`").contains(ZSH_ACTION), "{status:?}");
        let fish = script(Shell::Fish);
        let line = fish.lines().last().expect("the script has lines");
        assert!(line.contains(" status") && !line.contains("submit"), "{line}");
    }
}
