//! Entry point for the fuzz targets: decodes binlog bytes into changes.

use peer_replication::stream::ReaderEvent;
use peer_schema::row::Row;
use peer_schema::table::{SchemaId, SourceTable};

use crate::source::binlog::dump_feed::FeedItem;
use crate::source::binlog::event::Event;
use crate::source::binlog::offline::Decoder;
use crate::source::binlog::scope::Scope;

/// Decodes a stream of events and returns all row images for `table`. Stops at the first event that is refused. Each event in
/// `stream` consists of a type (1 byte), a length (2 bytes, little-endian) and a body.
pub fn changes_in(table: &SourceTable, stream: &[u8]) -> Vec<Row> {
    let mut decoder = Decoder::new(Scope::new(vec![(SchemaId(0), table.clone())]));
    let mut rows = Vec::new();
    let mut rest = stream;
    while let Some(([kind, low, high], behind)) = rest.split_first_chunk() {
        let length = usize::from(u16::from_le_bytes([*low, *high])).min(behind.len());
        let (body, next) = behind.split_at(length);
        rest = next;
        let Some(event) = event(*kind, body) else { break };
        match decoder.push_item(FeedItem::Event(event)) {
            Ok(first) => {
                let events = first.into_iter().chain(std::iter::from_fn(|| decoder.assembler.next_ready()));
                rows.extend(events.flat_map(|event| {
                    match event {
                        ReaderEvent::Changes { changes, .. } => changes
                            .into_iter()
                            .flat_map(|change| change.rows().cloned().collect::<Vec<_>>())
                            .collect(),
                        _ => Vec::new(),
                    }
                }));
            }
            Err(_) => break,
        }
    }
    rows
}

/// Builds an event with position 0, which marks it as having no checksum.
fn event(kind: u8, body: &[u8]) -> Option<Event> {
    let size = u32::try_from(19 + body.len()).ok()?;
    let mut bytes = vec![0, 0, 0, 0, kind, 1, 0, 0, 0];
    bytes.extend_from_slice(&size.to_le_bytes());
    bytes.extend_from_slice(&[0; 6]);
    bytes.extend_from_slice(body);
    Event::read(&bytes, false).ok()
}
