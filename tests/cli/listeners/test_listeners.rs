//! The real HTTP listener and the real shell on free ports.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use peer::api::connection::ListenSocket;
use peer::api::local_callers::LocalCallers;
use peer::api::{http, shell};
use peer::commands::CommandRunner;
use peer_cluster::health::JobPhase;
use peer_flow::metrics::Metrics;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;

use super::scripted::ScriptedCluster;
use crate::support::control_clock::within;
use crate::support::peers::peer_command;

/// Both listeners, closed at the end of the test.
pub struct TestListeners {
    pub http: SocketAddr,
    pub shell: SocketAddr,
    stop: CancellationToken,
    tasks: Vec<tokio::task::JoinHandle<std::io::Result<()>>>,
}

impl TestListeners {
    pub async fn open() -> Self {
        Self::with(ScriptedCluster::new(u32::MAX, JobPhase::Streaming)).await
    }

    pub async fn with(runner: ScriptedCluster) -> Self {
        let stop = CancellationToken::new();
        let runner: Arc<dyn CommandRunner> = Arc::new(runner);
        let web = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let line = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (http, shell) = (web.local_addr().unwrap(), line.local_addr().unwrap());
        let (_, metrics) = Metrics::detached();
        let tasks = vec![
            tokio::spawn(http::serve(
                ListenSocket::Tcp(web),
                LocalCallers::new(None),
                Arc::clone(&runner),
                metrics,
                stop.clone(),
            )),
            tokio::spawn(shell::serve(
                ListenSocket::Tcp(line),
                LocalCallers::new(None),
                runner,
                stop.clone(),
            )),
        ];
        Self {
            http,
            shell,
            stop,
            tasks,
        }
    }

    pub async fn close(self) {
        self.stop.cancel();
        for task in self.tasks {
            within(Duration::from_secs(8), "the listener closes", task)
                .await
                .unwrap()
                .unwrap();
        }
    }

    pub async fn ask(&self, method: &str, path: &str, body: &str) -> (u16, String) {
        self.request_with(method, path, "", body).await
    }

    /// The same with these header lines.
    pub async fn request_with(&self, method: &str, path: &str, headers: &str, body: &str) -> (u16, String) {
        let text = format!(
            "{method} {path} HTTP/1.1\r\n{headers}Host: {}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
            self.http,
            body.len()
        );
        let answer = shell_session(self.http, text.as_bytes()).await;
        let (head, body) = answer.split_once("\r\n\r\n").expect("an HTTP answer");
        (head[9..12].parse().unwrap(), body.to_owned())
    }

    pub async fn json(&self, method: &str, path: &str, body: &str) -> (u16, Value) {
        let (status, body) = self.ask(method, path, body).await;
        (
            status,
            serde_json::from_str(&body).unwrap_or_else(|error| panic!("{error}: {body}")),
        )
    }

    /// The shell's whole answer to `input`, prompts included, from a client that reads the greeting and repeats its word first.
    pub async fn nc(&self, input: &str) -> String {
        let stream = TcpStream::connect(self.shell).await.unwrap();
        let mut stream = BufReader::new(stream);
        let mut greeting = String::new();
        stream.read_line(&mut greeting).await.unwrap();
        let word = greeting.split(shell::HELLO).nth(1).unwrap().split('`').next().unwrap();
        let mut prompts = vec![0; 2 * shell::PROMPT.len()];
        stream.write_all(format!("hello {word}\n").as_bytes()).await.unwrap();
        stream.read_exact(&mut prompts).await.unwrap();
        greeting + shell::PROMPT + &exchange(stream, input.as_bytes()).await
    }

    /// The shell's whole answer to a program that sends and does not read.
    pub async fn send_without_hello(&self, input: &[u8]) -> String {
        shell_session(self.shell, input).await
    }
}

/// Sends `input` and reads until the other side closes.
async fn shell_session(address: SocketAddr, input: &[u8]) -> String {
    exchange(TcpStream::connect(address).await.unwrap(), input).await
}

async fn exchange(stream: impl AsyncRead + AsyncWrite, input: &[u8]) -> String {
    let (mut read, mut write) = tokio::io::split(stream);
    let sent = async {
        // A refused line closes the connection while the rest is on its way.
        let _ = write.write_all(input).await;
        write
    };
    let mut bytes = Vec::new();
    let received = async {
        let _ = read.read_to_end(&mut bytes).await;
    };
    // Well before an idle connection times out.
    let exchange = async { tokio::join!(sent, received) };
    let (_write, ()) = within(Duration::from_secs(20), "the listener closes the connection", exchange).await;
    String::from_utf8(bytes).unwrap()
}

/// Runs `peer WORDS FILE FLAGS` on a file with this text; on a thread of its own: the listeners run on the test's.
pub async fn peer_with_file(listeners: &TestListeners, words: &[&str], text: &str, flags: &[&str]) -> (i32, String, String) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), text).unwrap();
    let mut command = peer_command();
    command.args(["--address", &listeners.http.to_string()]).args(words);
    command.arg(file.path()).args(flags);
    let output = tokio::task::spawn_blocking(move || command.output().unwrap()).await.unwrap();
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}
