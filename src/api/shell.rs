//! The TCP shell: one command per line, and each answer ends with the prompt. Designed for `nc`, `telnet` and scripts.
//!
//! `shell_line` parses the lines. The shell sends no telnet negotiation and ignores the client's. The kernel identifies local
//! users; other callers send `auth TOKEN`. `peer shell` connects through `http`, which hands the connection over.
//!
//! Other programs can be tricked into sending data to this port. A browser can send an HTTP request, or a TLS hello with a
//! session ticket that the attacker chose. A server that fetches URLs for its users can be given
//! `gopher://127.0.0.1:7421/_stop%20orders%0A`. Two rules stop such attacks. First, the session ends at the first line that
//! cannot be the start of a command. Second, commands that are not read-only require a challenge word, which appears only in the
//! greeting. A tricked program cannot send the word, because it does not read the responses.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::serve::Listener;
use peer_cluster::access::{Caller, Role};
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_schema::printable::printable;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::api::bounded_listener::{BoundedListener, BoundedStream, Connection};
use crate::api::connection::ListenSocket;
use crate::api::local_callers::LocalCallers;
use crate::api::shell_line::{self, ShellLine, ShellRequest};
use crate::commands::arguments::{JOB_TEXT_BYTES_MAX, JobText};
use crate::commands::error::{CommandError, CommandErrorKind};
use crate::commands::text::WIDTH_DEFAULT;
use crate::commands::{Command, CommandResponse, CommandRunner, RequestContext, ResponseText, answer, caller_of_token};

/// Ends each answer.
pub const PROMPT: &str = "peer> ";
/// The text that precedes the challenge word in the greeting. A backtick follows the word.
pub const HELLO: &str = "`hello ";
/// Maximum length of a line; a longer line ends the session. It is large enough for any pasted GTID set.
pub const LINE_BYTES_MAX: usize = 64 * 1024;
/// Maximum number of open sessions. At the limit, a new session evicts an idle one (see `bounded_listener`). The value is an
/// estimate that allows for the users and scripts of one site.
pub const SESSIONS_MAX: usize = 64;
/// A session that sends no complete command for this long is closed, even if it trickles bytes. A guess.
const IDLE_MAX: Duration = Duration::from_secs(15 * 60);
/// A client that does not read its answer for this long is considered gone.
const WRITE_MAX: Duration = Duration::from_secs(30);
/// Grace period for commands in progress after the listener closes. An ordinary command needs at most 5 s.
const CLOSE_MAX: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub struct ShellPeer {
    pub runner: Arc<dyn CommandRunner>,
    pub callers: LocalCallers,
    pub stop: CancellationToken,
}

/// Serves until `stop` is cancelled, then lets the commands in progress finish.
///
/// # Errors
/// Currently never fails, because a failed accept is retried. The signature matches `http::serve`.
pub async fn serve(
    listen_socket: ListenSocket,
    callers: LocalCallers,
    runner: Arc<dyn CommandRunner>,
    stop: CancellationToken,
) -> io::Result<()> {
    let mut sessions = JoinSet::new();
    let mut listener = BoundedListener::new(listen_socket, SESSIONS_MAX, IDLE_MAX);
    let peer = ShellPeer {
        runner,
        callers,
        stop: stop.clone(),
    };
    loop {
        tokio::select! {
            () = stop.cancelled() => break,
            Some(_) = sessions.join_next() => {}
            (stream, _) = listener.accept() => {
                sessions.spawn(session(stream, peer.clone()));
            }
        }
    }
    let finished = async { while sessions.join_next().await.is_some() {} };
    // Sessions that are not done by then are aborted when the set is dropped.
    let _ = timeout(CLOSE_MAX, finished).await;
    Ok(())
}

/// Serves one client until its session ends. Errors are ignored, because they mean that the connection to the client is broken.
async fn session(stream: BoundedStream, peer: ShellPeer) {
    let connection = stream.connection();
    let caller = connection.caller(&peer.callers).await;
    let (input, output) = tokio::io::split(stream);
    let word = Some(format!("{:08x}", rand::random::<u32>()));
    let session = Session {
        input: BufReader::new(input),
        output,
        peer,
        connection,
        caller,
        token: None,
        word,
    };
    session.serve().await;
}

/// Serves a client that upgraded from HTTP. The upgrade proves that the client reads answers, so no challenge word is required.
pub async fn serve_upgraded(
    stream: impl AsyncRead + AsyncWrite,
    connection: Connection,
    caller: Caller,
    token: Option<String>,
    peer: ShellPeer,
) {
    connection.slot().set_wait_max(IDLE_MAX);
    let (input, output) = tokio::io::split(stream);
    let session = Session {
        input: BufReader::new(input),
        output,
        peer,
        connection,
        caller,
        token,
        word: None,
    };
    session.serve().await;
}

/// A session over any pair of byte streams.
struct Session<R, W> {
    input: R,
    output: W,
    peer: ShellPeer,
    connection: Connection,
    /// The caller, as identified for the last command.
    caller: Caller,
    /// The token that the caller presented; `None` if the kernel identifies the caller.
    token: Option<String>,
    /// The challenge word from the greeting, which only a client that reads responses can repeat. `None` once the client has sent
    /// it back, or if it is not required.
    word: Option<String>,
}

#[derive(Debug, PartialEq, Eq)]
enum Input {
    Line(String),
    /// Bytes that are not UTF-8, or control characters that no terminal sends.
    NotText,
    TooLong,
    End,
}

impl<R: AsyncBufRead + Unpin, W: AsyncWrite + Unpin> Session<R, W> {
    async fn serve(mut self) {
        if let Err(error) = self.run().await {
            tracing::debug!(error = %error, "shell session ended");
        }
    }

    async fn run(&mut self) -> io::Result<()> {
        let act = match (&self.word, self.caller.role()) {
            (_, None) => ", `auth TOKEN` logs you in".to_owned(),
            (Some(word), _) => format!(", {HELLO}{word}` enables changes"),
            (None, _) => String::new(),
        };
        let version = env!("CARGO_PKG_VERSION");
        self.write_line(&format!("peer {version}; `help` lists the commands{act}\n{PROMPT}"))
            .await?;
        loop {
            let text = match self.next_line().await? {
                Input::Line(text) if may_be_command(&text) => text,
                Input::Line(text) if text.contains(" HTTP/") => {
                    return self
                        .write_line("\nthis is the shell, not HTTP; the HTTP API uses a different port\n")
                        .await;
                }
                Input::Line(_) | Input::NotText => return self.reject_protocol().await,
                Input::TooLong => return self.too_long().await,
                Input::End => return Ok(()),
            };
            if !self.answer(&text).await? {
                return Ok(());
            }
        }
    }

    /// Ends the session of a client that is speaking another protocol, so that its remaining input is not run as commands.
    async fn reject_protocol(&mut self) -> io::Result<()> {
        tracing::warn!(
            "shell session closed: the client sent data that is not a command; another program may have been tricked into \
             connecting"
        );
        let fault = Diagnostic::new(
            ErrorCode::ShellForeignProtocol,
            "line",
            "data that is not a command; the connection is closed",
            "a command in lower case letters, as UTF-8",
            "connect again and type `help`",
        );
        self.write_line(&format!("{}\n", CommandError::invalid(fault))).await
    }

    /// Checks the challenge word that the client repeated from the greeting. A wrong word ends the session, so that the word
    /// cannot be guessed.
    async fn hello(&mut self, word: &str) -> io::Result<bool> {
        if self.word.as_ref().is_some_and(|own| own != word) {
            self.reject_protocol().await?;
            return Ok(false);
        }
        self.word = None;
        self.write_line(PROMPT).await?;
        Ok(true)
    }

    /// Authenticates the client with a token. No challenge word is needed afterwards, because a program that was tricked into
    /// connecting would not know a token.
    async fn auth(&mut self, token: &str, is_json: bool) -> io::Result<()> {
        match caller_of_token(&*self.peer.runner, token, self.connection.origin()).await {
            Ok(caller) => {
                self.word = None;
                let text = format!(
                    "{} may act as {}\n{PROMPT}",
                    caller.name(),
                    caller.role().map_or("nobody", Role::as_str)
                );
                self.caller = caller;
                self.token = Some(token.to_owned());
                self.write_line(&text).await
            }
            Err(refusal) => self.refuse(&refusal, is_json).await,
        }
    }

    /// Identifies the caller again before each command, because the token may have been removed or the user may have left the
    /// system group that grants access.
    async fn identify(&mut self) -> Result<(), CommandError> {
        self.caller = match &self.token {
            Some(token) => caller_of_token(&*self.peer.runner, token, self.connection.origin()).await?,
            None => self.connection.caller(&self.peer.callers).await,
        };
        Ok(())
    }

    fn challenge_required(&self) -> CommandError {
        let fault = Diagnostic::new(
            ErrorCode::ShellGreetingRequired,
            "this session",
            "a command that makes changes, sent before the client confirmed the greeting",
            "`hello`, followed by the word from the greeting, before any such command",
            format!(
                "type `hello {}`, then repeat the command; in scripts, use `peer COMMAND` or `peer shell`",
                self.word.as_deref().unwrap_or_default()
            ),
        );
        CommandError::new(CommandErrorKind::Usage, fault)
    }

    /// Answers one line. Returns false if the session is over.
    async fn answer(&mut self, line: &str) -> io::Result<bool> {
        let is_json = shell_line::is_json(line);
        // Read the here-document even if the line is invalid, so that the job's text is not run as commands.
        let text = match shell_line::heredoc_terminator(line) {
            Some(end) => match self.job_text(&end).await? {
                Some(text) => text,
                None => return Ok(false),
            },
            None => Ok(String::new()),
        };
        let (command, reason) = match shell_line::read(line) {
            Ok(None) => return self.write_line(PROMPT).await.map(|()| true),
            Ok(Some(ShellLine { reason, request })) => match request {
                ShellRequest::Quit => return Ok(false),
                ShellRequest::Hello { word } => return self.hello(&word).await,
                ShellRequest::Auth { token } => return self.auth(&token, is_json).await.map(|()| true),
                ShellRequest::Help { command } => return self.help(&command, is_json).await.map(|()| true),
                ShellRequest::Run(command) => (command.into(), reason),
                ShellRequest::Cluster(command) => (command.into(), reason),
            },
            Err(error) => return self.refuse(&error, is_json).await.map(|()| true),
        };
        let command = text.map(|text| with_job_text(command, text));
        match self.run_command(command, reason).await {
            Ok(answer) if is_json => self.json(&answer).await?,
            Ok(answer) => self.write_line(&format!("{}{PROMPT}", answer.text(WIDTH_DEFAULT))).await?,
            Err(error) => self.refuse(&error, is_json).await?,
        }
        Ok(true)
    }

    async fn run_command(
        &mut self,
        command: Result<Command, CommandError>,
        reason: Option<String>,
    ) -> Result<CommandResponse, CommandError> {
        let command = command?;
        self.identify().await?;
        // A caller without a role needs no challenge word, because the command is refused anyway.
        if !command.access().is_read_only() && self.word.is_some() && self.caller.role().is_some() {
            return Err(self.challenge_required());
        }
        let _serving = self.connection.slot().serve();
        let context = RequestContext {
            caller: self.caller.clone(),
            reason: reason.unwrap_or_default(),
        };
        answer(&*self.peer.runner, &context, command).await
    }

    async fn help(&mut self, command: &[String], is_json: bool) -> io::Result<()> {
        match shell_line::help_text(command) {
            Ok(text) if is_json => self.json(&serde_json::json!({ "help": text })).await,
            Ok(text) => self.write_line(&format!("{text}{PROMPT}")).await,
            Err(error) => self.refuse(&error, is_json).await,
        }
    }

    /// Reads a job's text up to the terminator line `end`. Returns `None` if the session is over. An oversized text is still read
    /// to its end before it is rejected, so that its remaining lines are not run as commands.
    async fn job_text(&mut self, end: &str) -> io::Result<Option<Result<String, CommandError>>> {
        let mut text = String::new();
        let mut bytes = 0_usize;
        let mut is_text = true;
        loop {
            match self.next_line().await? {
                Input::Line(line) if line.trim_end() == end => break,
                Input::Line(line) => {
                    bytes = bytes.saturating_add(line.len() + 1);
                    if bytes <= JOB_TEXT_BYTES_MAX {
                        text.push_str(&line);
                        text.push('\n');
                    }
                }
                Input::NotText => is_text = false,
                Input::TooLong => return self.too_long().await.map(|()| None),
                Input::End => return self.missing_terminator(end).await.map(|()| None),
            }
        }
        Ok(Some(match (bytes > JOB_TEXT_BYTES_MAX, is_text) {
            (true, _) => Err(JobText::invalid("job text", format!("{bytes} bytes"))),
            (_, false) => Err(JobText::invalid("job text", "bytes that are not UTF-8".to_owned())),
            _ => Ok(text),
        }))
    }

    async fn missing_terminator(&mut self, end: &str) -> io::Result<()> {
        let found = format!("the input ended without a line containing only `{end}`, so nothing was done");
        self.write_line(&format!("{}\n", JobText::invalid("job text", found))).await
    }

    async fn too_long(&mut self) -> io::Result<()> {
        let found = format!("more than {LINE_BYTES_MAX} bytes; the connection is closed");
        let expected = format!("at most {LINE_BYTES_MAX} bytes in a line");
        let fault = Diagnostic::new(
            ErrorCode::ShellLineTooLong,
            "line",
            found,
            expected,
            "submit a job with `peer submit FILE`",
        );
        self.write_line(&format!("{}\n", CommandError::invalid(fault))).await
    }

    async fn json(&mut self, body: &impl serde::Serialize) -> io::Result<()> {
        let text = serde_json::to_string(body).map_err(io::Error::other)?;
        self.write_line(&format!("{text}\n{PROMPT}")).await
    }

    async fn refuse(&mut self, error: &CommandError, is_json: bool) -> io::Result<()> {
        if is_json {
            return self.json(error).await;
        }
        self.write_line(&format!("{error}\n{PROMPT}")).await
    }

    async fn write_line(&mut self, text: &str) -> io::Result<()> {
        let write = async {
            self.output.write_all(printable(text).as_bytes()).await?;
            self.output.flush().await
        };
        timeout(WRITE_MAX, write)
            .await
            .map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "the client is not reading the output"))?
    }

    /// Reads the next line, or reports that the input has ended or the peer is shutting down.
    /// The connection itself enforces the idle timeout.
    async fn next_line(&mut self) -> io::Result<Input> {
        tokio::select! {
            () = self.peer.stop.cancelled() => Ok(Input::End),
            read = read_line(&mut self.input) => read,
        }
    }
}

fn with_job_text(mut command: Command, text: String) -> Command {
    if let Some(slot) = command.job_text() {
        slot.text = text;
    }
    command
}

/// Returns whether the line could be a command, possibly mistyped.
/// Other protocols begin with uppercase letters (HTTP, SMTP, DICT's `CLIENT`), brackets or digits.
fn may_be_command(line: &str) -> bool {
    let first = line.trim_start().chars().next();
    first.is_none_or(|c| c.is_ascii_lowercase() || matches!(c, '#' | '?' | '-' | '\x1b'))
}

/// Reads one line of at most [`LINE_BYTES_MAX`], and never buffers more than that.
async fn read_line<R: AsyncBufRead + Unpin>(input: &mut R) -> io::Result<Input> {
    let mut bytes = Vec::new();
    let mut limited = input.take(LINE_BYTES_MAX as u64 + 1);
    if limited.read_until(b'\n', &mut bytes).await? == 0 {
        return Ok(Input::End);
    }
    if bytes.last() != Some(&b'\n') && bytes.len() > LINE_BYTES_MAX {
        return Ok(Input::TooLong);
    }
    while bytes.last().is_some_and(|byte| matches!(byte, b'\n' | b'\r' | 0)) {
        bytes.pop();
    }
    let text = String::from_utf8(without_telnet(&bytes)).ok();
    // Allow ESC, because arrow keys send escape sequences.
    let is_typed = |c: char| !c.is_control() || matches!(c, '\t' | '\x1b');
    let text = text.filter(|text| text.chars().all(is_typed));
    Ok(text.map_or(Input::NotText, Input::Line))
}

/// Strips telnet commands (RFC 854). Each consists of byte 255 and a command byte. Commands 251–254 are followed by an option
/// byte.
fn without_telnet(bytes: &[u8]) -> Vec<u8> {
    let mut kept = Vec::with_capacity(bytes.len());
    let mut rest = bytes;
    while let Some((&byte, after)) = rest.split_first() {
        rest = after;
        if byte != 255 {
            kept.push(byte);
            continue;
        }
        let skip = match rest.first() {
            Some(251..=254) => 2,
            Some(_) => 1,
            None => 0,
        };
        rest = &rest[skip.min(rest.len())..];
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn lines_end_at_lf_or_crlf_and_at_the_end_of_input() {
        let mut input: &[u8] = b"members\r\njobs\n\xff\xfb\x01help";
        for expected in ["members", "jobs", "help"] {
            assert_eq!(read_line(&mut input).await.expect("reads"), Input::Line(expected.to_owned()));
        }
        assert_eq!(read_line(&mut input).await.expect("reads"), Input::End);
    }

    #[tokio::test]
    async fn overlong_line_is_rejected() {
        let mut fits = vec![b'a'; LINE_BYTES_MAX - 1];
        fits.push(b'\n');
        assert!(matches!(read_line(&mut &fits[..]).await.expect("reads"), Input::Line(_)));
        let over = vec![b'a'; LINE_BYTES_MAX + 1];
        assert_eq!(read_line(&mut &over[..]).await.expect("reads"), Input::TooLong);
    }

    #[test]
    fn other_protocols_are_not_parsed_as_commands() {
        for line in [
            "GET / HTTP/1.1",
            "Host: x",
            "EHLO x",
            "CLIENT libcurl 8.5",
            "{\"a\":1}",
            "*1",
            "1 LOGIN",
        ] {
            assert!(!may_be_command(line), "{line}");
        }
        for line in ["", "  stop orders", "stpo orders", "# note", "?", "--json jobs", "\x1b[Ajobs"] {
            assert!(may_be_command(line), "{line}");
        }
    }

    #[tokio::test]
    async fn binary_input_is_not_text() {
        for line in [&b"\x16\x03\x01\x02\n"[..], b"jobs\x07\n", b"\xc3\x28\n"] {
            assert_eq!(read_line(&mut &line[..]).await.expect("reads"), Input::NotText, "{line:?}");
        }
    }

    #[test]
    fn telnet_commands_are_stripped_even_if_truncated() {
        assert_eq!(without_telnet(&[255, 253, 3, b'a', 255, 241, b'b']), b"ab");
        assert_eq!(without_telnet(&[b'a', 255, 253]), b"a");
        assert_eq!(without_telnet(&[b'a', 255]), b"a");
    }
}
