//! Drives headless Chromium through its DevTools protocol, over a pair of pipes.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    process::{Child, Command, Stdio},
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use mosaik_tests::DEADLINE;
use serde_json::{Value, json};
use tempfile::TempDir;

const FLAGS: &str = "--headless --disable-gpu --disable-quic --no-first-run --disable-background-networking \
                     --disable-component-update --disable-sync --window-size=1400,1000 --remote-debugging-pipe";

/// A browser with one open page.
pub(super) struct Browser {
    process: Child,
    messages: mpsc::Receiver<Value>,
    requests: u64,
    session: Option<Value>,
    _profile: TempDir,
}

impl Browser {
    pub(super) fn open(url: &str) -> Self {
        let profile = tempfile::tempdir().expect("a temporary folder");
        // Chromium reads requests from descriptor 3, and answers on descriptor 4.
        let mut process = Command::new("sh")
            .args([
                "-c",
                r#"exec chromium "$@" 3<&0 4>&1 >/dev/null 2>&1"#,
                "sh",
            ])
            .args(FLAGS.split(' '))
            .arg("--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1")
            .arg(format!("--user-data-dir={}", profile.path().display()))
            // The sandbox refuses to run as root.
            .args(
                rustix::process::geteuid()
                    .is_root()
                    .then_some("--no-sandbox"),
            )
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("a shell");
        let answers = BufReader::new(process.stdout.take().expect("a piped stdout"));
        let (sender, messages) = mpsc::sync_channel(256);
        thread::spawn(move || {
            (answers.split(0).map_while(Result::ok)).try_for_each(|message| {
                sender.send(serde_json::from_slice(&message).expect("JSON"))
            })
        });
        let mut browser = Self {
            process,
            messages,
            requests: 0,
            session: None,
            _profile: profile,
        };
        let target = browser.request("Target.createTarget", json!({ "url": "about:blank" }));
        let attach = json!({ "targetId": target["targetId"], "flatten": true });
        browser.session =
            Some(browser.request("Target.attachToTarget", attach)["sessionId"].take());
        // A page in the background matches no `:focus`.
        browser.request(
            "Emulation.setFocusEmulationEnabled",
            json!({ "enabled": true }),
        );
        browser.request("Page.navigate", json!({ "url": url }));
        browser
    }

    /// Runs the body of a JavaScript function in the page, and returns its result.
    pub(super) fn run(&mut self, body: &str) -> Value {
        let call =
            json!({ "expression": format!("(() => {{ {body} }})()"), "returnByValue": true });
        let mut answer = self.request("Runtime.evaluate", call);
        assert!(answer["exceptionDetails"].is_null(), "{answer:#}");
        answer["result"]["value"].take()
    }

    /// Waits until an element matches `selector` and contains all `texts`.
    #[track_caller]
    pub(super) fn expect(&mut self, selector: &str, texts: &[&str]) {
        let script = format!(
            "return [...document.querySelectorAll({})].some(it => {}.every(text => it.textContent.includes(text)))",
            json!(selector),
            json!(texts)
        );
        let began = Instant::now();
        while self.run(&script) != true {
            if began.elapsed() > 2 * DEADLINE {
                let page = self.run("return document.body.innerText");
                panic!("no `{selector}` has {texts:?}; the page says {page}");
            }
            thread::sleep(Duration::from_millis(100));
        }
    }

    /// Gives the keyboard's focus to the first element that matches `selector` and contains `text`.
    #[track_caller]
    pub(super) fn focus(&mut self, selector: &str, text: &str) {
        self.expect(selector, &[text]);
        self.run(&format!(
            "[...document.querySelectorAll({})].find(it => it.textContent.includes({})).focus()",
            json!(selector),
            json!(text)
        ));
    }

    /// Presses and releases the space bar.
    pub(super) fn press_space(&mut self) {
        for kind in ["keyDown", "keyUp"] {
            let key = json!({ "type": kind, "key": " ", "text": " ", "windowsVirtualKeyCode": 32 });
            self.request("Input.dispatchKeyEvent", key);
        }
    }

    /// Sets the width of the window, in CSS pixels.
    pub(super) fn resize(&mut self, width: u32) {
        let size =
            json!({ "width": width, "height": 800, "deviceScaleFactor": 1, "mobile": false });
        self.request("Emulation.setDeviceMetricsOverride", size);
    }

    fn request(&mut self, method: &str, params: Value) -> Value {
        self.requests += 1;
        let mut request = json!({ "id": self.requests, "method": method, "params": params });
        if let Some(session) = &self.session {
            request["sessionId"] = session.clone();
        }
        let pipe = self.process.stdin.as_mut().expect("a piped stdin");
        write!(pipe, "{request}\0").expect("`chromium` is installed, and runs");
        loop {
            let message = self.messages.recv_timeout(2 * DEADLINE);
            let mut message = message.expect("`chromium` is installed, and answers");
            if message["id"] == self.requests {
                assert!(message["error"].is_null(), "{request}: {message}");
                return message["result"].take();
            }
        }
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // The end of its pipe ends the browser with all its processes.
        drop(self.process.stdin.take());
        let began = Instant::now();
        while matches!(self.process.try_wait(), Ok(None)) {
            if began.elapsed() > DEADLINE {
                drop(self.process.kill());
            }
            thread::sleep(Duration::from_millis(20));
        }
    }
}
