//! The recent log lines of each job, which a peer keeps in memory for `peer logs`.

use std::collections::{BTreeMap, VecDeque};

use peer_replication::ids::{Incarnation, JobId, JobName};
use peer_schema::printable::one_line;
use serde::{Deserialize, Serialize};

/// Lines kept per job. With `LINE_BYTES_MAX`, all of them fit in one message between peers, even if JSON doubles their size.
pub const LINES_MAX: usize = 400;
const LINE_BYTES_MAX: usize = 1200;
/// Memory for the lines of all jobs. Beyond it, the job that uses the most loses its oldest line.
const BYTES_MAX: usize = 8 << 20;
/// Estimated memory of a line besides its text, including a share of its job's entry.
const LINE_OVERHEAD_BYTES: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::Display)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "UPPERCASE")]
pub enum LogSeverity {
    Info,
    Warn,
    Error,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogLine {
    /// Microseconds since 1970. It increases with every line of one peer, and so also identifies the line.
    pub at_us: u64,
    pub level: LogSeverity,
    /// One line, without control characters.
    pub text: String,
}

impl LogLine {
    /// Escapes the text's control characters, and shortens it if it is too long.
    pub fn new(at_us: u64, level: LogSeverity, text: &str) -> Self {
        let text = one_line(text);
        let end = text.floor_char_boundary(LINE_BYTES_MAX);
        let ellipsis = if end < text.len() { "…" } else { "" };
        Self {
            at_us,
            level,
            text: [&text[..end], ellipsis].concat(),
        }
    }

    fn bytes(&self) -> usize {
        self.text.len() + LINE_OVERHEAD_BYTES
    }
}

/// One peer's lines of a job, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogExcerpt {
    pub lines: Vec<LogLine>,
    /// Whether lines between the requested time and the first line have been discarded.
    pub has_gap: bool,
}

#[derive(Debug, Default)]
pub struct JobLogs {
    jobs: BTreeMap<JobName, JobLog>,
    bytes: usize,
    last_us: u64,
}

#[derive(Debug, Default)]
struct JobLog {
    /// The incarnation is `None` if the line gave only the job's name.
    lines: VecDeque<(Option<Incarnation>, LogLine)>,
    bytes: usize,
    /// The time of the newest line that was discarded.
    discarded_us: u64,
}

impl JobLogs {
    pub fn push(&mut self, job: &JobName, incarnation: Option<Incarnation>, mut line: LogLine) {
        line.at_us = line.at_us.max(self.last_us + 1);
        self.last_us = line.at_us;
        self.bytes += line.bytes();
        let log = self.jobs.entry(job.clone()).or_default();
        log.bytes += line.bytes();
        log.lines.push_back((incarnation, line));
        if log.lines.len() > LINES_MAX {
            self.discard_oldest(job);
        }
        while self.bytes > BYTES_MAX
            && let Some((largest, _)) = self.jobs.iter().max_by_key(|(_, log)| log.bytes)
        {
            self.discard_oldest(&largest.clone());
        }
    }

    /// Returns the newest `count` lines that were logged after `after_us`, without those of a purged job that had the same name.
    pub fn read(&self, job: &JobId, after_us: u64, count: usize) -> LogExcerpt {
        let Some(log) = self.jobs.get(&job.name) else {
            return LogExcerpt::default();
        };
        let is_of_other_job = |incarnation: &Option<Incarnation>| incarnation.is_some_and(|known| known != job.incarnation);
        let other_until_us = log
            .lines
            .iter()
            .rfind(|(incarnation, _)| is_of_other_job(incarnation))
            .map(|(_, line)| line.at_us);
        let own = log.lines.iter().filter(|(incarnation, line)| match incarnation {
            Some(incarnation) => *incarnation == job.incarnation,
            None => Some(line.at_us) > other_until_us,
        });
        let mut lines: Vec<LogLine> = own
            .map(|(_, line)| line)
            .filter(|line| line.at_us > after_us)
            .cloned()
            .collect();
        let surplus = lines.len().saturating_sub(count);
        lines.drain(..surplus);
        LogExcerpt {
            lines,
            has_gap: log.discarded_us > after_us || surplus > 0,
        }
    }

    fn discard_oldest(&mut self, job: &JobName) {
        let Some(log) = self.jobs.get_mut(job) else { return };
        if let Some((_, line)) = log.lines.pop_front() {
            log.discarded_us = line.at_us;
            log.bytes -= line.bytes();
            self.bytes -= line.bytes();
        }
        if log.lines.is_empty() {
            self.jobs.remove(job);
        } else if log.lines.capacity() > 4 * log.lines.len() {
            log.lines.shrink_to_fit();
        }
    }
}

#[cfg(test)]
mod tests {
    use peer_replication::wire::CONTROL_BYTES_MAX;

    use super::*;

    fn log(logs: &mut JobLogs, job: &str, text: &str) {
        logs.push(&JobName(job.into()), None, LogLine::new(5, LogSeverity::Info, text));
    }

    fn read(logs: &JobLogs, job: &str, after_us: u64) -> LogExcerpt {
        logs.read(&JobId::new(JobName(job.into()), Incarnation(2)), after_us, LINES_MAX)
    }

    #[test]
    fn reader_gets_each_line_once_or_learns_of_the_gap() {
        let mut logs = JobLogs::default();
        log(&mut logs, "a", "first\nforged");
        let first = read(&logs, "a", 0).lines.remove(0);
        assert_eq!(first.text, "first\\nforged");
        log(&mut logs, "a", "second");
        let next = read(&logs, "a", first.at_us);
        assert_eq!((next.lines.len(), next.has_gap), (1, false));
        (0..LINES_MAX).for_each(|_| log(&mut logs, "a", "more"));
        assert!(read(&logs, "a", first.at_us).has_gap);
        assert!(!read(&logs, "a", next.lines[0].at_us).has_gap);
    }

    #[test]
    fn new_job_does_not_show_the_lines_of_a_purged_one() {
        let mut logs = JobLogs::default();
        for (incarnation, text) in [
            (None, "old"),
            (Some(1), "old"),
            (Some(2), "new"),
            (Some(1), "old"),
            (None, "new"),
        ] {
            logs.push(
                &JobName("a".into()),
                incarnation.map(Incarnation),
                LogLine::new(5, LogSeverity::Info, text),
            );
        }
        let texts: Vec<String> = read(&logs, "a", 0).lines.into_iter().map(|line| line.text).collect();
        assert_eq!(texts, ["new", "new"]);
    }

    #[test]
    fn p7_noisy_jobs_do_not_displace_a_quiet_one() {
        let mut logs = JobLogs::default();
        log(&mut logs, "quiet", "started");
        let long = "\"".repeat(2 * LINE_BYTES_MAX);
        (0..LINES_MAX).for_each(|_| log(&mut logs, "noisy", &long));
        assert!(serde_json::to_vec(&read(&logs, "noisy", 0)).unwrap().len() < CONTROL_BYTES_MAX);
        (0..10_000).for_each(|number| log(&mut logs, &format!("noisy-{}", number % 30), &long));
        assert!(logs.bytes <= BYTES_MAX);
        assert_eq!(read(&logs, "quiet", 0).lines.len(), 1);
    }
}
