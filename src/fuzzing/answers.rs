//! Fuzz targets for the responses of MySQL servers and Kafka brokers.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use bytes::Bytes;
use peer_kafka::client::fuzz_entry::decode_responses;
use peer_kafka::state::MetaContent;
use peer_mysql::connector::Connector;
use peer_mysql::session::Session;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

use crate::config::job::parse_job;

static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime")
});

/// Runs the real login code and driver against a fake MySQL server. The input is everything that this server sends, starting with
/// its greeting.
pub(super) fn server(data: &[u8]) {
    let job = "name = 'j'\n[source]\nhost = '127.0.0.1'\nuser = 'u'\ntls = 'disabled'\n[sink]\nhost = 'target'\nuser = 'u'";
    let mut database = parse_job(job).expect("a valid job").source.endpoint;
    RUNTIME.block_on(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        database.port = listener.local_addr().expect("it is bound").port();
        let serving = async {
            let (mut socket, _) = listener.accept().await?;
            socket.write_all(data).await?;
            socket.shutdown().await?;
            tokio::io::copy(&mut socket, &mut tokio::io::sink()).await?;
            std::future::pending::<std::io::Result<()>>().await
        };
        let asking = async {
            Session::connect(&Connector::for_command().database(&database))
                .await?
                .rows::<(String, String)>("SHOW CREATE TABLE t")
                .await
        };
        tokio::select! {
            _ = serving => {}
            _ = asking => {}
        }
    });
}

/// Parses the input as a version byte followed by the body of a Kafka response, and also as the records of a meta topic.
pub(super) fn kafka(data: &[u8]) {
    let Some((&version, body)) = data.split_first() else { return };
    let body = Bytes::copy_from_slice(body);
    decode_responses((version % 18).into(), &body);
    let meta = MetaContent::from(BTreeMap::from(
        ["fence", "progress", "tables"].map(|key| (key.to_owned(), body.clone())),
    ));
    let _ = (meta.fence(), meta.progress(), meta.partitions());
}
