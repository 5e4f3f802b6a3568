//! Reads the files that are named on the command line.

use std::io::Read;
use std::path::Path;

use crate::commands::arguments::{JOB_TEXT_BYTES_MAX, JobText};
use crate::commands::error::CommandError;

/// Reads the job file. It reads up to one byte more than the size limit, so that an oversized file is detected locally and the
/// error can name the file.
pub(super) fn read_file(job: &mut JobText) -> Result<(), CommandError> {
    let refuse = |found: &str| {
        CommandError::local(
            &format!("file `{}`", job.from),
            found,
            "a readable job file of at most 256 KiB",
            "check the path: peer submit FILE",
        )
    };
    let mut bytes = Vec::new();
    let limit = JOB_TEXT_BYTES_MAX as u64 + 1;
    let read = if job.from == "-" {
        std::io::stdin().lock().take(limit).read_to_end(&mut bytes)
    } else {
        std::fs::File::open(Path::new(&job.from)).and_then(|file| file.take(limit).read_to_end(&mut bytes))
    };
    read.map_err(|error| refuse(&error.to_string()))?;
    if bytes.len() > JOB_TEXT_BYTES_MAX {
        return Err(refuse(&format!("more than {JOB_TEXT_BYTES_MAX} bytes")));
    }
    job.text = String::from_utf8(bytes).map_err(|error| refuse(&error.to_string()))?;
    Ok(())
}
