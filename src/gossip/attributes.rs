//! Detects this machine's attributes, which constraints refer to as `attr.<key>`.
//!
//! `node` reads them once at startup from /proc, /etc/os-release and the standard library, and `membership` publishes them. An
//! attribute that cannot be read is omitted, and a constraint on it is not satisfied.

use std::collections::BTreeMap;
use std::fs;
use std::net::IpAddr;

use peer_upgrade::settings;

/// Returns the attributes of this machine and program, keyed without the `attr.` prefix. `address` is the address that other
/// peers connect to.
pub(crate) fn fingerprint(address: IpAddr) -> BTreeMap<String, String> {
    let release = fs::read_to_string("/etc/os-release").unwrap_or_default();
    let memory = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let cores = std::thread::available_parallelism().ok().map(usize::from);
    let facts = [
        ("cpu.arch", Some(cpu_arch(std::env::consts::ARCH).to_owned())),
        ("cpu.numcores", cores.map(|cores| cores.to_string())),
        (
            "cpu.totalcompute",
            cores
                .zip(megahertz())
                .map(|(cores, megahertz)| (cores * megahertz).to_string()),
        ),
        ("kernel.arch", Some(std::env::consts::ARCH.to_owned())),
        ("kernel.name", kernel_fact("ostype").map(|name| name.to_lowercase())),
        ("kernel.version", kernel_fact("osrelease")),
        ("memory.totalbytes", total_bytes(&memory)),
        ("os.name", release_field(&release, "ID")),
        ("os.version", release_field(&release, "VERSION_ID")),
        (settings::SETTINGS_ATTRIBUTE, Some(settings::announced())),
        ("peer.version", Some(env!("CARGO_PKG_VERSION").to_owned())),
        ("unique.hostname", kernel_fact("hostname")),
        ("unique.network.ip-address", Some(address.to_string())),
    ];
    let known = facts.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?)));
    known.filter(|(_, value)| !value.is_empty()).collect()
}

/// Returns the maximum CPU frequency in MHz, or the current frequency on a virtual machine that reports no maximum.
fn megahertz() -> Option<usize> {
    if let Ok(kilohertz) = fs::read_to_string("/sys/devices/system/cpu/cpu0/cpufreq/cpuinfo_max_freq") {
        return Some(kilohertz.trim().parse::<usize>().ok()? / 1000);
    }
    let info = fs::read_to_string("/proc/cpuinfo").ok()?;
    let (_, value) = info.lines().find(|line| line.starts_with("cpu MHz"))?.split_once(':')?;
    value.trim().split('.').next()?.parse().ok()
}

fn kernel_fact(name: &str) -> Option<String> {
    let text = fs::read_to_string(format!("/proc/sys/kernel/{name}")).ok()?;
    Some(text.trim().to_owned())
}

/// Maps Rust's name of a CPU architecture to the name that Nomad job files use.
fn cpu_arch(rust_name: &str) -> &str {
    match rust_name {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "x86" => "386",
        other => other,
    }
}

/// Returns the total memory in bytes, from a line such as `MemTotal: 8123456 kB`.
fn total_bytes(meminfo: &str) -> Option<String> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kib: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some((kib * 1024).to_string())
}

/// Returns the unquoted value of an os-release line such as `ID=ubuntu` or `VERSION_ID="22.04"`.
fn release_field(release: &str, field: &str) -> Option<String> {
    let value = release.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix('='))?;
    Some(value.trim().trim_matches(['"', '\'']).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_all_linux_attributes() {
        let found = fingerprint(IpAddr::from([10, 0, 0, 1]));
        for key in [
            "cpu.arch",
            "cpu.numcores",
            "kernel.version",
            "memory.totalbytes",
            "unique.hostname",
        ] {
            assert!(found.contains_key(key), "{key} is missing in {found:?}");
        }
        assert_eq!(found["kernel.name"], "linux");
        assert_eq!(found["peer.version"], env!("CARGO_PKG_VERSION"));
    }

    #[test]
    fn malformed_files_yield_no_attribute() {
        assert_eq!(total_bytes("MemFree: 1 kB\nMemTotal:       8 kB\n"), Some("8192".into()));
        assert_eq!(total_bytes("MemTotal: many kB"), None);
        let release = "PRETTY_NAME=\"x\"\nID_LIKE=debian\nID=ubuntu\nVERSION_ID=\"22.04\"\n";
        assert_eq!(release_field(release, "ID"), Some("ubuntu".into()));
        assert_eq!(release_field(release, "VERSION_ID"), Some("22.04".into()));
        assert_eq!(release_field("", "ID"), None);
    }
}
