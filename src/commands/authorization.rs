//! The permission that a command requires. Each command's file declares it, and it is checked before the command runs.
//!
//! This module checks the caller's role and job patterns. Whether the caller may use the databases in a job file is checked by
//! `known_databases`, because that check needs the job table.

use peer_cluster::access::{Caller, Role, TokenRefusal};
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_replication::ids::JobName;

use crate::commands::error::{CommandError, CommandErrorKind};

/// The side effects of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Effect {
    /// The command only reads state that the peers already have.
    Read,
    /// The command connects to databases, but makes no lasting change.
    Probe,
    /// The command changes something, and is recorded in the audit log.
    Write,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessScope<'a> {
    Job(&'a JobName),
    /// The job whose name is in the command's job file. Access to that job is checked before the command runs.
    Text,
    /// Any number of jobs. The command itself omits those that the caller may not see.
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
    /// Returns the access requirement for a command that changes nothing and connects to no server. Such a command is harmless
    /// even if an attacker tricks another program into sending it to the shell's port.
    pub fn read(role: Role, scope: AccessScope<'a>) -> Self {
        let effect = Effect::Read;
        Self { role, effect, scope }
    }

    /// Returns the access requirement for a command that changes nothing, but connects to databases or shows row data.
    pub fn probe(role: Role, scope: AccessScope<'a>) -> Self {
        let effect = Effect::Probe;
        Self { role, effect, scope }
    }

    pub fn write(role: Role, scope: AccessScope<'a>) -> Self {
        let effect = Effect::Write;
        Self { role, effect, scope }
    }

    pub fn is_read_only(&self) -> bool {
        self.effect == Effect::Read
    }

    /// Returns whether the command is a change, and is therefore recorded in the audit log.
    pub fn is_change(&self) -> bool {
        self.effect == Effect::Write
    }

    pub fn needs_job_text(&self) -> bool {
        self.scope == AccessScope::Text
    }

    pub fn job(&self) -> Option<&'a JobName> {
        match self.scope {
            AccessScope::Job(job) => Some(job),
            _ => None,
        }
    }

    /// Checks that the caller may run the command.
    ///
    /// # Errors
    /// The error names the caller, the required role, and how to get that role.
    pub fn check(&self, caller: &Caller) -> Result<(), CommandError> {
        if !caller.has_role(self.role) {
            return Err(missing_role(caller, self.role));
        }
        match self.scope {
            AccessScope::Job(job) => check_job(caller, job),
            AccessScope::Cluster if self.is_change() => check_all_jobs(caller, "this command, which affects the whole cluster"),
            _ => Ok(()),
        }
    }
}

/// Checks that the caller has access to the job.
pub(crate) fn check_job(caller: &Caller, job: &JobName) -> Result<(), CommandError> {
    if caller.covers(job) {
        return Ok(());
    }
    Err(out_of_scope(caller, &format!("job {job}")))
}

/// Checks that the caller is not limited to certain jobs. `what` is the subject of the error.
pub(crate) fn check_all_jobs(caller: &Caller, what: &str) -> Result<(), CommandError> {
    if caller.jobs().is_everything() {
        return Ok(());
    }
    Err(out_of_scope(caller, what))
}

fn out_of_scope(caller: &Caller, what: &str) -> CommandError {
    let found = format!(
        "requested by {}, who is limited to the jobs {}",
        caller.describe(),
        caller.jobs()
    );
    let fault = Diagnostic::new(
        ErrorCode::TokenForOtherJobs,
        what,
        found,
        "a caller with the required access",
        "use a token that covers this job; an admin can create one with `peer token add NAME --role ROLE --jobs PATTERN`",
    );
    CommandError::new(CommandErrorKind::Forbidden, fault)
}

fn missing_role(caller: &Caller, role: Role) -> CommandError {
    let found = format!("requested by {}", caller.describe());
    let expected = format!("a caller whose role is {role}");
    if caller.role().is_some() {
        let fix = format!(
            "run the command as root or as the user that runs the peer, or use a token, which an admin can create with `peer \
             token add NAME --role {role}`"
        );
        let fault = Diagnostic::new(ErrorCode::RoleForbids, "this command", found, expected, fix);
        return CommandError::new(CommandErrorKind::Forbidden, fault);
    }
    let fix = format!(
        "use a token, which an admin can create with `peer token add NAME --role {role}`: set PEER_TOKEN, send \
             `Authorization: Bearer TOKEN`, or type `auth TOKEN` in the shell"
    );
    let fault = Diagnostic::new(ErrorCode::Unauthenticated, "this command", found, expected, fix);
    CommandError::new(CommandErrorKind::Unauthenticated, fault)
}

pub(crate) fn too_many_changes(caller: &Caller) -> CommandError {
    let found = format!("thousands of changes were made within a short time by {}", caller.describe());
    let fix = "wait a minute before each further change, or ask an admin";
    let fault = Diagnostic::new(
        ErrorCode::RoleForbids,
        "the audit log",
        found,
        "fewer changes, so that new entries do not push older entries out of the audit log",
        fix,
    );
    CommandError::new(CommandErrorKind::Forbidden, fault)
}

pub(crate) fn bad_token(refusal: &TokenRefusal) -> CommandError {
    let found = match refusal {
        TokenRefusal::Unknown => "a token that this cluster does not know; it may have been removed".to_owned(),
        TokenRefusal::Expired { name } => format!("token {name}, which has expired"),
        TokenRefusal::NotYetKnown => {
            let found = "the peer has just started, and does not yet know which tokens were removed while it was down";
            return CommandError::not_ready("this peer", found);
        }
    };
    let fix = "see `peer token list`, and create a new token with `peer token add`";
    let fault = Diagnostic::new(ErrorCode::InvalidToken, "the supplied token", found, "a valid token", fix);
    CommandError::new(CommandErrorKind::Unauthenticated, fault)
}

#[cfg(test)]
mod tests {
    use peer_replication::text::JobPattern;

    use super::*;

    fn refusal(access: Access<'_>, caller: &Caller) -> String {
        access.check(caller).expect_err("is refused").to_string()
    }

    #[test]
    fn denial_names_caller_role_and_fix() {
        let job = JobName("orders".into());
        let access = Access::write(Role::Operator, AccessScope::Job(&job));
        let viewer = Caller::user("anna", Some(Role::Viewer), "the socket");
        let text = refusal(access, &viewer);
        assert!(text.contains("user anna from the socket, whose role is viewer"), "{text}");
        assert!(text.contains("PEER2202") && text.contains("--role operator"), "{text}");
        let text = refusal(access, &Caller::unknown("10.0.0.7"));
        assert!(
            text.contains("PEER2201") && text.contains("a caller without a token from 10.0.0.7"),
            "{text}"
        );
        assert!(access.check(&Caller::this_peer()).is_ok());
    }

    #[test]
    fn scoped_token_is_limited_to_its_jobs() {
        let own = JobName("shop-1".into());
        let other = JobName("orders".into());
        let pattern = JobPattern::parse("shop-*").expect("a pattern");
        let caller = Caller::token("ci", Role::Admin, pattern, "10.0.0.7");
        assert!(Access::write(Role::Operator, AccessScope::Job(&own)).check(&caller).is_ok());
        assert!(refusal(Access::write(Role::Operator, AccessScope::Job(&other)), &caller).contains("PEER2203"));
        assert!(refusal(Access::write(Role::Admin, AccessScope::Cluster), &caller).contains("PEER2203"));
        assert!(Access::read(Role::Viewer, AccessScope::Cluster).check(&caller).is_ok());
    }
}
