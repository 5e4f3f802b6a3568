//! Runs a query with many columns without the driver.
//!
//! The driver keeps one pooled buffer for each column of the widest result that it has read, and each of them later grows to the size
//! of the largest statement. The sixty columns of `SHOW REPLICA STATUS` would cost a sink about 60 MiB.

use std::collections::BTreeMap;
use std::sync::Arc;

use mysql_common::constants::Command;
use mysql_common::io::ParseBuf;
use mysql_common::packets::Column;
use mysql_common::proto::Text;
use mysql_common::row::{Row, RowDeserializer};

use crate::error::Error;
use crate::protocol::packet_socket::PacketSocket;

/// A row's values by column name, without those that are NULL.
pub(crate) type TextRow = BTreeMap<String, String>;

const OPERATION: &str = "a query";
/// MySQL's limits on columns and on replication channels.
const COLUMNS_MAX: u64 = 4096;
const ROWS_MAX: usize = 256;
/// First byte of the packet that ends a result. The driver negotiates `CLIENT_DEPRECATE_EOF`, so none follows the columns.
const END: u8 = 0xfe;

pub(crate) async fn run(packets: &mut PacketSocket, sql: &str) -> Result<Vec<TextRow>, Error> {
    let malformed = Error::lost(packets.address(), "the server's answer is malformed");
    packets
        .command(&[&[Command::COM_QUERY as u8], sql.as_bytes()].concat())
        .await?;
    let count = ParseBuf(&packets.read_response(OPERATION).await?).checked_eat_lenenc_int();
    let count = count
        .filter(|count| (1..=COLUMNS_MAX).contains(count))
        .ok_or(malformed.clone())?;
    let mut columns = Vec::new();
    for _ in 0..count {
        let column: std::io::Result<Column> = ParseBuf(&packets.read_response(OPERATION).await?).parse(());
        columns.push(column.map_err(|_| malformed.clone())?);
    }
    let columns: Arc<[Column]> = columns.into();
    let mut rows = Vec::new();
    while rows.len() <= ROWS_MAX {
        let packet = packets.read_response(OPERATION).await?;
        if packet.first() == Some(&END) {
            return Ok(rows);
        }
        let row = ParseBuf(&packet).parse::<RowDeserializer<(), Text>>(Arc::clone(&columns));
        let row: Row = row.map_err(|_| malformed.clone())?.into();
        let entry = |(index, column): (usize, &Column)| Some((column.name_str().into_owned(), row.get_opt(index)?.ok()?));
        rows.push(columns.iter().enumerate().filter_map(entry).collect());
    }
    Err(malformed)
}
