//! Splits a large transaction into parts that fit the link's frames.
//!
//! Used by `actors::source::inbox`. Only transactions are split here. A large chunk is split by the code that reads it, because
//! each chunk's key range must match its rows.

use peer_replication::stream::TxnPart;
use peer_replication::wire::change_bytes;
use peer_schema::row::Change;

/// Splits a transaction into ordered parts. Each part has at most `bytes_max` bytes of changes, unless it consists of a single
/// larger change.
pub(crate) fn split(mut part: TxnPart, bytes_max: usize) -> Vec<TxnPart> {
    let changes = std::mem::take(&mut part.changes);
    let mut pieces: Vec<Vec<Change>> = Vec::new();
    let mut piece_bytes = usize::MAX;
    for change in changes {
        let bytes = change_bytes(&change);
        if piece_bytes.saturating_add(bytes) > bytes_max {
            pieces.push(Vec::new());
            piece_bytes = 0;
        }
        piece_bytes += bytes;
        if let Some(piece) = pieces.last_mut() {
            piece.push(change);
        }
    }
    if pieces.is_empty() {
        return vec![part];
    }
    let last = pieces.len() - 1;
    let mut details = part.details.take();
    let piece_of = |(at, changes): (usize, Vec<Change>)| TxnPart {
        details: details.as_mut().map(|details| Box::new(details.take_front(changes.len()))),
        changes,
        is_first: part.is_first && at == 0,
        is_last: part.is_last && at == last,
        ..part.clone()
    };
    pieces.into_iter().enumerate().map(piece_of).collect()
}

#[cfg(test)]
mod tests {
    use peer_replication::stream::TransactionId;
    use peer_schema::row::Row;
    use peer_schema::table::SchemaId;

    use super::*;

    fn txn(rows: usize, bytes: usize) -> TxnPart {
        let insert = Change::Insert {
            table: SchemaId(0),
            after: Row(vec![0; bytes].into()),
        };
        let gtid = TransactionId::parse("01010101-0101-0101-0101-010101010101:1").unwrap();
        TxnPart::whole(gtid, vec![insert; rows])
    }

    #[test]
    fn split_keeps_order_and_marks_ends() {
        let whole = txn(10, 84);
        let parts = split(whole.clone(), 250);
        assert_eq!(
            parts.iter().map(|part| part.changes.len()).collect::<Vec<_>>(),
            [2, 2, 2, 2, 2]
        );
        assert_eq!(
            parts.iter().map(|part| part.is_first).collect::<Vec<_>>(),
            [true, false, false, false, false]
        );
        assert_eq!(
            parts.iter().map(|part| part.is_last).collect::<Vec<_>>(),
            [false, false, false, false, true]
        );
        assert_eq!(
            parts.into_iter().flat_map(|part| part.changes).collect::<Vec<_>>(),
            whole.changes
        );
    }

    #[test]
    fn splitting_a_middle_part_adds_no_transaction_boundaries() {
        let middle = TxnPart {
            is_first: false,
            is_last: false,
            ..txn(4, 84)
        };
        assert!(split(middle, 100).iter().all(|part| !part.is_first && !part.is_last));
    }

    #[test]
    fn small_or_indivisible_part_is_not_split() {
        assert_eq!(split(txn(2, 10), 1000).len(), 1);
        assert_eq!(split(txn(1, 10_000), 1000).len(), 1);
        assert_eq!(split(txn(0, 0), 0).len(), 1);
    }
}
