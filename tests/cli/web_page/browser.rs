//! A real headless Chromium with one tab, driven over the DevTools protocol on a pipe.
//!
//! `PEER_TEST_SCREENSHOTS` names a folder for screenshots. `PEER_TEST_CHROMIUM` names the program.
//! It ends by itself when the pipe closes, so it does not outlive a test that is killed.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};

use data_encoding::BASE64;
use serde_json::{Value, json};

use crate::support::guard;
use crate::support::programs::tool;
use crate::support::wait::{deadline, try_until};

/// Chromium reads requests from descriptor 3 and answers on 4. Its sandbox does not work for root.
const LAUNCH: &str = r#"exec "$1" --headless --no-sandbox --disable-gpu --no-proxy-server \
    --accept-lang=en --remote-debugging-pipe --user-data-dir="$(mktemp -d -p "$0")" 3<&0 4>&1 </dev/null >/dev/null 2>&1"#;
/// What a person can reach: an open dialog covers the rest.
const REACHABLE: &str = "(document.querySelector('dialog') ?? document)";

pub struct Browser {
    process: Child,
    messages: Receiver<Vec<u8>>,
    session: Option<Value>,
    last_id: u64,
}

impl Browser {
    pub fn start() -> Self {
        let mut command = Command::new("sh");
        command.args(["-c", LAUNCH]).arg(guard::folder()).arg(tool(&["chromium"]));
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let output = BufReader::new(process.stdout.take().unwrap());
        let (sender, messages) = channel();
        std::thread::spawn(move || {
            output
                .split(0)
                .map_while(Result::ok)
                .try_for_each(|message| sender.send(message))
        });
        let mut browser = Self {
            process,
            messages,
            session: None,
            last_id: 0,
        };
        let tab = browser.call("Target.createTarget", json!({"url": "about:blank"}));
        let mut attached = browser.call("Target.attachToTarget", json!({"targetId": tab["targetId"], "flatten": true}));
        browser.session = Some(attached["sessionId"].take());
        browser.call("Runtime.enable", json!({}));
        browser.call("Log.enable", json!({}));
        browser.resize(1280);
        browser
    }

    pub fn resize(&mut self, width: u32) {
        let size = json!({"width": width, "height": 800, "deviceScaleFactor": 1, "mobile": false});
        self.call("Emulation.setDeviceMetricsOverride", size);
    }

    pub fn open(&mut self, url: &str) {
        self.call("Page.navigate", json!({"url": url}));
    }

    /// Returns the value of a JavaScript expression, after its promise if it is one; null if it throws.
    pub fn evaluate(&mut self, expression: &str) -> Value {
        let request = json!({"expression": expression, "returnByValue": true, "awaitPromise": true});
        self.call("Runtime.evaluate", request)["result"]["value"].take()
    }

    /// Waits until the page shows `wanted`, and returns all that it shows.
    pub fn shows(&mut self, wanted: &str) -> String {
        self.until(&format!("document.body.innerText.includes({})", json!(wanted)));
        let text = self.text();
        assert!(
            !["undefined", "NaN", "Infinity", "[object"]
                .iter()
                .any(|junk| text.contains(junk)),
            "{text}"
        );
        text
    }

    /// Waits for an enabled button or a link with this text, and presses it.
    pub fn press(&mut self, label: &str) {
        let all = format!("[...{REACHABLE}.querySelectorAll('button:enabled, a')]");
        self.until(&format!(
            "{all}.find((one) => one.innerText.trim() === {}).click(), true",
            json!(label)
        ));
    }

    /// Waits for a field, and types over what it holds.
    pub fn fill(&mut self, selector: &str, text: &str) {
        self.until(&format!(
            "{{ const field = {REACHABLE}.querySelector('{selector}'); field.focus(); field.select(); true }}"
        ));
        self.call("Input.insertText", json!({"text": text}));
    }

    /// Waits for the option that begins with this text, and selects it.
    pub fn select(&mut self, name: &str, label: &str) {
        self.until(&format!(
            "{{ const list = document.querySelector('select[name={name}]'); \
             list.value = [...list.options].find((option) => option.text.startsWith({})).value; \
             list.dispatchEvent(new Event('change')) }}",
            json!(label)
        ));
    }

    /// Waits for the checkbox with this label, and clicks it.
    pub fn tick(&mut self, label: &str) {
        self.until(&format!(
            "[...document.querySelectorAll('label')].find((one) => one.innerText.trim() === {}).click(), true",
            json!(label)
        ));
    }

    /// Asserts that the view fits a phone. Also saves screenshots of both themes at both widths, if they are wanted.
    pub fn inspect_layout(&mut self, name: &str) {
        for width in [390, 1280] {
            self.resize(width);
            let used = self.evaluate("document.documentElement.scrollWidth");
            assert!(used.as_u64().unwrap() <= u64::from(width), "{name} is {used} pixels wide");
            let Some(folder) = std::env::var_os("PEER_TEST_SCREENSHOTS") else {
                continue;
            };
            for theme in ["dark", "light"] {
                self.evaluate(&format!(
                    "localStorage.theme = document.documentElement.dataset.theme = '{theme}'"
                ));
                let has_dialog = self.evaluate("document.querySelector('dialog') !== null") == true;
                let image = self.call("Page.captureScreenshot", json!({"captureBeyondViewport": !has_dialog}));
                let png = BASE64.decode(image["data"].as_str().unwrap().as_bytes()).unwrap();
                std::fs::write(Path::new(&folder).join(format!("{name}-{theme}-{width}.png")), png).unwrap();
            }
        }
    }

    /// Waits until a JavaScript expression is true.
    pub fn until(&mut self, condition: &str) {
        if let Err(report) = try_until(condition, || (self.evaluate(condition) == true).then_some(())) {
            panic!("{report}the page shows:\n{}", self.text());
        }
    }

    fn text(&mut self) -> String {
        self.evaluate("document.body.innerText")
            .as_str()
            .unwrap_or_default()
            .to_owned()
    }

    /// Sends a request and returns its result, which is null while the tab navigates. An uncaught exception of the page, or a breach of
    /// its content security policy, fails the test.
    fn call(&mut self, method: &str, params: Value) -> Value {
        const GONE: &str = "Chromium answers: install chromium-headless-shell, or set PEER_TEST_CHROMIUM";
        self.last_id += 1;
        let mut request = json!({"id": self.last_id, "method": method, "params": params});
        if let Some(session) = &self.session {
            request["sessionId"] = session.clone();
        }
        self.process
            .stdin
            .as_mut()
            .unwrap()
            .write_all(format!("{request}\0").as_bytes())
            .expect(GONE);
        loop {
            let mut message: Value = serde_json::from_slice(&self.messages.recv_timeout(deadline()).expect(GONE)).unwrap();
            if message["id"] == self.last_id {
                return message["result"].take();
            }
            assert!(
                message["method"] != "Runtime.exceptionThrown" && message["params"]["entry"]["source"] != "security",
                "{message:#}"
            );
        }
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // Waiting closes the pipe first.
        let _ = self.process.wait();
    }
}
