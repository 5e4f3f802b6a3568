//! The files of the web page (`src/page`), served from the binary.
//!
//! The files are the same for all users and contain no cluster data: the page calls `/v1` like any other client. Browsers request
//! `/` on every visit. All other paths contain a digest of the files, so browsers can cache them indefinitely.

use std::collections::BTreeMap;
use std::io::Read;
use std::sync::LazyLock;

use axum::Router;
use axum::body::Bytes;
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use data_encoding::HEXLOWER;
use flate2::Compression;
use flate2::read::GzEncoder;
use sha2::{Digest, Sha256};

/// Name and text of each file, listed by `build.rs`.
const SOURCES: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/page_files.rs"));
const INDEX: &str = "index.html";

/// The Content Security Policy. The page may load only its own files and connect only to its peer, and it cannot be framed.
/// Trusted Types make the browser refuse to parse any string as HTML, except lit-html's constant templates.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      form-action 'none'; base-uri 'none'; frame-ancestors 'none'; \
                      require-trusted-types-for 'script'; trusted-types lit-html";

/// The files by their paths. They are compressed at the first request.
static FILES: LazyLock<BTreeMap<String, PageFile>> = LazyLock::new(|| {
    let digest = SOURCES
        .iter()
        .fold(Sha256::new(), |hash, (name, text)| hash.chain_update(name).chain_update(text));
    let folder = format!("ui/{}", HEXLOWER.encode(&digest.finalize()[..6]));
    let file = |&(name, text): &(&'static str, &'static str)| match name {
        INDEX => ("/".to_owned(), PageFile::new(name, index(text, &folder).into())),
        _ => (format!("/{folder}/{name}"), PageFile::new(name, text.into())),
    };
    SOURCES.iter().map(file).collect()
});

pub(crate) fn routes() -> Router {
    Router::new().route("/", get(serve)).route("/ui/{*file}", get(serve))
}

async fn serve(uri: Uri, headers: HeaderMap) -> Response {
    let encodings = headers.get(header::ACCEPT_ENCODING).and_then(|value| value.to_str().ok());
    let accepts_gzip = encodings.is_some_and(|all| all.split(',').any(|encoding| encoding.trim() == "gzip"));
    match FILES.get(uri.path()) {
        Some(file) => file.response(accepts_gzip),
        None => StatusCode::NOT_FOUND.into_response(),
    }
}

/// Rewrites the index page's links to point into `folder`, and adds a preload link for each JavaScript module, so that the
/// browser fetches all modules at once.
fn index(text: &str, folder: &str) -> String {
    let modules = SOURCES.iter().filter(|(name, _)| name.ends_with(".js"));
    let links: Vec<String> = modules
        .map(|(name, _)| format!("<link rel=\"modulepreload\" href=\"./{name}\">"))
        .collect();
    text.replace("<!-- modules -->", &links.concat())
        .replace("\"./", &format!("\"{folder}/"))
}

struct PageFile {
    name: &'static str,
    plain: Bytes,
    gzip: Bytes,
}

impl PageFile {
    fn new(name: &'static str, plain: Bytes) -> Self {
        let mut gzip = Vec::new();
        let mut encoder = GzEncoder::new(&plain[..], Compression::default());
        encoder.read_to_end(&mut gzip).expect("memory can be read");
        Self {
            name,
            plain,
            gzip: gzip.into(),
        }
    }

    fn response(&self, accepts_gzip: bool) -> Response {
        let caching = match self.name {
            INDEX => "no-cache",
            _ => "public, max-age=31536000, immutable",
        };
        let headers = [
            (header::CONTENT_TYPE, self.content_type()),
            (header::CACHE_CONTROL, caching),
            (header::VARY, "accept-encoding"),
            (header::CONTENT_SECURITY_POLICY, POLICY),
            (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
            // Isolate this window from any page that opened it. Otherwise that page could navigate the window to a different job
            // just before the operator clicks.
            (header::HeaderName::from_static("cross-origin-opener-policy"), "same-origin"),
        ];
        if accepts_gzip {
            (headers, [(header::CONTENT_ENCODING, "gzip")], self.gzip.clone()).into_response()
        } else {
            (headers, self.plain.clone()).into_response()
        }
    }

    fn content_type(&self) -> &'static str {
        match self.name.rsplit('.').next() {
            Some("html") => "text/html; charset=utf-8",
            Some("js") => "text/javascript; charset=utf-8",
            Some("css") => "text/css; charset=utf-8",
            Some("svg") => "image/svg+xml",
            _ => "text/plain; charset=utf-8",
        }
    }
}
