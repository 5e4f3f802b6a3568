//! The loops of `peer cluster elect`: a candidate that runs its COMMAND while it is the leader, and an observer.
//!
//! Other candidates evict the leader one full TTL (time to live) after they saw its last renewal. The leader measures from just
//! before it sent that renewal, and terminates its COMMAND within 90% of the TTL. COMMAND has therefore stopped before another
//! candidate can take over.

use std::os::unix::process::ExitStatusExt;
use std::process::Stdio;
use std::time::Duration;

use peer_cluster::election::{CandidateStep, ElectionCandidate, ElectionQueue, LeaseTracker};
use peer_flow::login::secrets::fingerprint;
use peer_mysql::connector::{Connector, Database};
use peer_mysql::error::Error;
use peer_mysql::error::error_fix::PRINT_FINGERPRINT;
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_replication::job::Risk;
use peer_replication::job::database::{DatabaseSpec, Secret, TlsMode, is_loopback};
use peer_replication::redactable;
use peer_schema::printable::one_line;
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::cli::client::Client;
use crate::cli::election_table;
use crate::cli::runtime::command_runtime;
use crate::commands::ResponseText;
use crate::commands::cluster::elect::{Elect, check_candidate};
use crate::commands::error::{CommandError, CommandErrorKind};
use crate::commands::text::WIDTH_DEFAULT;
use crate::config::job::host_and_port;
use crate::telemetry::terminal;

/// A shell script that runs in COMMAND's process group. When it reads a line on stdin, it sends SIGTERM to the group. On EOF it
/// sends SIGKILL, so the group also dies if this process is killed. Some programs, such as `timeout`, leave the process group;
/// the script finds them by the marker `$0` in their environment.
const WATCHDOG: &str = r#"trap '' TERM HUP
signal() { kill -$1 $(grep -lsF "PEER_CANDIDATE=$0" /proc/[0-9]*/environ | cut -d/ -f3) 0 2>/dev/null; return 0; }
read line && signal TERM && read line
signal KILL"#;
/// The Ctrl-Z signal. It is ignored, because it would suspend the renewals while COMMAND keeps running.
const SIGTSTP: i32 = 20;

/// Runs `peer cluster elect`, and returns its exit code.
///
/// # Errors
/// The arguments or the caller are refused, COMMAND cannot be started, or the leadership was lost.
pub(crate) fn run(client: &Client, elect: &Elect, is_json: bool) -> Result<u8, CommandError> {
    let database = elect.database.as_deref().map(|text| database(text, elect)).transpose()?;
    let mut election = Election {
        client,
        elect,
        database: database.map(|(spec, schema)| (Connector::for_command().database(&spec), schema)),
        began: Instant::now(),
        silence: LeaseTracker::default(),
        expired: Vec::new(),
        is_disconnected: false,
    };
    let runtime = command_runtime()?;
    let ended = runtime.block_on(async {
        if elect.observe {
            return election.observe(is_json).await;
        }
        if !elect.command.is_empty() {
            return election.campaign().await;
        }
        let queue = election.send(CandidateStep::Observe).await?;
        terminal::print(&if is_json {
            format!("{}\n", serde_json::json!(queue))
        } else {
            queue.text(WIDTH_DEFAULT)
        });
        Ok(0)
    });
    // Do not wait for the tasks, so that a hung request cannot keep the process alive.
    runtime.shutdown_background();
    ended
}

/// Reads `--database` as a login and a schema.
fn database(text: &str, elect: &Elect) -> Result<(DatabaseSpec, String), CommandError> {
    let certificate = elect.certificate.as_deref();
    let parts = text.rsplit_once('@').and_then(|(user, rest)| {
        rest.split_once('/')
            .and_then(|(address, schema)| Some((user, host_and_port(address)?, schema)))
    });
    let (user, (host, port), schema) = parts.filter(|(user, ..)| !user.contains(':')).ok_or_else(|| {
        CommandError::usage(
            "--database",
            "an invalid format",
            "USER@HOST:PORT/SCHEMA, without a password",
            "--database app@db1:3306/shop",
        )
    })?;
    let unfit = || {
        CommandError::usage(
            "--certificate",
            "an invalid format",
            "`sha256:` and 64 hexadecimal digits",
            "copy the fingerprint from the output of `peer check`",
        )
    };
    let tls_certificate = certificate.map(|text| fingerprint(text).ok_or_else(unfit)).transpose()?;
    let accepts_plain_text = elect.accept.as_ref().is_some_and(|risks| risks.0.contains(&Risk::PlainText));
    let tls = if certificate.is_some() || !(accepts_plain_text || is_loopback(&host)) {
        TlsMode::Required
    } else {
        TlsMode::Preferred
    };
    let password = Secret::Text(std::env::var("PEER_ELECT_PASSWORD").unwrap_or_default());
    Ok((
        DatabaseSpec {
            ignores_binlog: false,
            host,
            port,
            user: user.to_owned(),
            password,
            tls,
            tls_ca: None,
            tls_certificate,
        },
        schema.to_owned(),
    ))
}

struct Election<'a> {
    client: &'a Client,
    elect: &'a Elect,
    /// The database and schema that store the election; `None` if the peers store it.
    database: Option<(Database, String)>,
    began: Instant,
    silence: LeaseTracker,
    /// The candidates whose time to live had expired at the last answer.
    expired: Vec<ElectionCandidate>,
    is_disconnected: bool,
}

impl Election<'_> {
    async fn observe(&mut self, is_json: bool) -> Result<u8, CommandError> {
        let mut shown = None;
        loop {
            if let Some(queue) = self.try_step(CandidateStep::Observe).await? {
                let leader = queue.candidates().first().filter(|leader| !self.expired.contains(leader));
                let token = leader.map(|leader| leader.token);
                if shown.replace(token) != Some(token) {
                    terminal::print_line(&match leader {
                        _ if is_json => {
                            serde_json::json!({"token": token, "leader": leader.map(|leader| &leader.value)}).to_string()
                        }
                        Some(leader) => format!("{} leads with token {}", one_line(&leader.value), leader.token),
                        None => "nobody leads".to_owned(),
                    });
                }
            }
            sleep(self.pause()).await;
        }
    }

    async fn campaign(&mut self) -> Result<u8, CommandError> {
        let host = || std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        let me = ElectionCandidate {
            id: format!("{:032x}", rand::random::<u128>()),
            value: self
                .elect
                .value
                .clone()
                .unwrap_or_else(|| format!("{}:{}", host().trim(), std::process::id())),
            ttl_ms: u64::try_from(self.elect.ttl.as_millis()).unwrap_or(u64::MAX),
            ..ElectionCandidate::default()
        };
        check_candidate(&me)?;
        let _ignored = signal(SignalKind::from_raw(SIGTSTP)).map_err(not_started)?;
        let mut interrupt = signal(SignalKind::interrupt()).map_err(not_started)?;
        let mut terminate = signal(SignalKind::terminate()).map_err(not_started)?;
        let mut signalled = std::pin::pin!(async {
            tokio::select! { _ = interrupt.recv() => (), _ = terminate.recv() => () }
        });
        let won = tokio::select! { () = &mut signalled => None, won = self.await_leadership(&me) => Some(won?) };
        let ended = match won {
            Some((token, renewed_at)) => self.lead(&me, token, renewed_at, signalled).await,
            None => Ok(CommandErrorKind::Interrupted.exit_code()),
        };
        // If resigning fails, the next candidate takes over when the time to live expires.
        drop(timeout(self.elect.ttl / 3, self.send(CandidateStep::Resign(me.id))).await);
        ended
    }

    /// Waits until this candidate is the leader. Returns the fencing token, and the time at which the renewal that confirmed the
    /// leadership was sent.
    async fn await_leadership(&mut self, me: &ElectionCandidate) -> Result<(u64, Instant), CommandError> {
        let mut shown = None;
        loop {
            let sent_at = Instant::now();
            match self.renew(me).await? {
                Some(leader) if leader.id == me.id && sent_at.elapsed() < self.elect.ttl / 3 => {
                    return Ok((leader.token, sent_at));
                }
                Some(leader) if shown.replace(leader.token) != Some(leader.token) => {
                    terminal::eprint_line(&format!("waiting: {} leads", one_line(&leader.value)))
                }
                _ => {}
            }
            sleep(self.pause()).await;
        }
    }

    /// Runs COMMAND until it exits or the leadership is lost. After a signal, renewals continue until COMMAND has shut down.
    async fn lead(
        &mut self,
        me: &ElectionCandidate,
        token: u64,
        renewed_at: Instant,
        signalled: impl Future<Output = ()>,
    ) -> Result<u8, CommandError> {
        terminal::eprint_line(&format!("leading {} with token {token}", self.elect.name));
        let mut program = Program::start(self.elect, &me.id, token).map_err(not_started)?;
        let running = async {
            tokio::select! { code = program.exit_code() => return code, () = signalled => {} }
            program.terminate().await
        };
        let ended = tokio::select! { code = running => Ok(code), renewed_at = self.keep_leadership(me, token, renewed_at) => Err(renewed_at) };
        if let Err(renewed_at) = ended {
            drop(timeout_at(renewed_at + self.elect.ttl * 9 / 10, program.terminate()).await);
        }
        program.kill().await;
        let found = "the leadership was not renewed in time, so the program was terminated";
        ended.map_err(|_| {
            CommandError::failed(Diagnostic::new(
                ErrorCode::LeadershipLost,
                format!("election {}", self.elect.name),
                found,
                "a renewal of the leadership before its time to live expires",
                "run the command again to rejoin the election",
            ))
        })
    }

    /// Renews the leadership until it is lost, or until renewals have failed for 70% of the time to live. Returns the time at
    /// which the last successful renewal was sent.
    async fn keep_leadership(&mut self, me: &ElectionCandidate, token: u64, mut renewed_at: Instant) -> Instant {
        loop {
            let deadline = renewed_at + self.elect.ttl * 7 / 10;
            let renewal = async {
                sleep(self.pause()).await;
                (Instant::now(), self.renew(me).await)
            };
            match timeout_at(deadline, renewal).await {
                Ok((sent_at, Ok(Some(leader)))) if leader.token == token && leader.id == me.id => renewed_at = sent_at,
                Ok((_, Ok(None))) => {}
                _ => return renewed_at,
            }
        }
    }

    /// Renews this candidate's entry, and returns the current leader. Returns `None` if there was no answer.
    async fn renew(&mut self, me: &ElectionCandidate) -> Result<Option<ElectionCandidate>, CommandError> {
        let step = CandidateStep::Renew {
            candidate: Box::new(me.clone()),
            expired: self.expired.clone(),
        };
        Ok(self
            .try_step(step)
            .await?
            .and_then(|queue| queue.candidates().first().cloned()))
    }

    /// Sends one step. Returns `None` after a transient failure.
    async fn try_step(&mut self, step: CandidateStep) -> Result<Option<ElectionQueue>, CommandError> {
        match self.send(step).await {
            Ok(queue) => {
                (self.expired, self.is_disconnected) = (self.silence.expired(&queue, self.began.elapsed()), false);
                Ok(Some(queue))
            }
            Err(error) if error.kind.is_transient() => {
                if !std::mem::replace(&mut self.is_disconnected, true) {
                    terminal::eprint_line(&format!("trying again: {error}"));
                }
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    async fn send(&self, step: CandidateStep) -> Result<ElectionQueue, CommandError> {
        let Some((database, schema)) = &self.database else {
            let client = self.client.clone();
            let command = Elect {
                step,
                ..self.elect.clone()
            };
            return spawn_blocking(move || client.run(&command))
                .await
                .expect("asking does not panic");
        };
        election_table::apply(database, schema, &self.elect.name.0, &step)
            .await
            .map_err(|error| {
                if let Error::UnprovenServer {
                    certificate: Some(digits),
                    ..
                } = &error
                {
                    let fix = redactable!("add --certificate \"sha256:{digits}\", if that is what {PRINT_FINGERPRINT}");
                    return CommandError::failed(Diagnostic {
                        fix: fix.into(),
                        ..error.diagnostic()
                    });
                }
                if matches!(error, Error::UnprovenServer { .. }) {
                    return CommandError::failed(error.diagnostic());
                }
                let may_pass = error.disposition().is_transient() || error.is_connection_gone();
                CommandError::new(
                    if may_pass {
                        CommandErrorKind::NotReady
                    } else {
                        CommandErrorKind::Failed
                    },
                    error.diagnostic(),
                )
            })
    }

    /// Returns the interval between steps. It is short enough that several renewals can fail before the leadership is lost.
    fn pause(&self) -> Duration {
        (self.elect.ttl / 10).max(Duration::from_millis(300))
    }
}

/// The running COMMAND and its descendants.
struct Program {
    child: Child,
    watchdog: Child,
}

impl Program {
    fn start(elect: &Elect, id: &str, token: u64) -> std::io::Result<Self> {
        let watchdog = Command::new("/bin/sh")
            .args(["-c", WATCHDOG, id])
            .stdin(Stdio::piped())
            .process_group(0)
            .spawn()?;
        let group = watchdog.id().expect("nobody has waited for it yet").cast_signed();
        let mut command = Command::new(&elect.command[0]);
        command
            .args(&elect.command[1..])
            .env_remove("PEER_ELECT_PASSWORD")
            .env_remove("PEER_TOKEN")
            .env("PEER_CANDIDATE", id)
            .env("PEER_ELECTION", &elect.name.0)
            .env("PEER_FENCING_TOKEN", token.to_string());
        // COMMAND gets no stdin: it is not in the foreground process group, so reading from the terminal would suspend it.
        Ok(Self {
            child: command.stdin(Stdio::null()).process_group(group).spawn()?,
            watchdog,
        })
    }

    /// Waits for COMMAND to exit, and returns its exit code by the shell's convention.
    async fn exit_code(&mut self) -> u8 {
        let status = self.child.wait().await.ok();
        status
            .and_then(|status| u8::try_from(status.code().or(status.signal().map(|signal| 128 + signal))?).ok())
            .unwrap_or(1)
    }

    async fn terminate(&mut self) -> u8 {
        if let Some(input) = &mut self.watchdog.stdin {
            drop(input.write_all(b"\n").await);
        }
        self.exit_code().await
    }

    /// Kills COMMAND directly, in case it has left the process group. Then waits for the watchdog. Waiting closes the watchdog's
    /// stdin, which makes the watchdog kill the rest of the group.
    async fn kill(mut self) {
        drop(self.child.kill().await);
        drop(self.watchdog.wait().await);
    }
}

fn not_started(error: std::io::Error) -> CommandError {
    CommandError::local(
        "COMMAND of `cluster elect`",
        &error.to_string(),
        "a program that can be started",
        "check the program's path and permissions",
    )
}
