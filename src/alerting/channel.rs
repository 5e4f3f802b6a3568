//! Hands one notification to a program, a web server or a mail server. It tries once; `notifier` repeats.

use std::process::Stdio;
use std::time::Duration;

use http_body_util::{BodyExt, Limited};
use hyper::Request;
use hyper::client::conn::http1::handshake;
use hyper::header::{CONTENT_TYPE, HOST, USER_AGENT};
use hyper_util::rt::TokioIo;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use serde_json::Value;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use crate::alerting::connection::{DeliveryError, connect, secret_of};
use crate::alerting::smtp;
use crate::config::receivers::{ReceiverChannel, ReceiverServer, SECRET_PLACEHOLDER, WebhookConfig};
use crate::core::alert::notification::AlertNotification;

/// How long one attempt may take, and thus how long another peer waits for its turn. Mail servers delay their greeting by seconds; a guess.
const SEND_TIME_MAX: Duration = Duration::from_secs(20);
/// The longest answer that is searched for an error code.
const ANSWER_BYTES_MAX: usize = 64 << 10;

/// Returns when the receiver has accepted the notification.
pub(super) async fn send(channel: &ReceiverChannel, notification: &AlertNotification, now_ms: u64) -> Result<(), DeliveryError> {
    let sent = async {
        match channel {
            ReceiverChannel::Command(program, arguments) => run(program, arguments, notification).await,
            ReceiverChannel::Http(server, webhook) => post(server, webhook, notification).await,
            ReceiverChannel::Mail(server, mail) => smtp::send(server, mail, notification, now_ms).await,
        }
    };
    timeout(SEND_TIME_MAX, sent).await?
}

async fn run(program: &str, arguments: &[String], notification: &AlertNotification) -> Result<(), DeliveryError> {
    // The environment of a peer may hold the passwords of databases.
    let mut child = Command::new(program)
        .args(arguments)
        .env_clear()
        .envs(std::env::var_os("PATH").map(|path| ("PATH", path)))
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .process_group(0)
        .spawn()?;
    let mut group = ProcessGroup(child.id());
    if let Some(mut input) = child.stdin.take() {
        // A program need not read its input: its exit code decides.
        drop(input.write_all((notification.to_json() + "\n").as_bytes()).await);
    }
    let status = child.wait().await?;
    group.0.take();
    status.success().then_some(()).ok_or(DeliveryError::Exit(status))
}

/// Kills a command that is given up, with all that it started. It holds `None` once the command has ended.
struct ProcessGroup(Option<u32>);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        if let Some(leader) = self.0 {
            // It fails only if they have all ended.
            let _ = killpg(Pid::from_raw(leader.cast_signed()), Signal::SIGKILL);
        }
    }
}

async fn post(server: &ReceiverServer, webhook: &WebhookConfig, notification: &AlertNotification) -> Result<(), DeliveryError> {
    let secret = secret_of(server)?;
    let mut request = Request::post(webhook.target.replace(SECRET_PLACEHOLDER, &secret));
    for (name, value) in &webhook.headers {
        request = request.header(name, value.replace(SECRET_PLACEHOLDER, &secret));
    }
    for (name, default) in [
        (HOST, webhook.authority.as_str()),
        (CONTENT_TYPE, "application/json"),
        (USER_AGENT, "peer"),
    ] {
        if request.headers_ref().is_some_and(|headers| !headers.contains_key(&name)) {
            request = request.header(name, default);
        }
    }
    let request = request.body(match &webhook.body {
        Some(template) => notification.render(template, &secret),
        None => notification.to_json(),
    })?;
    let (mut sender, connection) = handshake(TokioIo::new(connect(server).await?)).await?;
    let _connection = AbortOnDropHandle::new(tokio::spawn(connection));
    let (head, body) = sender.send_request(request).await?.into_parts();
    let body = match Limited::new(body, ANSWER_BYTES_MAX)
        .collect()
        .await
        .map_err(|error| error.downcast::<hyper::Error>())
    {
        // An answer that breaks off may have been a refusal. An oversized body is not searched for an error code.
        Err(Ok(broken)) => return Err((*broken).into()),
        whole => whole.ok(),
    };
    let answer: Option<Value> = body.and_then(|body| serde_json::from_slice(&body.to_bytes()).ok());
    // DingTalk and WeCom refuse with status 200 and an `errcode`.
    let code = match answer.and_then(|answer| answer["errcode"].as_i64()) {
        _ if !head.status.is_success() => format!("status {}", head.status),
        None | Some(0) => return Ok(()),
        Some(code) => format!("errcode {code}"),
    };
    Err(DeliveryError::Refused { step: "POST", code })
}
