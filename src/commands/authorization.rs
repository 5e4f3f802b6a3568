//! What a command needs of its caller. Each command's file declares it, and it is asked before the command runs.
//!
//! The role and the jobs of a caller are compared here; whether a job's text names databases that the caller may use is for
//! `known_databases`, which must know the jobs.

use crate::commands::error::{CommandError, CommandErrorKind};
use crate::core::access::caller::Caller;
use crate::core::access::role::Role;
use crate::core::access::token::TokenRefusal;
use crate::core::error_code::ErrorCode;
use crate::core::fault::Fault;
use crate::core::ids::JobName;

/// What a command does to others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Effect {
    /// Nothing: it reads what the peers know.
    Views,
    /// It connects to databases and changes nothing that lasts.
    Asks,
    /// It changes something, and stands in the audit.
    Changes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessScope<'a> {
    Job(&'a JobName),
    /// The job of its text, which is looked at before it runs.
    Text,
    /// Any jobs: the command leaves out those that its caller may not see.
    Jobs,
    Cluster,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Access<'a> {
    role: Role,
    effect: Effect,
    scope: AccessScope<'a>,
}

impl<'a> Access<'a> {
    /// For a command that changes nothing and connects to no server. Whoever tricks another program into sending it to the shell gains
    /// nothing.
    pub fn to_view(role: Role, scope: AccessScope<'a>) -> Self {
        let effect = Effect::Views;
        Self { role, effect, scope }
    }

    /// For a command that changes nothing but connects to databases, or shows rows.
    pub fn to_ask(role: Role, scope: AccessScope<'a>) -> Self {
        let effect = Effect::Asks;
        Self { role, effect, scope }
    }

    pub fn to_change(role: Role, scope: AccessScope<'a>) -> Self {
        let effect = Effect::Changes;
        Self { role, effect, scope }
    }

    pub fn only_views(&self) -> bool {
        self.effect == Effect::Views
    }

    /// Whether the command stands in the audit.
    pub fn is_change(&self) -> bool {
        self.effect == Effect::Changes
    }

    pub fn is_about_text(&self) -> bool {
        self.scope == AccessScope::Text
    }

    pub fn job(&self) -> Option<&'a JobName> {
        match self.scope {
            AccessScope::Job(job) => Some(job),
            _ => None,
        }
    }

    /// Refuses a caller who may not run this. `command` is its name.
    ///
    /// # Errors
    /// The error says for whom the caller was taken, which role is needed and how to get it.
    pub fn check(&self, caller: &Caller, command: &str) -> Result<(), CommandError> {
        if !caller.may(self.role) {
            return Err(without_role(caller, command, self.role));
        }
        match self.scope {
            AccessScope::Job(job) => check_job(caller, job),
            AccessScope::Cluster if self.is_change() && !caller.jobs().is_everything() => {
                let what = format!("`{command}`, which is about more than these jobs");
                Err(outside(caller, &what))
            }
            _ => Ok(()),
        }
    }
}

/// Refuses a job that is not the caller's.
pub(crate) fn check_job(caller: &Caller, job: &JobName) -> Result<(), CommandError> {
    if caller.covers(job) {
        return Ok(());
    }
    Err(outside(caller, &format!("job {job}")))
}

fn outside(caller: &Caller, what: &str) -> CommandError {
    let found = format!("asked by {}, for the jobs {} only", caller.describe(), caller.jobs());
    let fault = Fault::new(
        ErrorCode::TokenForOtherJobs,
        what,
        found,
        "a caller who may act on it",
        "use a token for this job: an admin makes one with `peer token add NAME --role ROLE --jobs PATTERN`",
    );
    CommandError::new(CommandErrorKind::Forbidden, fault)
}

fn without_role(caller: &Caller, command: &str, role: Role) -> CommandError {
    let found = format!("asked by {}", caller.describe());
    let expected = format!("a caller whose role is {role}");
    if caller.role().is_some() {
        let fix = format!(
            "ask as root or as the user that runs the peer, or with a token that an admin makes: `peer token add NAME --role {role}`"
        );
        let fault = Fault::new(ErrorCode::RoleForbids, format!("`{command}`"), found, expected, fix);
        return CommandError::new(CommandErrorKind::Forbidden, fault);
    }
    let fix = format!(
        "use a token, which an admin makes with `peer token add NAME --role {role}`: set PEER_TOKEN, send `Authorization: Bearer TOKEN`, or \
         type `auth TOKEN` in the shell. On the peer's machine root, the user that runs it and the group in `[access]` of cluster.toml need none"
    );
    let fault = Fault::new(ErrorCode::Unauthenticated, format!("`{command}`"), found, expected, fix);
    CommandError::new(CommandErrorKind::Unauthenticated, fault)
}

pub(crate) fn too_many_changes(caller: &Caller) -> CommandError {
    let found = format!("thousands of changes within a short time by {}", caller.describe());
    let fix = "wait a minute for each further change, or ask an admin";
    let fault = Fault::new(
        ErrorCode::RoleForbids,
        "the audit",
        found,
        "a rate that leaves room for older entries",
        fix,
    );
    CommandError::new(CommandErrorKind::Forbidden, fault)
}

pub(crate) fn bad_token(refusal: &TokenRefusal) -> CommandError {
    let found = match refusal {
        TokenRefusal::Unknown => "no token of this cluster; it may have been removed".to_owned(),
        TokenRefusal::Expired { name } => format!("token {name}, which has expired"),
        TokenRefusal::NotYetKnown => {
            let found = "it was just started, and has not heard yet which tokens were removed meanwhile";
            return CommandError::not_ready("this peer", found);
        }
    };
    let fix = "see `peer token list`, and make another one with `peer token add`";
    let fault = Fault::new(
        ErrorCode::InvalidToken,
        "the token that was shown",
        found,
        "a valid token",
        fix,
    );
    CommandError::new(CommandErrorKind::Unauthenticated, fault)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::access::job_pattern::JobPattern;

    fn refusal(access: Access<'_>, caller: &Caller) -> String {
        access.check(caller, "pause").expect_err("is refused").to_string()
    }

    #[test]
    fn a_refusal_says_who_was_seen_which_role_is_needed_and_what_to_do() {
        let job = JobName("orders".into());
        let access = Access::to_change(Role::Operator, AccessScope::Job(&job));
        let viewer = Caller::user("anna", Some(Role::Viewer), "the socket");
        let text = refusal(access, &viewer);
        assert!(text.contains("user anna from the socket, whose role is viewer"), "{text}");
        assert!(text.contains("PEER2202") && text.contains("--role operator"), "{text}");
        let text = refusal(access, &Caller::unknown("10.0.0.7"));
        assert!(
            text.contains("PEER2201") && text.contains("somebody without a token from 10.0.0.7"),
            "{text}"
        );
        assert!(access.check(&Caller::this_peer(), "pause").is_ok());
    }

    #[test]
    fn a_token_for_some_jobs_reaches_neither_others_nor_the_cluster() {
        let (own, other) = (JobName("shop-1".into()), JobName("orders".into()));
        let pattern = JobPattern::parse("shop-*").expect("a pattern");
        let caller = Caller::token("ci", Role::Admin, pattern, "10.0.0.7");
        assert!(
            Access::to_change(Role::Operator, AccessScope::Job(&own))
                .check(&caller, "pause")
                .is_ok()
        );
        assert!(refusal(Access::to_change(Role::Operator, AccessScope::Job(&other)), &caller).contains("PEER2203"));
        assert!(refusal(Access::to_change(Role::Admin, AccessScope::Cluster), &caller).contains("PEER2203"));
        assert!(
            Access::to_view(Role::Viewer, AccessScope::Cluster)
                .check(&caller, "members")
                .is_ok()
        );
    }
}
