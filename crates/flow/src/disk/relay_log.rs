//! The relay logs in `data_dir/relay`. Each job with `relay` has one, which stores the part of the source's binlog that the
//! target may still need (docs/operations/binary-logs.md#relay).
//!
//! A segment consists of a file of frames and an index that records how much of the file is complete. Each frame is encrypted
//! with ChaCha20-Poly1305, and its offset is authenticated so that frames cannot be reordered. The key is in `peer.redb`. Every
//! call blocks on the disk.

use std::fs::{self, File, TryLockError};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use peer_replication::formats;
use peer_replication::ids::{Incarnation, JobId, JobName};
use peer_replication::stream::{Fingerprint, TransactionSet};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, MAX_TAG_LEN, NONCE_LEN, Nonce, UnboundKey};
use serde::{Deserialize, Serialize};

use crate::disk::error::StoreError;
use crate::disk::files::{create_dir, failed, sync_folder};

/// Maximum bytes of binlog in one frame.
pub const FRAME_BYTES: usize = 256 << 10;

#[derive(Clone, Debug)]
pub struct RelayFolder {
    path: PathBuf,
    key: Arc<LessSafeKey>,
}

impl RelayFolder {
    /// `key` encrypts the logs. The relay directory is created only when a job needs it.
    pub fn new(data_dir: &Path, key: &[u8; 32]) -> Self {
        let key = UnboundKey::new(&CHACHA20_POLY1305, key).expect("the key has 32 bytes");
        Self {
            path: data_dir.join("relay"),
            key: Arc::new(LessSafeKey::new(key)),
        }
    }

    /// Returns the log of a job, which may be empty.
    pub fn log_of(&self, job: &JobId) -> RelayLog {
        RelayLog {
            path: self
                .path
                .join(format!("{}.{}", job.name.0.replace('/', "_"), job.incarnation)),
            key: Arc::clone(&self.key),
        }
    }

    /// Returns the jobs that have a log here.
    pub fn jobs(&self) -> Vec<JobId> {
        let job = |file: &str| {
            file.rsplit_once('.')
                .and_then(|(name, number)| Some(JobId::new(JobName(name.to_owned()), Incarnation(number.parse().ok()?))))
        };
        files(&self.path).filter_map(|file| job(file.file_name().to_str()?)).collect()
    }
}

/// The index of one segment. A segment holds the output of one binlog dump, from its first byte.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RelaySegment {
    /// Later segments have greater numbers.
    pub number: u64,
    pub server_uuid: String,
    /// The GTID set at which the dump started. These transactions are not in the segment.
    pub from: TransactionSet,
    /// The transactions that the segment contains completely.
    pub gtids: TransactionSet,
    pub fingerprint: Fingerprint,
    /// Length of the dump in bytes, up to the end of its last complete transaction.
    pub bytes: u64,
}

/// The relay log of one job.
#[derive(Clone, Debug)]
pub struct RelayLog {
    path: PathBuf,
    key: Arc<LessSafeKey>,
}

impl RelayLog {
    /// Returns the segments, oldest first.
    ///
    /// # Errors
    /// An index cannot be read. Its segment may have the only copy of some transactions, so it must not be ignored or overwritten.
    pub fn segments(&self) -> Result<Vec<RelaySegment>, StoreError> {
        let indexes = files(&self.path)
            .map(|file| file.path())
            .filter(|path| path.extension().is_some_and(|end| end == "json"));
        let mut segments = Vec::new();
        for path in indexes {
            segments.extend(read_index(&path).map_err(|error| failed("read", &path, &error))?);
        }
        segments.sort_by_key(|segment| segment.number);
        Ok(segments)
    }

    pub fn disk_bytes(&self) -> u64 {
        files(&self.path)
            .filter_map(|file| file.metadata().ok())
            .map(|file| file.len())
            .sum()
    }

    /// Creates a segment's file, overwriting any file with the same number that a crash left behind. The file is locked
    /// until it is dropped.
    pub fn create(&self, segment: &RelaySegment) -> Result<SegmentFile, StoreError> {
        create_dir(&self.path)?;
        let file = self.file(segment, |path| File::create(path))?;
        file.file.lock().map_err(|error| failed("lock", &file.path, &error))?;
        file.commit(segment)?;
        Ok(file)
    }

    pub fn open(&self, segment: &RelaySegment) -> Result<SegmentFile, StoreError> {
        self.file(segment, |path| File::open(path))
    }

    /// Frees the frames after a segment's last commit, which an interrupted recording leaves behind. A segment that is still being
    /// written is not changed.
    pub fn trim(&self, segment: &RelaySegment) -> Result<(), StoreError> {
        let mut file = self.file(segment, |path| File::options().read(true).write(true).open(path))?;
        file.trim().map_err(|error| failed("truncate", &file.path, &error))
    }

    /// Deletes a segment. Files that cannot be deleted still count against the size limit.
    pub fn remove(&self, segment: &RelaySegment) {
        let path = self.path.join(segment.number.to_string());
        drop((fs::remove_file(&path), fs::remove_file(path.with_extension("json"))));
    }

    pub fn destroy(&self) -> Result<(), StoreError> {
        fs::remove_dir_all(&self.path).map_err(|error| failed("remove", &self.path, &error))
    }

    fn file(&self, segment: &RelaySegment, open: impl Fn(&Path) -> io::Result<File>) -> Result<SegmentFile, StoreError> {
        let path = self.path.join(segment.number.to_string());
        let file = open(&path).map_err(|error| failed("open", &path, &error))?;
        Ok(SegmentFile {
            file,
            path,
            key: Arc::clone(&self.key),
            label: format!("{} {}", segment.server_uuid, segment.from),
            offset: 0,
        })
    }
}

fn files(folder: &Path) -> impl Iterator<Item = fs::DirEntry> {
    fs::read_dir(folder).into_iter().flatten().flatten()
}

/// The file that describes a segment. Formats 3 to 5 differ only in lacking `format`.
#[derive(Serialize, Deserialize)]
struct IndexFile {
    #[serde(default)]
    format: u64,
    #[serde(flatten)]
    segment: RelaySegment,
}

/// Returns `None` if the segment has just been removed.
fn read_index(path: &Path) -> io::Result<Option<RelaySegment>> {
    let index: IndexFile = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        json => serde_json::from_slice(&json?)?,
    };
    if index.format > formats::RELAY_LOG {
        return Err(io::Error::other(format!(
            "a later version of peer has written it in format {}",
            index.format
        )));
    }
    Ok(Some(index.segment))
}

/// A segment file that is open for writing or reading. Each frame consists of its length, a random nonce and the encrypted bytes.
#[derive(Debug)]
pub struct SegmentFile {
    file: File,
    path: PathBuf,
    key: Arc<LessSafeKey>,
    /// Identifies the dump, so that a frame from a different dump fails authentication.
    label: String,
    /// Number of dump bytes written or read so far.
    offset: u64,
}

impl SegmentFile {
    pub fn append(&mut self, bytes: &[u8]) -> Result<(), StoreError> {
        for piece in bytes.chunks(FRAME_BYTES) {
            let nonce = rand::random::<[u8; NONCE_LEN]>();
            let mut sealed = piece.to_vec();
            self.key
                .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), self.associated_data(), &mut sealed)
                .expect("a frame is small");
            let frame = [&(piece.len() as u32).to_be_bytes()[..], &nonce, &sealed].concat();
            self.file
                .write_all(&frame)
                .map_err(|error| failed("write", &self.path, &error))?;
            self.offset += piece.len() as u64;
        }
        Ok(())
    }

    /// Syncs the appended frames to disk, and then durably replaces the index.
    pub fn commit(&self, segment: &RelaySegment) -> Result<(), StoreError> {
        let draft = self.path.with_extension("new");
        let index = self.path.with_extension("json");
        let content = IndexFile {
            format: formats::RELAY_LOG,
            segment: segment.clone(),
        };
        let write = || {
            self.file.sync_data()?;
            fs::write(&draft, serde_json::to_vec(&content)?)?;
            File::open(&draft)?.sync_data()?;
            fs::rename(&draft, &index)
        };
        write().map_err(|error| failed("write", &index, &error))?;
        sync_folder(&index)
    }

    /// Returns the next bytes of the dump, or `None` after the last complete transaction of `segment`.
    pub fn read(&mut self, segment: &RelaySegment) -> Result<Option<Vec<u8>>, StoreError> {
        let left = usize::try_from(segment.bytes.saturating_sub(self.offset)).unwrap_or(usize::MAX);
        if left == 0 {
            return Ok(None);
        }
        let mut bytes = self.read_frame().map_err(|error| failed("read", &self.path, &error))?;
        bytes.truncate(left);
        Ok(Some(bytes))
    }

    fn trim(&mut self) -> io::Result<()> {
        match self.file.try_lock() {
            Err(TryLockError::WouldBlock) => return Ok(()),
            locked => locked?,
        }
        // The index is read under the lock, because a writer that is being canceled may still commit.
        let Some(segment) = read_index(&self.path.with_extension("json"))? else {
            return Ok(());
        };
        let file_bytes = self.file.metadata()?.len();
        // Finding the end takes one read per frame, so a segment that can free less than a frame is skipped.
        if file_bytes <= segment.bytes + FRAME_BYTES as u64 {
            return Ok(());
        }
        let mut end = 0;
        while self.offset < segment.bytes {
            let length = self.read_length()?;
            end = self.file.seek(SeekFrom::Current((NONCE_LEN + length + MAX_TAG_LEN) as i64))?;
            self.offset += length as u64;
        }
        self.file.set_len(end.min(file_bytes))
    }

    fn read_length(&mut self) -> io::Result<usize> {
        let mut length = [0; 4];
        self.file.read_exact(&mut length)?;
        Ok((u32::from_be_bytes(length) as usize).min(FRAME_BYTES))
    }

    fn read_frame(&mut self) -> io::Result<Vec<u8>> {
        let length = self.read_length()?;
        let mut nonce = [0; NONCE_LEN];
        self.file.read_exact(&mut nonce)?;
        let mut bytes = vec![0; length + MAX_TAG_LEN];
        self.file.read_exact(&mut bytes)?;
        self.key
            .open_in_place(Nonce::assume_unique_for_key(nonce), self.associated_data(), &mut bytes)
            .map_err(|_| io::Error::other("the file is damaged or was written by another peer"))?;
        bytes.truncate(length);
        self.offset += length as u64;
        Ok(bytes)
    }

    fn associated_data(&self) -> Aad<String> {
        Aad::from(format!("{} {}", self.label, self.offset))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trim_frees_only_the_uncommitted_frames_of_a_closed_segment() {
        let data_dir = tempfile::tempdir().unwrap();
        let log = RelayFolder::new(data_dir.path(), &[7; 32]).log_of(&JobId::new(JobName("orders".into()), Incarnation(1)));
        let stale_index = RelaySegment::default();
        let committed = RelaySegment {
            bytes: 6,
            ..RelaySegment::default()
        };
        let mut writer = log.create(&stale_index).unwrap();
        writer.append(b"one").unwrap();
        writer.append(b"two, and the start of three").unwrap();
        writer.commit(&committed).unwrap();
        let committed_bytes = log.disk_bytes();
        writer.append(&vec![3; 2 * FRAME_BYTES]).unwrap();
        let written_bytes = log.disk_bytes();

        log.trim(&stale_index).unwrap();
        assert_eq!(log.disk_bytes(), written_bytes);
        drop(writer);
        log.trim(&stale_index).unwrap();
        assert_eq!(log.disk_bytes(), committed_bytes);

        let mut reader = log.open(&committed).unwrap();
        let frames: Vec<_> = std::iter::from_fn(|| reader.read(&committed).unwrap()).collect();
        assert_eq!(frames.concat(), b"onetwo");
    }
}
