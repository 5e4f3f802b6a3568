//! Reorders the type letters of a large document's scalars from the server's search order into text order.
//!
//! Used by `json::text`. The copy selects the type of each scalar in a JSON document, encoded as one letter. A single
//! search for every scalar (`$**[0]`) makes the server eliminate duplicates, which takes 27 s for 700,000 scalars. Two separate
//! searches avoid that cost: one for array elements (`$**[*]`) and one for object members (`$**.*`). Each search visits the
//! containers in the order in which they begin, and lists a container's direct children before anything nested deeper.

use crate::row::error::ValueError;

/// Separates the type letters of array elements from those of object members.
pub const PARTS_MARK: u8 = b'|';

const TYPE_MISMATCH: ValueError = ValueError::Content("one type for each value in the JSON text");

struct Container {
    is_object: bool,
    scalars: usize,
}

/// Returns the type letters in text order. `letters` holds the letters of array elements, then `PARTS_MARK`, then those of object
/// members. `text` is an array or object as the server prints it.
///
/// # Errors
/// The number of letters differs from the number of scalars in the text.
pub(crate) fn in_text_order(text: &[u8], letters: &[u8]) -> Result<Vec<u8>, ValueError> {
    let mark = letters.iter().position(|letter| *letter == PARTS_MARK).ok_or(TYPE_MISMATCH)?;
    let cells = &letters[..mark];
    let members = &letters[mark + 1..];
    let (containers, places) = scan(text)?;
    let mut cells_taken = 0;
    let mut members_taken = 0;
    let mut next: Vec<usize> = Vec::with_capacity(containers.len());
    for container in &containers {
        let taken = if container.is_object {
            &mut members_taken
        } else {
            &mut cells_taken
        };
        next.push(*taken);
        *taken += container.scalars;
    }
    if (cells_taken, members_taken) != (cells.len(), members.len()) {
        return Err(TYPE_MISMATCH);
    }
    let letter = |place: usize| {
        let source = if containers[place].is_object { members } else { cells };
        next[place] += 1;
        source[next[place] - 1]
    };
    Ok(places.into_iter().map(letter).collect())
}

/// Returns the containers in the order in which they start, and the index of each scalar's parent container.
fn scan(text: &[u8]) -> Result<(Vec<Container>, Vec<usize>), ValueError> {
    let (mut containers, mut places): (Vec<Container>, Vec<usize>) = (Vec::new(), Vec::new());
    let mut open: Vec<usize> = Vec::new();
    let mut at = 0;
    while let Some(byte) = text.get(at) {
        let begin = at;
        at += 1;
        match byte {
            b'{' | b'[' => {
                open.push(containers.len());
                containers.push(Container {
                    is_object: *byte == b'{',
                    scalars: 0,
                });
                continue;
            }
            b'}' | b']' => {
                open.pop();
                continue;
            }
            b',' | b' ' => continue,
            b'"' => at = string_end(text, begin)?,
            _ => {
                let is_end = |byte: &u8| matches!(byte, b',' | b']' | b'}');
                at = text[begin..]
                    .iter()
                    .position(is_end)
                    .map_or(text.len(), |length| begin + length);
            }
        }
        if text.get(at) == Some(&b':') {
            at += 1;
            continue;
        }
        let place = *open.last().ok_or(TYPE_MISMATCH)?;
        containers[place].scalars += 1;
        places.push(place);
    }
    Ok((containers, places))
}

/// Returns the offset after the closing quote of the string that starts at `begin`.
fn string_end(text: &[u8], begin: usize) -> Result<usize, ValueError> {
    let mut at = begin + 1;
    loop {
        match text.get(at).ok_or(TYPE_MISMATCH)? {
            b'"' => return Ok(at + 1),
            b'\\' => at += 2,
            _ => at += 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn type_codes_are_sorted_into_text_order() {
        // MySQL 9.7.4 returns the array elements in the order 2, 3, 4, 6, and the object members in the order 1, 8, 7, 5.
        let text = br#"{"a": 1, "c": {"e": [], "f": {}, "x": 7}, "z": 8, "b\"]": [2, [3, 4], {"c": 5, "d": [6]}]}"#;
        assert_eq!(in_text_order(text, b"2346|1875").unwrap(), b"17823456");
        assert_eq!(
            in_text_order(br#"[1, {"a": [2, 3]}, [4, [5]], 6]"#, b"162345|").unwrap(),
            b"123456"
        );
        assert_eq!(
            in_text_order(br#"["a: b", "x\\", "\"", -1.5e3, null, {}]"#, b"ssbdn|").unwrap(),
            b"ssbdn"
        );
        assert_eq!(in_text_order(b"[]", b"|").unwrap(), b"");
        for (text, letters) in [
            (&b"[1]"[..], &b"|"[..]),
            (b"[1]", b"ii|"),
            (b"[1]", b"|i"),
            (b"1", b"i|"),
            (b"[\"a", b"s|"),
            (b"[1]", b"i"),
        ] {
            assert!(in_text_order(text, letters).is_err(), "{letters:?}");
        }
    }
}
