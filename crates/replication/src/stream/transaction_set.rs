//! Sets of executed transactions: parse, print, add, subtract, compare.
//!
//! The same set operations serve all three forms of a position (docs/algorithms/positions.md). Each form is written as its server
//! would print it:
//!
//! | form | a transaction | a set |
//! |---|---|---|
//! | MySQL GTIDs | `UUID:7`, `UUID:tag:7` | `UUID:1-7:9` |
//! | MariaDB GTIDs | `0-1-7` | `0-1-7` is everything up to there; `0-1-9..12` is a range |
//! | file and offset | `binlog.000003:157`, where it begins | `binlog.000003:990` is everything before; `FILE:157..FILE:990` is a range |

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{Hash, Hasher};

use bincode::{Decode, Encode};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::stream::binlog_position::BinlogPosition;

const FORMS: &str = "`UUID:NUMBER`, `DOMAIN-SERVER-NUMBER` or `FILE:OFFSET`";
/// Longest tag in characters (MySQL 8.3 and later).
const TAG_CHARACTERS_MAX: usize = 32;
/// Largest transaction number that the server assigns, 2^63 - 2.
const NUMBER_MAX: u64 = (1 << 63) - 2;
/// The number of low bits that hold the offset when a file and offset are packed into one number; the high bits hold the file
/// number. This allows files of up to 128 GiB.
const OFFSET_BITS: u32 = 37;
/// The maximum length in bytes of a binary log base name. A `Fingerprint` has up to three such names, and must fit in the
/// `fingerprint` column on the target.
const LOG_NAME_BYTES_MAX: usize = 128;

/// The text is not a valid GTID or GTID set. Nothing was changed; the user must correct the text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid GTID: expected {expected}, found `{found}`")]
pub struct PositionError {
    pub expected: &'static str,
    /// The invalid text, truncated to 80 characters.
    pub found: String,
}

impl PositionError {
    fn new(expected: &'static str, found: &str) -> Self {
        Self {
            expected,
            found: found.chars().take(80).collect(),
        }
    }
}

/// How a source identifies its transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PositionForm {
    /// MySQL with `gtid_mode = ON`.
    Gtids,
    /// MariaDB's GTIDs.
    Domains,
    /// MySQL without GTIDs: a binary log file and an offset.
    File,
}

/// A sequence in which transactions are numbered.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub enum SourceId {
    /// A MySQL server's UUID in big-endian bytes, and the GTID tag in lower case (empty if there is no tag).
    Server { uuid: [u8; 16], tag: String },
    /// The transactions of one MariaDB server in one replication domain.
    Domain { domain: u32, server_id: u32 },
    /// The bytes of the binary log files with this base name.
    Log(String),
}

/// The identifier of a transaction. On a source without GTIDs, this is the binlog position at which the transaction begins.
#[derive(Clone, Debug, Encode)]
pub struct TransactionId {
    pub source: SourceId,
    /// The transaction's sequence number, starting at 1.
    pub number: u64,
    /// The count of sequence numbers immediately before and after `number` that are unused, or whose transactions do not concern
    /// the job. They are added to a set together with the GTID, so that applied transactions form one contiguous interval.
    /// Padding is not part of the GTID's identity.
    pub padding: (u64, u64),
}

/// A set of transactions, stored per source as inclusive intervals in ascending order. The intervals neither overlap nor
/// touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TransactionSet {
    intervals: BTreeMap<SourceId, Vec<(u64, u64)>>,
}

impl SourceId {
    pub fn form(&self) -> PositionForm {
        match self {
            Self::Server { .. } => PositionForm::Gtids,
            Self::Domain { .. } => PositionForm::Domains,
            Self::Log(_) => PositionForm::File,
        }
    }

    /// The `server_uuid` in a MySQL GTID; `None` for the other forms.
    pub fn server_uuid(&self) -> Option<String> {
        let Self::Server { uuid, .. } = self else { return None };
        let uuid = *uuid;
        let tag = String::new();
        Some(Self::Server { uuid, tag }.to_string())
    }

    /// Whether the two sources are equal apart from their tags.
    pub(crate) fn is_same_server(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Server { uuid, .. }, Self::Server { uuid: other, .. }) => uuid == other,
            _ => self == other,
        }
    }

    /// Returns the length in bytes of the tag or log name, which is stored on the heap.
    pub(crate) fn heap_bytes(&self) -> usize {
        match self {
            Self::Server { tag: text, .. } | Self::Log(text) => text.len(),
            Self::Domain { .. } => 0,
        }
    }

    /// Converts a packed file-and-offset number to a binlog position. Returns `None` for the GTID forms.
    pub fn binlog_position(&self, number: u64) -> Option<BinlogPosition> {
        let Self::Log(name) = self else { return None };
        Some(BinlogPosition::new(
            format!("{name}.{:06}", number >> OFFSET_BITS),
            number & ((1 << OFFSET_BITS) - 1),
        ))
    }
}

impl TransactionId {
    pub fn new(source: SourceId, number: u64) -> Self {
        let padding = (0, 0);
        Self { source, number, padding }
    }

    /// Returns the identifier of the transaction that begins at this file and offset.
    ///
    /// # Errors
    /// The file is not named `NAME.NUMBER` with letters, digits, `.`, `-` and `_`, or a number is out of range.
    pub fn at(file: &str, offset: u64) -> Result<Self, PositionError> {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        let (name, digits) = file.rsplit_once('.').unwrap_or_default();
        let is_name = (1..=LOG_NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_plain);
        match digits.parse::<u64>() {
            Ok(index @ 1..) if is_name && index < NUMBER_MAX >> OFFSET_BITS && offset < 1 << OFFSET_BITS => {
                Ok(Self::new(SourceId::Log(name.to_owned()), index << OFFSET_BITS | offset))
            }
            _ => Err(PositionError::new("a binary log file such as `binlog.000003`", file)),
        }
    }

    /// Extends the padding of a file-and-offset identifier to the transaction's end offset. Does nothing for the GTID forms.
    pub fn end_at(&mut self, end: &BinlogPosition) {
        if self.source.form() == PositionForm::File
            && let Ok(next) = Self::at(&end.file, end.offset)
        {
            self.padding.1 = next.number.saturating_sub(self.number + 1);
        }
    }

    /// Whether `next` begins right after this transaction, including the padding of both.
    pub fn is_followed_by(&self, next: &Self) -> bool {
        self.number + self.padding.1 + 1 == next.number - next.padding.0 && self.source == next.source
    }

    /// Becomes `next`, with padding that also covers this transaction. Requires `is_followed_by`.
    pub fn extend_to(&mut self, next: &Self) {
        let first = self.number - self.padding.0;
        (self.number, self.padding) = (next.number, (next.number - first, next.padding.1));
    }

    /// Validates a GTID that was not parsed from text.
    pub fn validated(self) -> Result<Self, PositionError> {
        let (before, after) = self.padding;
        if before >= self.number || self.number.saturating_add(after) > NUMBER_MAX {
            return Err(PositionError::new(
                "a number from 1 to 9223372036854775806",
                &self.to_string(),
            ));
        }
        if self.source.heap_bytes() > 0 && Self::parse(&self.to_string())? != self {
            return Err(PositionError::new("a valid tag or file name", &self.to_string()));
        }
        Ok(self)
    }

    /// Parses a transaction identifier in any of the three forms, including the `+BEFORE+AFTER` suffix in which its padding
    /// is serialized.
    pub fn parse(text: &str) -> Result<Self, PositionError> {
        if let Some((own, padding)) = text.split_once('+') {
            let numbers = padding.split_once('+');
            let padding = numbers.and_then(|(before, after)| Some((before.parse().ok()?, after.parse().ok()?)));
            let padding = padding.ok_or_else(|| PositionError::new("two numbers after `+`", text))?;
            return Self {
                padding,
                ..Self::parse(own)?
            }
            .validated();
        }
        match text.split(':').map(str::trim).collect::<Vec<_>>()[..] {
            [file, offset] if file.contains('.') => Self::at(file, parse_number(offset)?),
            [uuid, number] => Self::from_server(uuid, String::new(), number),
            [uuid, tag, number] => Self::from_server(uuid, parse_tag(tag)?, number),
            [whole] => Self::from_domain(whole),
            _ => Err(PositionError::new(FORMS, text)),
        }
    }

    fn from_server(uuid: &str, tag: String, number: &str) -> Result<Self, PositionError> {
        let uuid = parse_uuid(uuid)?;
        Ok(Self::new(SourceId::Server { uuid, tag }, parse_number(number)?))
    }

    fn from_domain(text: &str) -> Result<Self, PositionError> {
        if let [domain, server_id, number] = text.split('-').collect::<Vec<_>>()[..]
            && let (Ok(domain), Ok(server_id)) = (domain.parse(), server_id.parse())
        {
            return Ok(Self::new(SourceId::Domain { domain, server_id }, parse_number(number)?));
        }
        Err(PositionError::new(FORMS, text))
    }
}

impl PartialEq for TransactionId {
    fn eq(&self, other: &Self) -> bool {
        self.number == other.number && self.source == other.source
    }
}

impl Eq for TransactionId {}

impl PartialOrd for TransactionId {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for TransactionId {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (&self.source, self.number).cmp(&(&other.source, other.number))
    }
}

impl Hash for TransactionId {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (&self.source, self.number).hash(state);
    }
}

impl TransactionSet {
    /// Parses the server's text form. White space is allowed around every part, and an empty string is the empty set.
    pub fn parse(text: &str) -> Result<Self, PositionError> {
        let mut set = Self::default();
        for source in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
            match source.split_once(':') {
                Some((head, _)) if !head.contains('.') => set.parse_server(source)?,
                _ => set.parse_range(source)?,
            }
        }
        Ok(set)
    }

    /// Returns the set that covers the whole binary log before `place`.
    ///
    /// # Errors
    /// As [`TransactionId::at`].
    pub fn before(place: &BinlogPosition) -> Result<Self, PositionError> {
        let mut set = Self::default();
        let end = TransactionId::at(&place.file, place.offset)?;
        set.add_interval(&end.source, 1, end.number - 1);
        Ok(set)
    }

    /// Reads one interval of MariaDB's form or of the file form.
    fn parse_range(&mut self, text: &str) -> Result<(), PositionError> {
        let (head, tail) = text.split_once("..").map_or((text, None), |(head, tail)| (head, Some(tail)));
        let TransactionId { source, number, .. } = TransactionId::parse(head)?;
        let (first, last) = match (source.form(), tail) {
            (PositionForm::File, None) => (1, number - 1),
            (PositionForm::File, Some(end)) => (number, TransactionId::parse(end)?.number - 1),
            (_, None) => (1, number),
            (_, Some(last)) => (number, parse_number(last)?),
        };
        if first > last {
            return Err(PositionError::new("an interval in ascending order", text));
        }
        self.add_interval(&source, first, last);
        Ok(())
    }

    fn parse_server(&mut self, text: &str) -> Result<(), PositionError> {
        let mut parts = text.split(':').map(str::trim);
        let uuid = parse_uuid(parts.next().unwrap_or_default())?;
        let tag = String::new();
        let mut source = SourceId::Server { uuid, tag };
        let mut has_interval = false;
        for part in parts {
            if part.starts_with(|c: char| c.is_ascii_digit()) {
                let (first, last) = part.split_once('-').unwrap_or((part, part));
                let first = parse_number(first)?;
                let last = parse_number(last)?;
                if first > last {
                    return Err(PositionError::new("an interval in ascending order", part));
                }
                self.add_interval(&source, first, last);
                has_interval = true;
            } else {
                let tag = parse_tag(part)?;
                source = SourceId::Server { uuid, tag };
                has_interval = false;
            }
        }
        if has_interval {
            Ok(())
        } else {
            Err(PositionError::new("an interval after the UUID and after each tag", text))
        }
    }

    /// Adds one transaction with its padding. Returns false if the set already contained the transaction.
    pub fn add(&mut self, gtid: &TransactionId) -> bool {
        let first = gtid.number - gtid.padding.0;
        let last = gtid.number + gtid.padding.1;
        // Fast path: in a stream, every transaction has the next number of a known source, which needs no search and no
        // allocation.
        if let Some(intervals) = self.intervals.get_mut(&gtid.source)
            && let Some(known) = intervals.last_mut()
            && known.1 + 1 == first
        {
            known.1 = last;
            return true;
        }
        let is_new = !self.contains(gtid);
        self.add_interval(&gtid.source, first, last);
        is_new
    }

    /// Extends the padding of `gtid` backward, so that it adjoins the closest lower number in this set. The set must not
    /// contain `gtid`.
    pub fn pad(&self, gtid: &mut TransactionId) {
        let intervals = self.intervals.get(&gtid.source).map_or(&[][..], Vec::as_slice);
        let earlier = &intervals[..intervals.partition_point(|known| known.1 < gtid.number)];
        gtid.padding.0 = gtid.number - 1 - earlier.last().map_or(0, |known| known.1);
    }

    /// Adds all numbers from `first` to `last`, inclusive. Adds nothing if `first` is greater than `last`.
    pub fn add_interval(&mut self, source: &SourceId, first: u64, last: u64) {
        if first > last {
            return;
        }
        if !self.intervals.contains_key(source) {
            self.intervals.insert(source.clone(), Vec::with_capacity(1));
        }
        let intervals = self.intervals.get_mut(source).expect("it was inserted above");
        // Every interval in [from, to) overlaps or touches the new interval, and is merged into it.
        let from = intervals.partition_point(|known| known.1 < first.saturating_sub(1));
        let to = intervals.partition_point(|known| known.0 <= last.saturating_add(1));
        let merged = intervals[from..to]
            .iter()
            .fold((first, last), |all, known| (all.0.min(known.0), all.1.max(known.1)));
        intervals.splice(from..to, [merged]);
    }

    pub fn contains(&self, gtid: &TransactionId) -> bool {
        self.intervals.get(&gtid.source).is_some_and(|intervals| {
            let at = intervals.partition_point(|known| known.1 < gtid.number);
            intervals.get(at).is_some_and(|known| known.0 <= gtid.number)
        })
    }

    pub fn union(&mut self, other: &Self) {
        for (source, intervals) in &other.intervals {
            for &(first, last) in intervals {
                self.add_interval(source, first, last);
            }
        }
    }

    #[must_use]
    pub fn subtract(&self, other: &Self) -> Self {
        let mut rest = BTreeMap::new();
        for (source, intervals) in &self.intervals {
            let holes = other.intervals.get(source).map_or(&[][..], Vec::as_slice);
            let left = subtract_intervals(intervals, holes);
            if !left.is_empty() {
                rest.insert(source.clone(), left);
            }
        }
        Self { intervals: rest }
    }

    /// Returns the MariaDB sequences of this set that end after everything that `other` has in their domain, if it has anything there.
    pub fn ending_after(&self, other: &Self) -> Self {
        let end = |wanted: u32| {
            let is_wanted = |source: &SourceId| matches!(source, SourceId::Domain { domain, .. } if *domain == wanted);
            let own = other.sources().filter(|(source, _)| is_wanted(source));
            own.filter_map(|(_, intervals)| Some(intervals.last()?.1)).max()
        };
        let mut kept = self.clone();
        kept.intervals.retain(|source, intervals| {
            let is_later = |end| intervals.last().is_some_and(|last| last.1 > end);
            matches!(source, SourceId::Domain { domain, .. } if end(*domain).is_some_and(is_later))
        });
        kept
    }

    /// Returns this set without the MariaDB domains in which `other` has no transactions.
    pub fn without_domains_absent_from(&self, other: &Self) -> Self {
        let domain_of = |source: &SourceId| match source {
            SourceId::Domain { domain, .. } => Some(*domain),
            _ => None,
        };
        let is_present = |domain| other.sources().any(|(source, _)| domain_of(source) == Some(domain));
        let mut kept = self.clone();
        kept.intervals.retain(|source, _| domain_of(source).is_none_or(is_present));
        kept
    }

    pub fn is_subset_of(&self, other: &Self) -> bool {
        self.subtract(other).is_empty()
    }

    pub fn is_empty(&self) -> bool {
        self.intervals.is_empty()
    }

    /// Returns the position form of the set's first source; `None` for the empty set.
    pub fn form(&self) -> Option<PositionForm> {
        self.intervals.keys().next().map(SourceId::form)
    }

    /// Returns only the transactions that use this position form. A set can mix several forms.
    #[must_use]
    pub fn filter_form(&self, form: PositionForm) -> Self {
        let mut part = self.clone();
        part.intervals.retain(|source, _| source.form() == form);
        part
    }

    /// Returns the transactions that can be compared with `other`: those in the file form if `other` uses that form, and those in
    /// the GTID forms otherwise. Returns `None` if there are no such transactions and `other` is not empty.
    pub fn comparable_with(&self, other: &Self) -> Option<Self> {
        let file = self.filter_form(PositionForm::File);
        let part = if other.form() == Some(PositionForm::File) {
            file
        } else {
            self.subtract(&file)
        };
        // Return `None` rather than an empty set, which would wrongly suggest that `other` is missing nothing.
        (!part.is_empty() || other.is_empty()).then_some(part)
    }

    /// The number of transactions; `None` in the file form, which counts bytes.
    pub fn transactions(&self) -> Option<u64> {
        (self.form() != Some(PositionForm::File)).then(|| self.count())
    }

    /// Describes the set for use in a message, such as "3 transactions (UUID:5-7)".
    pub fn describe(&self) -> String {
        match self.transactions() {
            Some(1) => format!("1 transaction ({self})"),
            Some(count) => format!("{count} transactions ({self})"),
            None => format!("the transactions in {self}"),
        }
    }

    /// Returns how many numbers the set contains.
    pub fn count(&self) -> u64 {
        self.intervals
            .values()
            .flatten()
            .fold(0, |sum: u64, known| sum.saturating_add(known.1 - known.0 + 1))
    }

    /// Returns each source with its inclusive intervals in ascending order. Sources are in the order in which the server
    /// prints them.
    pub fn sources(&self) -> impl Iterator<Item = (&SourceId, &[(u64, u64)])> {
        self.intervals
            .iter()
            .map(|(source, intervals)| (source, intervals.as_slice()))
    }

    /// Iterates over the single transactions, of which there may be billions.
    pub fn iter(&self) -> impl Iterator<Item = TransactionId> {
        self.sources().flat_map(|(source, intervals)| {
            let numbers = intervals.iter().flat_map(|(first, last)| *first..=*last);
            numbers.map(|number| TransactionId::new(source.clone(), number))
        })
    }
}

fn subtract_intervals(intervals: &[(u64, u64)], holes: &[(u64, u64)]) -> Vec<(u64, u64)> {
    let mut left = Vec::new();
    let mut hole_at = 0;
    for &(first, last) in intervals {
        let mut next = first;
        // Holes that end before this interval cannot matter to the following ones either.
        while hole_at < holes.len() && holes[hole_at].1 < first {
            hole_at += 1;
        }
        for hole in holes[hole_at..].iter().take_while(|hole| hole.0 <= last) {
            if hole.0 > next {
                left.push((next, hole.0 - 1));
            }
            next = next.max(hole.1 + 1);
        }
        if next <= last {
            left.push((next, last));
        }
    }
    left
}

fn parse_uuid(text: &str) -> Result<[u8; 16], PositionError> {
    let wrong = || PositionError::new("a UUID of 32 hexadecimal digits", text);
    let mut uuid = [0; 16];
    let mut digits = text.bytes().filter(|byte| *byte != b'-');
    for byte in &mut uuid {
        let mut value = 0;
        for _ in 0..2 {
            let digit = digits
                .next()
                .and_then(|digit| char::from(digit).to_digit(16))
                .ok_or_else(wrong)?;
            value = value << 4 | digit;
        }
        *byte = u8::try_from(value).map_err(|_| wrong())?;
    }
    if digits.next().is_none() { Ok(uuid) } else { Err(wrong()) }
}

fn parse_tag(text: &str) -> Result<String, PositionError> {
    let starts = text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_');
    let is_word = text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    if starts && is_word && text.len() <= TAG_CHARACTERS_MAX {
        Ok(text.to_ascii_lowercase())
    } else {
        Err(PositionError::new("a tag of letters, digits and `_`", text))
    }
}

fn parse_number(text: &str) -> Result<u64, PositionError> {
    let number = text.trim().parse().ok().filter(|number| (1..=NUMBER_MAX).contains(number));
    number.ok_or_else(|| PositionError::new("a number from 1 to 9223372036854775806", text))
}

fn fmt_uuid(uuid: &[u8; 16], f: &mut fmt::Formatter<'_>) -> fmt::Result {
    let mut buffer = [0; 32];
    let hex = data_encoding::HEXLOWER.encode_mut_str(uuid, &mut buffer);
    write!(
        f,
        "{}-{}-{}-{}-{}",
        &hex[..8],
        &hex[8..12],
        &hex[12..16],
        &hex[16..20],
        &hex[20..]
    )
}

impl fmt::Display for SourceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Server { uuid, tag } if tag.is_empty() => fmt_uuid(uuid, f),
            Self::Server { uuid, tag } => fmt_uuid(uuid, f).and_then(|()| write!(f, ":{tag}")),
            Self::Domain { domain, server_id } => write!(f, "{domain}-{server_id}"),
            Self::Log(name) => f.write_str(name),
        }
    }
}

fn fmt_number(source: &SourceId, number: u64, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    match source.binlog_position(number) {
        Some(BinlogPosition { file, offset }) => write!(f, "{file}:{offset}"),
        None if source.form() == PositionForm::Domains => write!(f, "{source}-{number}"),
        None => write!(f, "{source}:{number}"),
    }
}

impl fmt::Display for TransactionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt_number(&self.source, self.number, f)
    }
}

/// Formats one interval of MariaDB's form or of the file form. In the file form, the end offset is exclusive.
fn fmt_range(source: &SourceId, (first, last): (u64, u64), f: &mut fmt::Formatter<'_>) -> fmt::Result {
    let is_file = source.form() == PositionForm::File;
    if first > 1 {
        fmt_number(source, first, f)?;
        f.write_str("..")?;
    }
    if first > 1 && !is_file {
        write!(f, "{last}")
    } else {
        fmt_number(source, last + u64::from(is_file), f)
    }
}

impl fmt::Display for TransactionSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut server = None;
        let mut separator = "";
        for (source, intervals) in &self.intervals {
            let SourceId::Server { uuid, tag } = source else {
                for interval in intervals {
                    f.write_str(std::mem::replace(&mut separator, ","))?;
                    fmt_range(source, *interval, f)?;
                }
                continue;
            };
            if server.replace(uuid) != Some(uuid) {
                f.write_str(std::mem::replace(&mut separator, ","))?;
                fmt_uuid(uuid, f)?;
            }
            if !tag.is_empty() {
                write!(f, ":{tag}")?;
            }
            for (first, last) in intervals {
                if first == last {
                    write!(f, ":{first}")?;
                } else {
                    write!(f, ":{first}-{last}")?;
                }
            }
        }
        Ok(())
    }
}

impl Serialize for TransactionId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.padding {
            (0, 0) => serializer.collect_str(self),
            (before, after) => serializer.collect_str(&format_args!("{self}+{before}+{after}")),
        }
    }
}

impl Serialize for TransactionSet {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl FromIterator<TransactionId> for TransactionSet {
    fn from_iter<I: IntoIterator<Item = TransactionId>>(gtids: I) -> Self {
        let mut set = Self::default();
        for gtid in gtids {
            set.add(&gtid);
        }
        set
    }
}

macro_rules! text_serde {
    ($($name:ident),*) => {$(
        impl std::str::FromStr for $name {
            type Err = PositionError;
            fn from_str(text: &str) -> Result<Self, PositionError> {
                Self::parse(text)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let text = String::deserialize(deserializer)?;
                Self::parse(&text).map_err(serde::de::Error::custom)
            }
        }
    )*};
}

text_serde!(TransactionId, TransactionSet);

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    const A: &str = "3e11fa47-71ca-11e1-9e33-c80aa9429562";
    const B: &str = "4e11fa47-71ca-11e1-9e33-c80aa9429562";

    fn set(text: &str) -> TransactionSet {
        TransactionSet::parse(text).unwrap()
    }

    #[test]
    fn server_text_is_canonicalized() {
        assert_eq!(set("").to_string(), "");
        assert_eq!(
            set(&format!(" {} : 3 : 1-2,\n{B}:7", A.to_uppercase())).to_string(),
            format!("{A}:1-3,{B}:7")
        );
        assert_eq!(
            set(&format!("{A}:tag_b:4:TAG_A:1-2:5,{A}:9")).to_string(),
            format!("{A}:9:tag_a:1-2:5:tag_b:4")
        );
    }

    #[test]
    fn parse_error_quotes_invalid_text() {
        for text in [
            A,
            "x:1",
            &format!("{A}:0"),
            &format!("{A}:3-2"),
            &format!("{A}:tag"),
            &format!("{A}:1:t-g:2"),
            &format!("{A}:9223372036854775807"),
        ] {
            let error = TransactionSet::parse(text).unwrap_err();
            assert!(error.to_string().contains("expected"), "{error}");
        }
    }

    #[test]
    fn gtid_keeps_its_tag_through_text_and_json() {
        for text in [format!("{A}:17"), format!("{A}:mytag:17")] {
            let gtid = TransactionId::parse(&text).unwrap();
            assert_eq!(gtid.to_string(), text);
            assert_eq!(
                serde_json::from_str::<TransactionId>(&serde_json::to_string(&gtid).unwrap()).unwrap(),
                gtid
            );
        }
        assert_eq!(
            serde_json::to_string(&set(&format!("{A}:1-2"))).unwrap(),
            format!("\"{A}:1-2\"")
        );
    }

    #[test]
    fn add_detects_duplicate() {
        let mut all = set(&format!("{A}:1-5"));
        assert!(!all.add(&TransactionId::parse(&format!("{A}:3")).unwrap()));
        assert!(all.add(&TransactionId::parse(&format!("{A}:t:3")).unwrap()));
        assert!(all.add(&TransactionId::parse(&format!("{A}:6")).unwrap()));
        assert_eq!((all.to_string(), all.count()), (format!("{A}:1-6:t:3"), 7));
    }

    type Naive = BTreeSet<(u8, u64)>;

    fn sources() -> [SourceId; 3] {
        [([7; 16], ""), ([7; 16], "t"), ([9; 16], "")].map(|(uuid, tag)| SourceId::Server { uuid, tag: tag.into() })
    }

    fn gtid(element: (u8, u64)) -> TransactionId {
        TransactionId::new(sources()[usize::from(element.0)].clone(), element.1)
    }

    fn of(naive: &Naive) -> TransactionSet {
        naive.iter().fold(TransactionSet::default(), |mut all, element| {
            all.add(&gtid(*element));
            all
        })
    }

    fn naive() -> impl Strategy<Value = Naive> {
        prop::collection::btree_set((0u8..3, 1u64..40), 0..60)
    }

    proptest! {
        #[test]
        fn operations_obey_set_algebra(a in naive(), b in naive(), order in prop::collection::vec((0u8..3, 1u64..40), 0..80)) {
            let (sa, sb) = (of(&a), of(&b));
            let mut union = sa.clone();
            union.union(&sb);
            prop_assert_eq!(&union, &of(&a.union(&b).copied().collect()));
            prop_assert_eq!(sa.subtract(&sb), of(&a.difference(&b).copied().collect()));
            prop_assert_eq!(sa.is_subset_of(&sb), a.is_subset(&b));
            prop_assert_eq!(sa.count(), a.len() as u64);
            prop_assert_eq!(sa.is_empty(), a.is_empty());
            prop_assert_eq!(&set(&union.to_string()), &union);
            let (mut seen, mut model) = (TransactionSet::default(), Naive::new());
            for element in order {
                prop_assert_eq!(seen.contains(&gtid(element)), model.contains(&element));
                prop_assert_eq!(seen.add(&gtid(element)), model.insert(element));
            }
            prop_assert_eq!(&seen, &of(&model));
            for (_, intervals) in seen.sources() {
                prop_assert!(intervals.windows(2).all(|two| two[0].1 + 1 < two[1].0), "intervals touch: {:?}", intervals);
            }
        }

        #[test]
        fn arbitrary_text_never_panics(text in "\\PC{0,60}") {
            let _ = TransactionSet::parse(&text);
            let _ = TransactionId::parse(&text);
        }
    }

    #[test]
    fn parses_and_prints_mariadb_and_file_positions() {
        for text in [
            "0-1-7",
            "0-1-7,0-1-9..12,0-2-8,7-1-1",
            "db-1.bin.000003:990",
            "b.000001:157,b.000001:300..b.1000000:4",
        ] {
            assert_eq!(set(text).to_string(), text);
        }
        assert!(set("0-1-7").contains(&"0-1-3".parse().unwrap()));
        assert!(set("b.000002:4").contains(&"b.000001:900".parse().unwrap()));
        assert!(!set("b.000001:900").contains(&"b.000001:900".parse().unwrap()));
        for text in [
            "0-1",
            "0-1-0",
            "0-1-9..3",
            "b.000000:4",
            "b'.000001:4",
            "b.x:4",
            "b.000001:999999999999999",
        ] {
            assert!(TransactionSet::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn only_sequences_beyond_a_known_domain_end_after_it() {
        let applied = set("0-1-10");
        assert_eq!(set("0-2-11").ending_after(&applied), set("0-2-11"));
        for earlier in ["0-2-10", "0-2-9", "1-2-99"] {
            assert!(set(earlier).ending_after(&applied).is_empty(), "{earlier}");
        }
    }

    #[test]
    fn padding_joins_intervals_and_round_trips() {
        let mut applied = set("b.000001:900");
        let mut next = TransactionId::at("b.000002", 157).unwrap();
        applied.pad(&mut next);
        let file = "b.000002".to_owned();
        let offset = 400;
        next.end_at(&BinlogPosition { file, offset });
        assert_eq!(next.to_string(), "b.000002:157");
        applied.add(&serde_json::from_str(&serde_json::to_string(&next).unwrap()).unwrap());
        assert_eq!(applied.to_string(), "b.000002:400");
    }

    #[test]
    fn every_form_round_trips() {
        for text in [
            "0-1-7",
            "0-1-7,0-1-9..12,3-2-1",
            "binlog.000003:990",
            "binlog.000003:157,binlog.000003:990..binlog.000004:4",
        ] {
            assert_eq!(TransactionSet::parse(text).unwrap().to_string(), text);
        }
        for text in ["0-1", "0-1-9..8", "binlog:4", "binlog.000000:4", "../binlog.000001:4"] {
            assert!(TransactionSet::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn padded_file_positions_leave_no_gaps() {
        let place = |file: &str, offset| BinlogPosition {
            file: file.into(),
            offset,
        };
        let mut applied = TransactionSet::before(&place("binlog.000001", 500)).unwrap();
        let mut next = TransactionId::at("binlog.000002", 157).unwrap();
        applied.pad(&mut next);
        next.end_at(&place("binlog.000002", 400));
        let sent: TransactionId = serde_json::from_str(&serde_json::to_string(&next).unwrap()).unwrap();
        assert!(applied.add(&sent) && !applied.add(&sent));
        assert_eq!(applied.to_string(), "binlog.000002:400");
    }
}
