//! Splits the fenced blocks of a Markdown page into steps, and hands them out in order.

use std::collections::VecDeque;
use std::path::Path;
use std::{fmt, fs, thread};

/// One command of a `sh` or `console` block, or a whole block of any other language.
pub struct Step {
    pub text: String,
    /// The lines that follow the command in a `console` block.
    pub output: String,
    location: String,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: `{}`", self.location, self.text)
    }
}

/// Fails the test if it is dropped while steps remain.
pub struct Page {
    path: String,
    steps: VecDeque<Step>,
}

/// Reads a file of the repository.
pub fn read(path: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(path)).expect(path)
}

impl Page {
    pub fn open(path: &str) -> Self {
        Self::between(path, None, None)
    }

    /// The part from one heading up to another. `None` stands for the beginning or the end of the page.
    pub fn between(path: &str, start: Option<&str>, end: Option<&str>) -> Self {
        let page = read(path);
        let offset = |heading: &str| page.find(&format!("## {heading}\n")).expect(heading);
        let start = start.map_or(0, offset);
        let text = &page[start..end.map_or(page.len(), offset)];
        Self {
            path: path.to_owned(),
            steps: parse_steps(path, page[..start].lines().count() + 1, text),
        }
    }

    /// Returns the next step, which must begin with `prefix`.
    pub fn step(&mut self, prefix: &str) -> Step {
        let Some(step) = self.steps.pop_front() else {
            panic!("{} ends before `{prefix}`", self.path);
        };
        assert!(
            step.text.trim_start().starts_with(prefix),
            "expected `{prefix}`, but the next step is {step}"
        );
        step
    }

    pub fn skip(&mut self, prefix: &str, reason: &str) {
        eprintln!("skipped {}: {reason}", self.step(prefix));
    }

    pub fn into_steps(mut self) -> VecDeque<Step> {
        std::mem::take(&mut self.steps)
    }
}

impl Drop for Page {
    fn drop(&mut self) {
        if let Some(step) = self.steps.front() {
            assert!(thread::panicking(), "the test neither runs nor skips {step}");
        }
    }
}

fn parse_steps(path: &str, first_line: usize, text: &str) -> VecDeque<Step> {
    let step = |number: usize, text: &str| Step {
        text: text.to_owned(),
        output: String::new(),
        location: format!("{path}:{number}"),
    };
    let mut steps = VecDeque::new();
    let mut lines = (first_line..).zip(text.lines());
    while let Some((number, line)) = lines.next() {
        let Some((_, language)) = line.split_once("```").or_else(|| line.split_once("~~~")) else {
            continue;
        };
        let block = lines.by_ref().take_while(|(_, line)| !["```", "~~~"].contains(&line.trim()));
        if !["sh", "console"].contains(&language) {
            let content: Vec<&str> = block.map(|(_, line)| line).collect();
            steps.push_back(step(number, &content.join("\n")));
            continue;
        }
        let prompt = if language == "console" { "$ " } else { "" };
        for (number, line) in block {
            match line.trim().strip_prefix(prompt) {
                Some(command) => steps.push_back(step(number, command.split(" # ").next().unwrap().trim_end())),
                None => steps
                    .back_mut()
                    .expect("output follows a command")
                    .output
                    .extend([line, "\n"]),
            }
        }
    }
    steps
}
