//! Servers that are not supported: a fake server that says what MariaDB 10.4 and MySQL 5.6 say, and nothing more.

use peer_mysql::connector::Connector;
use peer_mysql::preflight::check_source;
use peer_mysql::sink::preflight::check_target;
use peer_replication::check::{CheckPart, CheckRequest};
use peer_replication::diagnostic::{Diagnostic, Severity};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::fixture::{CheckFixture, now_us};

/// A text with its length in front, as the protocol has it; short ones only.
fn length_prefixed(text: &str) -> Vec<u8> {
    let mut bytes = vec![u8::try_from(text.len()).unwrap()];
    bytes.extend(text.as_bytes());
    bytes
}

async fn send(stream: &mut TcpStream, number: u8, payload: &[u8]) {
    let length = u32::try_from(payload.len()).unwrap().to_le_bytes();
    let packet = [&length[..3], &[number], payload].concat();
    stream.write_all(&packet).await.unwrap();
}

/// The payload of the next packet; `None`: the client has gone.
async fn receive(stream: &mut TcpStream) -> Option<Vec<u8>> {
    let mut head = [0; 4];
    stream.read_exact(&mut head).await.ok()?;
    let length = usize::from(head[0]) | usize::from(head[1]) << 8 | usize::from(head[2]) << 16;
    let mut payload = vec![0; length];
    stream.read_exact(&mut payload).await.ok()?;
    Some(payload)
}

const DONE: [u8; 7] = [0, 0, 0, 2, 0, 0, 0];
const END: [u8; 5] = [0xfe, 0, 0, 2, 0];

async fn serve(mut stream: TcpStream, version: &'static str, has_uuid: bool) {
    // Protocol 4.1, secure connection, plugins, transactions, schemas at login; no TLS.
    let greeting = [
        &[10][..],
        version.as_bytes(),
        &[0, 1, 0, 0, 0],
        b"12345678\0",
        &[0x08, 0xa2, 33, 2, 0, 0x0a, 0x00, 21],
        &[0; 10],
        b"123456789012\0mysql_native_password\0",
    ]
    .concat();
    send(&mut stream, 0, &greeting).await;
    let Some(_login) = receive(&mut stream).await else { return };
    send(&mut stream, 2, &DONE).await;
    while let Some(command) = receive(&mut stream).await {
        let text = String::from_utf8_lossy(&command[1..]).into_owned();
        if command[0] != 3 {
            return;
        }
        if text.contains("server_uuid") && !has_uuid {
            let error = [
                &[0xff][..],
                &1193_u16.to_le_bytes(),
                b"#HY000Unknown system variable 'server_uuid'",
            ]
            .concat();
            send(&mut stream, 1, &error).await;
            continue;
        }
        let values: Vec<&str> = text
            .split(',')
            .map(|column| if column.contains("VERSION()") { version } else { "28800" })
            .collect();
        send(&mut stream, 1, &[u8::try_from(values.len()).unwrap()]).await;
        let mut number = 2;
        for _ in &values {
            let names = [
                length_prefixed("def"),
                length_prefixed(""),
                length_prefixed(""),
                length_prefixed(""),
                length_prefixed("c"),
                length_prefixed(""),
            ]
            .concat();
            let column = [&names[..], &[12, 33, 0, 255, 0, 0, 0, 253, 0, 0, 0, 0, 0]].concat();
            send(&mut stream, number, &column).await;
            number += 1;
        }
        send(&mut stream, number, &END).await;
        let row: Vec<u8> = values.iter().flat_map(|value| length_prefixed(value)).collect();
        send(&mut stream, number + 1, &row).await;
        send(&mut stream, number + 2, &END).await;
    }
}

async fn fake_server(version: &'static str, has_uuid: bool) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream, version, has_uuid));
        }
    });
    port
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn unsupported_server_reports_only_its_version() {
    let fixture = CheckFixture::new("unsupported").await;
    for (version, has_uuid) in [("10.4.34-MariaDB", false), ("5.6.51-log", true)] {
        let port = fake_server(version, has_uuid).await;
        let mut spec = fixture.spec.clone();
        (spec.source.endpoint.port, spec.sink.endpoint_mut().port) = (port, port);
        let source = check_source(
            &Connector::for_command(),
            &CheckRequest::new(CheckPart::Source, &spec),
            &now_us,
        )
        .await
        .unwrap();
        let (sink, question) = (spec.sink.as_mysql().unwrap(), CheckRequest::new(CheckPart::Target, &spec));
        let target = check_target(&Connector::for_command(), sink, &question, &now_us)
            .await
            .unwrap();
        for findings in [source.findings, target.findings] {
            let about_server = |finding: &&Diagnostic| finding.severity == Severity::Fail && finding.code != "PEER1365";
            let bad: Vec<&Diagnostic> = findings.iter().filter(about_server).collect();
            assert_eq!(bad.len(), 1, "{bad:#?}");
            println!(
                "{} {}: {}, expected {}",
                bad[0].code, bad[0].object, bad[0].found, bad[0].expected
            );
            assert_eq!(
                (
                    bad[0].code.to_string().as_str(),
                    bad[0].found.reveal(),
                    bad[0].expected.as_str()
                ),
                ("PEER1352", version, "MySQL 5.7 or later, or MariaDB 10.6 or later")
            );
        }
    }
}
