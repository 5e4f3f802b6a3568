//! Connects through the HTTP proxy that `HTTPS_PROXY` names (RFC 9110 section 9.3.6).
//!
//! The variables are parsed by the HTTP client of webhooks, so that they mean the same for both. An error never contains the
//! proxy's URL, which may hold a password.

use std::net::SocketAddr;
use std::{env, io};

use data_encoding::BASE64;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use ureq::http::StatusCode;
use ureq::{Proxy, ProxyProtocol};

const RESPONSE_BYTES_MAX: usize = 16 * 1024;

/// Returns the URL of the proxy; `None` if there is none, or if `to` is a loopback address or is listed in `NO_PROXY`.
pub(super) fn url_for(to: SocketAddr) -> Option<String> {
    let uri = format!("https://{to}").parse().ok()?;
    if to.ip().is_loopback() || Proxy::try_from_env().is_some_and(|proxy| proxy.is_no_proxy(&uri)) {
        return None;
    }
    let mut urls = ["HTTPS_PROXY", "https_proxy"]
        .into_iter()
        .filter_map(|name| env::var(name).ok());
    urls.find(|url| !url.is_empty())
}

pub(super) async fn connect(url: &str, to: SocketAddr) -> io::Result<TcpStream> {
    let proxy = Proxy::new(url).ok().filter(|proxy| proxy.protocol() == ProxyProtocol::Http);
    let proxy = proxy.ok_or_else(|| io::Error::other("the variable is not an http:// URL"))?;
    let mut stream = TcpStream::connect(format!("{}:{}", proxy.host(), proxy.port())).await?;
    stream.write_all(request(&proxy, to).as_bytes()).await?;
    let mut response = Vec::new();
    while !response.ends_with(b"\r\n\r\n") && response.len() < RESPONSE_BYTES_MAX {
        response.push(stream.read_u8().await?);
    }
    match status(&response) {
        Some(status) if status.is_success() => Ok(stream),
        Some(status) => Err(io::Error::other(format!("the proxy answered {status}"))),
        None => Err(io::Error::other("the proxy's response is not HTTP")),
    }
}

fn request(proxy: &Proxy, to: SocketAddr) -> String {
    let authorization = proxy.username().map_or_else(String::new, |user| {
        let credentials = format!("{user}:{}", proxy.password().unwrap_or_default());
        format!("Proxy-Authorization: Basic {}\r\n", BASE64.encode(credentials.as_bytes()))
    });
    format!("CONNECT {to} HTTP/1.1\r\nHost: {to}\r\n{authorization}\r\n")
}

fn status(response: &[u8]) -> Option<StatusCode> {
    let code = response.strip_prefix(b"HTTP/1.")?.split(u8::is_ascii_whitespace).nth(1)?;
    StatusCode::from_bytes(code).ok()
}
