//! Real `peer` processes: started on free ports, asked through the command line, killed by their id.

use std::fs;
use std::io::Write;
use std::net::SocketAddr;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use serde_json::Value;

use super::servers::Server;
use super::wait::{deadline, until};
use super::{accounts, guard};

/// Peers that share one key; the first one starts the cluster, the others join through it.
pub struct PeerGroup {
    folder: PathBuf,
    /// The binary of its peers; `None` if it is the one under test.
    build: Option<PathBuf>,
    pub members: Vec<TestPeer>,
}

pub struct TestPeer {
    pub name: String,
    args: Vec<String>,
    folder: PathBuf,
    build: Option<PathBuf>,
    variables: Vec<(String, String)>,
    child: Option<Child>,
}

impl PeerGroup {
    /// A cluster with a fresh key and no peers.
    pub fn new(word: &str) -> Self {
        Self::with_binary(word, None)
    }

    /// The same for peers of this binary, for the baseline of a benchmark. They are asked over HTTP, which every version understands.
    pub fn from_binary(word: &str, binary: PathBuf) -> Self {
        Self::with_binary(word, Some(binary))
    }

    fn with_binary(word: &str, build: Option<PathBuf>) -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let folder = guard::folder().join(format!("{word}-{}", COUNT.fetch_add(1, Ordering::Relaxed)));
        fs::create_dir_all(&folder).expect("folder of the cluster");
        let output = command_of(build.as_deref())
            .args(["keygen", "--out"])
            .arg(folder.join("cluster.key"))
            .output()
            .expect("keygen runs");
        assert!(
            output.status.success(),
            "keygen failed: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        Self {
            folder,
            build,
            members: Vec::new(),
        }
    }

    /// Peers `sh-1`, `sh-2`, … in Shanghai and `bj-1`, `bj-2`, … in Beijing.
    pub fn in_two_sites(name: &str, shanghai: usize, beijing: usize) -> Self {
        let mut peers = Self::new(name);
        for number in 1..=shanghai {
            peers.add(&format!("sh-{number}"), "shanghai", &[]);
        }
        for number in 1..=beijing {
            peers.add(&format!("bj-{number}"), "beijing", &[]);
        }
        peers.await_members(shanghai + beijing);
        peers
    }

    pub fn key_file(&self) -> PathBuf {
        self.folder.join("cluster.key")
    }

    /// Makes a key for one peer and returns its path.
    pub fn peer_key(&self, name: &str) -> String {
        let made = command_of(self.build.as_deref())
            .current_dir(&self.folder)
            .args(["keygen", "--peer", name])
            .output()
            .expect("keygen runs");
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        self.folder.join(format!("{name}.key")).display().to_string()
    }

    /// Starts one more peer and waits until it is ready.
    pub fn add(&mut self, name: &str, datacenter: &str, extra: &[&str]) -> &TestPeer {
        self.add_peer(name, datacenter, extra, &[])
    }

    /// The same for a peer that has these environment variables, which the others lack.
    pub fn add_with_env(&mut self, name: &str, datacenter: &str, variables: &[(&str, &str)]) -> &TestPeer {
        self.add_peer(name, datacenter, &[], variables)
    }

    fn add_peer(&mut self, name: &str, datacenter: &str, extra: &[&str], variables: &[(&str, &str)]) -> &TestPeer {
        let folder = self.folder.join(name);
        fs::create_dir_all(&folder).expect("folder of the peer");
        let mut args: Vec<String> = match self.members.iter().find(|peer| peer.is_running()) {
            None => vec!["start".into()],
            Some(_) if extra.contains(&"--seed") => vec!["join".into()],
            Some(seed) => vec!["join".into(), "--seed".into(), seed.run_field("peer")],
        };
        let fixed = [
            ["--listen", "127.0.0.1:0"],
            ["--admin", "127.0.0.1:0"],
            ["--http", "127.0.0.1:0"],
        ];
        let wanted = fixed.iter().filter(|[flag, _]| !extra.contains(flag)).flatten();
        args.extend(
            wanted
                .chain(&["--name", name, "--datacenter", datacenter])
                .chain(extra)
                .map(|arg| (*arg).to_owned()),
        );
        args.extend(["--data-dir".into(), folder.join("data").display().to_string()]);
        if !extra.contains(&"--key-file") {
            args.extend(["--key-file".into(), self.key_file().display().to_string()]);
        }
        let mut peer = TestPeer {
            name: name.to_owned(),
            args,
            folder,
            build: self.build.clone(),
            variables: variables
                .iter()
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
                .collect(),
            child: None,
        };
        peer.spawn();
        peer.await_ready();
        self.members.push(peer);
        self.members.last().expect("just pushed")
    }

    pub fn peer(&self, name: &str) -> &TestPeer {
        self.members
            .iter()
            .find(|peer| peer.name == name)
            .unwrap_or_else(|| panic!("no peer {name}"))
    }

    pub fn peer_mut(&mut self, name: &str) -> &mut TestPeer {
        self.members
            .iter_mut()
            .find(|peer| peer.name == name)
            .unwrap_or_else(|| panic!("no peer {name}"))
    }

    /// Any peer that runs.
    pub fn any(&self) -> &TestPeer {
        self.members.iter().find(|peer| peer.is_running()).expect("a running peer")
    }

    /// SIGKILL to every peer.
    pub fn kill_all(&mut self) {
        self.members.iter_mut().for_each(TestPeer::kill);
    }

    /// SIGKILL to every peer, then all start again; the first one needs nobody, the others join through it.
    pub fn restart_all(&mut self) {
        self.kill_all();
        let mut seed = None;
        for peer in &mut self.members {
            peer.restart(seed.as_deref());
            seed.get_or_insert_with(|| peer.run_field("peer"));
        }
    }

    /// Waits until each running peer sees `count` live members.
    pub fn await_members(&self, count: usize) {
        for peer in self.members.iter().filter(|peer| peer.is_running()) {
            until(&format!("{} sees {count} live members", peer.name), || {
                let seen = peer.get("/v1/members").or_else(|| peer.json(&["members"]).ok())?;
                let live = seen["members"]
                    .as_array()?
                    .iter()
                    .filter(|member| member["state"] == "alive")
                    .count();
                (live == count).then_some(())
            });
        }
    }
}

impl TestPeer {
    fn spawn(&mut self) {
        let _ = fs::remove_file(self.run_file());
        let log = fs::OpenOptions::new()
            .create(true)
            .append(true)
            .open(self.log_file())
            .expect("log file");
        let child = command_of(self.build.as_deref())
            .args(&self.args)
            .envs(self.variables.iter().cloned())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .expect("the peer starts");
        fs::write(pid_file(child.id()), child.id().to_string()).expect("pid file");
        self.child = Some(child);
    }

    fn await_ready(&mut self) {
        let run_file = self.run_file();
        let name = self.name.clone();
        let log = self.log_file();
        let child = self.child.as_mut().expect("spawned");
        until(&format!("{name} is ready"), || {
            if let Some(status) = child.try_wait().expect("wait") {
                panic!("{name} ended with {status}: {}", fs::read_to_string(&log).unwrap_or_default());
            }
            fs::read_to_string(&run_file)
                .ok()
                .and_then(|text| serde_json::from_str::<Value>(&text).ok())
                .map(|_| ())
        });
    }

    pub fn data_dir(&self) -> PathBuf {
        self.folder.join("data")
    }

    /// Runs `peer secret set` on this peer's machine.
    pub fn set_secret(&self, name: &str, server: Server, uses: &str, value: &str) {
        self.try_set_secret(name, server, uses, value).unwrap();
    }

    /// The error is the command's standard error.
    pub fn try_set_secret(&self, name: &str, server: Server, uses: &str, value: &str) -> Result<(), String> {
        let file = guard::folder().join(format!("{name}.secret"));
        fs::write(&file, value).expect("the file can be written");
        let endpoint = format!("127.0.0.1:{}", server.port);
        let mut command = peer_command();
        command.args(["secret", "set", name, "--for", &endpoint, "--use", uses, "--data-dir"]);
        let input = fs::File::open(file).expect("it was just written");
        let output = command.arg(self.data_dir()).stdin(input).output().expect("peer runs");
        let error = String::from_utf8_lossy(&output.stderr).into_owned();
        output.status.success().then_some(()).ok_or(error)
    }

    /// Runs a shell command on this peer's machine, with `input` on its standard input. The command must succeed.
    pub fn run_in_shell(&self, line: &str, input: &str) {
        let script = format!(r#"peer() {{ "$0" "$@"; }}; printf %s "$1" | {line}"#);
        let mut shell = Command::new("sh");
        shell.args(["-c", &script]).arg(binary_under_test()).arg(input);
        shell.env_clear().env("PATH", std::env::var_os("PATH").expect("PATH is set"));
        let output = shell.env("PEER_DATA_DIR", self.data_dir()).output().expect("the shell runs");
        assert!(output.status.success(), "{line}: {output:?}");
    }

    pub fn run_file(&self) -> PathBuf {
        self.folder.join("data/run.json")
    }

    pub fn log_file(&self) -> PathBuf {
        self.folder.join("log")
    }

    pub fn log(&self) -> String {
        fs::read_to_string(self.log_file()).unwrap_or_default()
    }

    pub fn is_running(&self) -> bool {
        self.child.is_some()
    }

    pub fn pid(&self) -> u32 {
        self.child.as_ref().expect("running").id()
    }

    /// A field of run.json: `peer`, `admin` or `http`.
    pub fn run_field(&self, field: &str) -> String {
        let text = fs::read_to_string(self.run_file()).expect("run.json");
        let run: Value = serde_json::from_str(&text).expect("run.json is JSON");
        run[field]
            .as_str()
            .unwrap_or_else(|| panic!("run.json has no {field}: {text}"))
            .to_owned()
    }

    /// Runs a command against this peer, through its socket. Over TCP the peer reads the machine's list of connections each time, which is long here.
    pub fn cli(&self, args: &[&str]) -> Output {
        accounts::grant_for_job_file(args);
        let mut command = self.command(args);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let (child, (ended, end)) = (command.spawn().expect("the command starts"), std::sync::mpsc::channel());
        std::thread::spawn(move || ended.send(child.wait_with_output()));
        let output = end.recv_timeout(deadline());
        output
            .unwrap_or_else(|_| panic!("`peer {}` does not end", args.join(" ")))
            .expect("the command runs")
    }

    /// The same command, for a caller who starts it himself.
    pub fn command(&self, args: &[&str]) -> Command {
        let address = match self.build {
            None => self.folder.join("data").into_os_string(),
            Some(_) => self.run_field("http").into(),
        };
        let mut command = command_of(self.build.as_deref());
        command.arg("--address").arg(address).args(args);
        command
    }

    /// Runs it with `--json`; Err holds exit code and both outputs.
    pub fn json(&self, args: &[&str]) -> Result<Value, String> {
        let output = self.cli(&[args, &["--json"]].concat());
        let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
        let talk = || {
            format!(
                "{:?} {stdout} {}",
                output.status.code(),
                String::from_utf8_lossy(&output.stderr)
            )
        };
        if !output.status.success() {
            return Err(talk());
        }
        serde_json::from_str(&stdout).map_err(|e| format!("{e}: {}", talk()))
    }

    /// What `peer status JOB --json` prints. Tests poll it so often that starting a process each time took a twentieth of their processor time.
    pub fn status(&self, job: &str) -> Result<Value, String> {
        self.get(&format!("/v1/jobs/{job}"))
            .map_or_else(|| self.json(&["status", job]), Ok)
    }

    /// The same for a caller who can do without the status, so that a frozen peer does not hold it up.
    pub fn status_if_prompt(&self, job: &str) -> Option<Value> {
        self.get_within(&format!("/v1/jobs/{job}"), Duration::from_secs(1))
    }

    /// Asks the API through the peer's socket; `None` if it does not answer with success.
    fn get(&self, path: &str) -> Option<Value> {
        self.get_within(path, Duration::from_secs(10))
    }

    fn get_within(&self, path: &str, limit: Duration) -> Option<Value> {
        let mut socket = UnixStream::connect(self.folder.join("data/peer.sock")).ok()?;
        socket.set_read_timeout(Some(limit)).ok()?;
        let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
        socket.write_all(request.as_bytes()).ok()?;
        let answer = std::io::read_to_string(socket).ok()?;
        let (_, body) = answer.strip_prefix("HTTP/1.1 200")?.split_once("\r\n\r\n")?;
        serde_json::from_str(body).ok()
    }

    /// SIGKILL.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// TERM, STOP or CONT.
    pub fn signal(&self, signal: &str) {
        let status = Command::new("kill")
            .arg(format!("-{signal}"))
            .arg(self.pid().to_string())
            .status()
            .expect("kill runs");
        assert!(status.success(), "kill -{signal} {} failed", self.pid());
    }

    /// SIGTERM, then waits for the end.
    pub fn terminate(&mut self) -> std::process::ExitStatus {
        self.signal("TERM");
        self.await_exit()
    }

    /// Waits for the end of a peer that was told to end.
    pub fn await_exit(&mut self) -> std::process::ExitStatus {
        let mut child = self.child.take().expect("running");
        until(&format!("{} ends as it was told", self.name), || {
            child.try_wait().expect("wait")
        })
    }

    /// Starts it again with the same arguments and data_dir (ports differ).
    pub fn restart(&mut self, seed: Option<&str>) {
        self.kill();
        if let Some(seed) = seed {
            self.args[0] = "join".into();
            match self.args.iter().position(|arg| arg == "--seed") {
                Some(at) => self.args[at + 1] = seed.into(),
                None => self.args.splice(1..1, ["--seed".into(), seed.into()]).for_each(drop),
            }
        }
        self.spawn();
        self.await_ready();
    }

    /// Starts it again without a seed.
    pub fn start_alone(&mut self) {
        if let Some(at) = self.args.iter().position(|arg| arg == "--seed") {
            self.args.drain(at..at + 2);
        }
        self.args[0] = "start".into();
        self.restart(None);
    }

    /// Resident memory in MiB.
    pub fn resident_mib(&self) -> u64 {
        self.memory_mib("VmRSS:")
    }

    /// The most it ever had.
    pub fn peak_mib(&self) -> u64 {
        self.memory_mib("VmHWM:")
    }

    fn memory_mib(&self, field: &str) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid())).expect("proc status");
        let line = status.lines().find(|line| line.starts_with(field)).expect(field);
        line.split_whitespace()
            .nth(1)
            .and_then(|kib| kib.parse::<u64>().ok())
            .expect("a number")
            / 1024
    }
}

/// Returns an address for `--listen`. A free ephemeral UDP port will not do, because a TCP connection may have its number.
pub fn unused_address() -> SocketAddr {
    let output = Command::new(guard::script("lib/reserve-ports"))
        .arg("1")
        .output()
        .expect("the script runs");
    let port = String::from_utf8_lossy(&output.stdout).trim().parse().expect("a port");
    SocketAddr::from(([127, 0, 0, 1], port))
}

fn pid_file(pid: u32) -> PathBuf {
    guard::folder().join(format!("{pid}.pid"))
}

impl Drop for TestPeer {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<&str> = log.lines().filter(|line| !line.contains("gossip packet dropped")).collect();
            eprintln!(
                "--- {} ---\n{}",
                self.name,
                lines[lines.len().saturating_sub(40)..].join("\n")
            );
        }
        self.kill();
    }
}

/// The binary under test; `PEER_TEST_BINARY` or `PEER_BINARY` names another build of it.
pub fn binary_under_test() -> PathBuf {
    let other = std::env::var_os("PEER_TEST_BINARY").or_else(|| std::env::var_os("PEER_BINARY"));
    other.map_or_else(|| env!("CARGO_BIN_EXE_peer").into(), PathBuf::from)
}

/// A command that runs the binary under test, without the `PEER_` variables of the test's own environment.
pub fn peer_command() -> Command {
    command_of(None)
}

fn command_of(build: Option<&Path>) -> Command {
    let mut command = Command::new(build.map_or_else(binary_under_test, Path::to_owned));
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("PEER_")) {
        command.env_remove(name);
    }
    command.env("PEER_LOG", "peer=debug,krafka=warn,info");
    command
}
