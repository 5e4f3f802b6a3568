//! Submits one plain-text mail to a relay: RFC 5321, with STARTTLS (RFC 3207) and AUTH PLAIN or LOGIN (RFC 4954).

use std::time::{Duration, UNIX_EPOCH};

use data_encoding::BASE64;
use peer_cluster::alert::AlertNotification;
use peer_schema::printable::one_line;
use peer_schema::stable_hash::hash64;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tracing::warn;

use crate::alerting::connection::{DeliveryError, ReceiverStream, connect, encrypt, secret_of};
use crate::config::receivers::{MailConfig, ReceiverServer, ReceiverTls};

/// The longest reply that is read: 32 lines of the 512 bytes that RFC 5321 allows.
const REPLY_BYTES_MAX: u64 = 16 << 10;
/// The first digit of a reply that accepts a command.
const DONE: u16 = 2;
/// The first digit of a reply that asks for more.
const CONTINUE: u16 = 3;

/// Sends the mail, and returns once the server has accepted the mail for at least one recipient.
pub(super) async fn send(
    server: &ReceiverServer,
    mail: &MailConfig,
    notification: &AlertNotification,
    now_ms: u64,
) -> Result<(), DeliveryError> {
    let domain = mail.from.rsplit('@').next().unwrap_or_default();
    let hello = format!("EHLO {domain}");
    let mut session = Session(BufReader::new(connect(server).await?));
    session.reply("the connection", DONE).await?;
    if server.tls == ReceiverTls::StartTls {
        session.command("EHLO", &hello, DONE).await?;
        session.command("STARTTLS", "STARTTLS", DONE).await?;
        // Discard the read buffer, so that plaintext received before the handshake is not mistaken for encrypted data.
        session = Session(BufReader::new(encrypt(server, session.0.into_inner()).await?));
    }
    let extensions = session.command("EHLO", &hello, DONE).await?;
    if let Some(user) = &mail.user {
        session.log_in(&extensions, user, &secret_of(server)?).await?;
    }
    session.command("MAIL", &format!("MAIL FROM:<{}>", mail.from), DONE).await?;
    session.send_recipients(&mail.to).await?;
    session.command("DATA", "DATA", CONTINUE).await?;
    session
        .command("the message", &message(mail, domain, notification, now_ms), DONE)
        .await?;
    // The mail has already been accepted, so a failed `QUIT` does not matter.
    drop(session.write("QUIT").await);
    Ok(())
}

/// Formats the mail. The body is a single line that begins with a bracket, so it needs no dot-stuffing.
fn message(mail: &MailConfig, domain: &str, notification: &AlertNotification, now_ms: u64) -> String {
    let date = httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_millis(now_ms)).replace("GMT", "+0000");
    let from = &mail.from;
    let to = mail.to.join(",\r\n ");
    let title = one_line(notification.title());
    let text = one_line(notification.text());
    let id = hash64(&[to.as_bytes(), text.as_bytes()]);
    format!(
        "Date: {date}\r\nFrom: {from}\r\nTo: {to}\r\nSubject: {title}\r\nMessage-ID: <{now_ms}.{id:x}@{domain}>\r\n\
         Auto-Submitted: auto-generated\r\n\r\n{text}\r\n."
    )
}

struct Session(BufReader<ReceiverStream>);

impl Session {
    /// Sends `RCPT TO` for each recipient. Fails only if all are rejected, so that one obsolete mailbox does not prevent
    /// delivery to the others.
    async fn send_recipients(&mut self, recipients: &[String]) -> Result<(), DeliveryError> {
        let mut refused = 0;
        for address in recipients {
            match self.command("RCPT", &format!("RCPT TO:<{address}>"), DONE).await {
                Ok(_) => {}
                Err(error @ DeliveryError::Refused { .. }) if refused + 1 < recipients.len() => {
                    refused += 1;
                    warn!(%address, %error, "a recipient was refused; the alert is sent to the other recipients");
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    async fn log_in(&mut self, extensions: &str, user: &str, password: &str) -> Result<(), DeliveryError> {
        let last = if extensions.to_ascii_uppercase().contains(" PLAIN") {
            format!("AUTH PLAIN {}", BASE64.encode(format!("\0{user}\0{password}").as_bytes()))
        } else {
            self.command("AUTH", "AUTH LOGIN", CONTINUE).await?;
            self.command("AUTH", &BASE64.encode(user.as_bytes()), CONTINUE).await?;
            BASE64.encode(password.as_bytes())
        };
        self.command("AUTH", &last, DONE).await.map(drop)
    }

    /// Sends a command line, and reads the reply. Errors quote `step` instead of the line, because the line may contain a
    /// password.
    async fn command(&mut self, step: &'static str, line: &str, expected: u16) -> Result<String, DeliveryError> {
        self.write(line).await?;
        self.reply(step, expected).await
    }

    async fn write(&mut self, line: &str) -> std::io::Result<()> {
        self.0.write_all(format!("{line}\r\n").as_bytes()).await?;
        self.0.flush().await
    }

    async fn reply(&mut self, step: &'static str, expected: u16) -> Result<String, DeliveryError> {
        let mut input = (&mut self.0).take(REPLY_BYTES_MAX);
        let mut reply = String::new();
        let mut line_at = 0;
        while input.read_line(&mut reply).await? > 0 && reply.as_bytes().get(line_at + 3) == Some(&b'-') {
            line_at = reply.len();
        }
        let code = match reply.get(line_at..line_at + 3).and_then(|code| code.parse::<u16>().ok()) {
            Some(code) if code / 100 == expected => return Ok(reply),
            Some(code) => format!("code {code}"),
            None => "an invalid SMTP reply".to_owned(),
        };
        Err(DeliveryError::Refused { step, code })
    }
}
