//! The TCP shell: one command per line, and each answer ends with the prompt. Made for `nc`, `telnet` and scripts.
//!
//! `shell_line` reads the lines. No telnet negotiation is sent, and what a telnet client sends is skipped. The kernel says which user of this
//! machine is there; others say `auth TOKEN`. `peer shell` comes through `http`, which hands the connection on.
//!
//! Other programs can be tricked into sending bytes here: a browser (HTTP, a TLS greeting with a ticket of the attacker's choice), a server
//! that fetches addresses for others (`gopher://127.0.0.1:7421/_stop%20orders%0A`). None of them reads the answers, so two rules hold
//! them off: the session ends at the first line that no command can begin like, and what does more than look needs a word that
//! only the greeting contains.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::serve::Listener;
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
use crate::commands::{AnswerText, Asking, Command, CommandAnswer, CommandRunner, answer, caller_of_token};
use crate::core::access::caller::Caller;
use crate::core::access::role::Role;
use crate::core::error_code::ErrorCode;
use crate::core::fault::Fault;
use crate::core::printable::printable;

/// Ends each answer.
pub const PROMPT: &str = "peer> ";
/// Comes before the word in the greeting; `` ` `` ends it.
pub const HELLO: &str = "`hello ";
/// Bytes of one line; a longer one ends the session. It has room for any GTID set that somebody pastes.
pub const LINE_BYTES_MAX: usize = 64 * 1024;
/// Open sessions; one more takes the place of the one that was silent longest. Guess: people and scripts of one site.
pub const SESSIONS_MAX: usize = 64;
/// A session without a command for so long is closed, however many single bytes it sends. A guess.
const IDLE_MAX: Duration = Duration::from_secs(15 * 60);
/// A client that does not take an answer for so long is gone.
const WRITE_MAX: Duration = Duration::from_secs(30);
/// How long commands in hand may take once the listener closes; a turn has 5 s.
const CLOSE_MAX: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub struct ShellPeer {
    pub runner: Arc<dyn CommandRunner>,
    pub callers: LocalCallers,
    pub stop: CancellationToken,
}

/// Serves until `stop` is cancelled, then lets the commands in hand finish.
///
/// # Errors
/// None at present: a failed accept is tried again. The form is that of `http::serve`.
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

/// One client, from greeting to end. Its errors are the client's connection: nobody is left to report them to.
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

/// Serves a client that asked HTTP for the shell. He reads the answers, or he would not be here, so he needs no word.
pub async fn serve_upgraded(
    stream: impl AsyncRead + AsyncWrite,
    connection: Connection,
    caller: Caller,
    token: Option<String>,
    peer: ShellPeer,
) {
    connection.place().set_wait_max(IDLE_MAX);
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
    /// Who was there at the last command.
    caller: Caller,
    /// What he showed; `None` if the kernel says who he is.
    token: Option<String>,
    /// Stands in the greeting, so that only a client that reads can repeat it. `None` once he has, or needs not.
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
            (_, None) => ", `auth TOKEN` lets you in".to_owned(),
            (Some(word), _) => format!(", {HELLO}{word}` lets you act"),
            (None, _) => String::new(),
        };
        let version = env!("CARGO_PKG_VERSION");
        self.say(&format!("peer {version}; `help` lists the commands{act}\n{PROMPT}"))
            .await?;
        loop {
            let text = match self.next_line().await? {
                Input::Line(text) if may_be_command(&text) => text,
                Input::Line(text) if text.contains(" HTTP/") => {
                    return self.say("\nthis is the shell, not HTTP, which has its own port\n").await;
                }
                Input::Line(_) | Input::NotText => return self.no_command().await,
                Input::TooLong => return self.too_long().await,
                Input::End => return Ok(()),
            };
            if !self.answer(&text).await? {
                return Ok(());
            }
        }
    }

    /// Whoever sends this does not mean the shell; what follows must not be taken for commands.
    async fn no_command(&mut self) -> io::Result<()> {
        tracing::warn!(
            "shell session closed: its client sent what is no command, another program may have been tricked into connecting"
        );
        let fault = Fault::new(
            ErrorCode::ShellForeignProtocol,
            "line",
            "bytes with which no command begins; the connection is closed",
            "a command in lower case letters, as UTF-8",
            "connect again and type `help`",
        );
        self.say(&format!("{}\n", CommandError::invalid(fault))).await
    }

    /// Compares the word with that of the greeting. A wrong one ends the session, so that it cannot be guessed.
    async fn hello(&mut self, word: &str) -> io::Result<bool> {
        if self.word.as_ref().is_some_and(|own| own != word) {
            self.no_command().await?;
            return Ok(false);
        }
        self.word = None;
        self.say(PROMPT).await?;
        Ok(true)
    }

    /// Takes the client for whom his token names. Whoever knows one was not tricked into connecting.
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
                self.say(&text).await
            }
            Err(refusal) => self.refuse(&refusal, is_json).await,
        }
    }

    /// Finds out anew who is there. Since the last command his token may have been removed, or he may have left the group.
    async fn identify(&mut self) -> Result<(), CommandError> {
        self.caller = match &self.token {
            Some(token) => caller_of_token(&*self.peer.runner, token, self.connection.origin()).await?,
            None => self.connection.caller(&self.peer.callers).await,
        };
        Ok(())
    }

    fn unproven(&self) -> CommandError {
        let fault = Fault::new(
            ErrorCode::ShellGreetingRequired,
            "this session",
            "a command that does more than look, from a client that may not read what it is told",
            "the word of the greeting before it",
            format!(
                "type `hello {}`, then the command again; scripts use `peer COMMAND` or `peer shell`",
                self.word.as_deref().unwrap_or_default()
            ),
        );
        CommandError::new(CommandErrorKind::Usage, fault)
    }

    /// Answers one line. Returns false if the session is over.
    async fn answer(&mut self, line: &str) -> io::Result<bool> {
        let is_json = shell_line::is_json(line);
        // Also behind a line that is refused: what was meant as the text of a job must not be taken for commands.
        let text = match shell_line::text_end(line) {
            Some(end) => match self.job_text(&end).await? {
                Some(text) => text,
                None => return Ok(false),
            },
            None => Ok(String::new()),
        };
        let (command, reason) = match shell_line::read(line) {
            Ok(None) => return self.say(PROMPT).await.map(|()| true),
            Ok(Some(ShellLine { reason, request })) => match request {
                ShellRequest::Quit => return Ok(false),
                ShellRequest::Hello { word } => return self.hello(&word).await,
                ShellRequest::Auth { token } => return self.auth(&token, is_json).await.map(|()| true),
                ShellRequest::Help { command } => return self.help(command.as_deref(), is_json).await.map(|()| true),
                ShellRequest::Run(command) => (command, reason),
            },
            Err(error) => return self.refuse(&error, is_json).await.map(|()| true),
        };
        let command = text.map(|text| with_job_text(command, text));
        match self.run_command(command, reason).await {
            Ok(answer) if is_json => self.json(&answer).await?,
            Ok(answer) => self.say(&format!("{}{PROMPT}", answer.text(WIDTH_DEFAULT))).await?,
            Err(error) => self.refuse(&error, is_json).await?,
        }
        Ok(true)
    }

    async fn run_command(
        &mut self,
        command: Result<Command, CommandError>,
        reason: Option<String>,
    ) -> Result<CommandAnswer, CommandError> {
        let command = command?;
        self.identify().await?;
        // Without a role there is nothing to be tricked into.
        if !command.access().only_views() && self.word.is_some() && self.caller.role().is_some() {
            return Err(self.unproven());
        }
        let _serving = self.connection.place().serve();
        let asking = Asking {
            caller: self.caller.clone(),
            reason: reason.unwrap_or_default(),
        };
        answer(&*self.peer.runner, &asking, command).await
    }

    async fn help(&mut self, command: Option<&str>, is_json: bool) -> io::Result<()> {
        match shell_line::help_text(command) {
            Ok(text) if is_json => self.json(&serde_json::json!({ "help": text })).await,
            Ok(text) => self.say(&format!("{text}{PROMPT}")).await,
            Err(error) => self.refuse(&error, is_json).await,
        }
    }

    /// Reads the text of a job, up to the line `end`; `None` if the session is over. A text that is too large is read to its end and refused,
    /// so that its lines are not taken for commands.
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
                Input::End => return self.no_end(end).await.map(|()| None),
            }
        }
        Ok(Some(match (bytes > JOB_TEXT_BYTES_MAX, is_text) {
            (true, _) => Err(JobText::unfit("job text", format!("{bytes} bytes"))),
            (_, false) => Err(JobText::unfit("job text", "bytes that are not UTF-8".to_owned())),
            _ => Ok(text),
        }))
    }

    async fn no_end(&mut self, end: &str) -> io::Result<()> {
        let found = format!("no line of nothing but `{end}` behind it, so nothing was done");
        self.say(&format!("{}\n", JobText::unfit("job text", found))).await
    }

    async fn too_long(&mut self) -> io::Result<()> {
        let found = format!("more than {LINE_BYTES_MAX} bytes; the connection is closed");
        let expected = format!("at most {LINE_BYTES_MAX} bytes in a line");
        let fault = Fault::new(
            ErrorCode::ShellLineTooLong,
            "line",
            found,
            expected,
            "submit a job with `peer submit FILE`",
        );
        self.say(&format!("{}\n", CommandError::invalid(fault))).await
    }

    async fn json(&mut self, body: &impl serde::Serialize) -> io::Result<()> {
        let text = serde_json::to_string(body).map_err(io::Error::other)?;
        self.say(&format!("{text}\n{PROMPT}")).await
    }

    async fn refuse(&mut self, error: &CommandError, is_json: bool) -> io::Result<()> {
        if is_json {
            return self.json(error).await;
        }
        self.say(&format!("{error}\n{PROMPT}")).await
    }

    async fn say(&mut self, text: &str) -> io::Result<()> {
        let write = async {
            self.output.write_all(printable(text).as_bytes()).await?;
            self.output.flush().await
        };
        timeout(WRITE_MAX, write)
            .await
            .map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "the client does not read"))?
    }

    /// The next line, or the end: of the input, or of the peer. The connection itself fails when it is silent for too long.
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

/// Somebody may have typed it, mistakes included. Other protocols begin with capitals (HTTP, SMTP, `CLIENT` of DICT), brackets or digits.
fn may_be_command(line: &str) -> bool {
    let first = line.trim_start().chars().next();
    first.is_none_or(|c| c.is_ascii_lowercase() || matches!(c, '#' | '?' | '-' | '\x1b'))
}

/// Reads one line of at most [`LINE_BYTES_MAX`]; never holds more.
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
    // Escape begins what arrow keys send.
    let is_typed = |c: char| !c.is_control() || matches!(c, '\t' | '\x1b');
    let text = text.filter(|text| text.chars().all(is_typed));
    Ok(text.map_or(Input::NotText, Input::Line))
}

/// Takes out the commands a telnet client may send (RFC 854: 255, a command, and for 251–254 an option).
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
    async fn a_line_one_byte_over_the_bound_is_too_long() {
        let mut fits = vec![b'a'; LINE_BYTES_MAX - 1];
        fits.push(b'\n');
        assert!(matches!(read_line(&mut &fits[..]).await.expect("reads"), Input::Line(_)));
        let over = vec![b'a'; LINE_BYTES_MAX + 1];
        assert_eq!(read_line(&mut &over[..]).await.expect("reads"), Input::TooLong);
    }

    #[test]
    fn what_other_protocols_begin_with_is_no_command() {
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
    async fn bytes_that_nobody_types_are_not_text() {
        for line in [&b"\x16\x03\x01\x02\n"[..], b"jobs\x07\n", b"\xc3\x28\n"] {
            assert_eq!(read_line(&mut &line[..]).await.expect("reads"), Input::NotText, "{line:?}");
        }
    }

    #[test]
    fn telnet_commands_are_left_out_even_when_cut() {
        assert_eq!(without_telnet(&[255, 253, 3, b'a', 255, 241, b'b']), b"ab");
        assert_eq!(without_telnet(&[b'a', 255, 253]), b"a");
        assert_eq!(without_telnet(&[b'a', 255]), b"a");
    }
}
