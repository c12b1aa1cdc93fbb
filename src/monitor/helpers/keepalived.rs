//! Detects a keepalived that runs beside lb and is configured with one of its VIPs.
//!
//! The interface's addresses do not reveal it. A keepalived in the backup state has none, and on the holder, lb
//! overwrites keepalived's address with its own.

use std::fs::{self, File};
use std::io::Read;
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

const DEFAULT_CONFIG: &str = "/etc/keepalived/keepalived.conf";
const MAX_FILE_SIZE: u64 = 1 << 20;
/// End of a raw socket's local address in `/proc/net/raw`, if its protocol is VRRP (112).
const VRRP_SUFFIX: &str = ":0070";

/// Returns the first of `vips` that the configuration of a running keepalived names. Included files are not read.
pub(super) fn contested_vip(vips: &[IpAddr]) -> Option<IpAddr> {
    if vips.is_empty() || !has_vrrp_socket() {
        return None;
    }
    let processes = fs::read_dir("/proc").ok()?.flatten();
    processes.filter_map(|process| config_of(&process.path())).find_map(|config| named_vip(&config, vips))
}

/// Returns whether a program in this network namespace uses VRRP.
fn has_vrrp_socket() -> bool {
    let is_vrrp = |row: &str| row.split_whitespace().nth(1).is_some_and(|local| local.ends_with(VRRP_SUFFIX));
    ["/proc/net/raw", "/proc/net/raw6"]
        .into_iter()
        .filter_map(|table| read(Path::new(table)))
        .any(|table| table.lines().any(is_vrrp))
}

/// Reads the configuration of the process with this directory in `/proc`, if it is a keepalived that runs as root.
fn config_of(process: &Path) -> Option<String> {
    // Another user must not choose the file that this privileged thread opens.
    if read(&process.join("comm"))?.trim_end() != "keepalived" || fs::metadata(process).ok()?.uid() != 0 {
        return None;
    }
    let path = config_path(&read(&process.join("cmdline"))?);
    if path.is_file() { read(&path) } else { None }
}

fn config_path(command_line: &str) -> PathBuf {
    let mut words = command_line.split(['\0', '=']).skip_while(|word| !matches!(*word, "-f" | "--use-file"));
    PathBuf::from(words.nth(1).unwrap_or(DEFAULT_CONFIG))
}

fn named_vip(config: &str, vips: &[IpAddr]) -> Option<IpAddr> {
    config
        .lines()
        .filter_map(|line| line.split(['#', '!']).next())
        .flat_map(|line| line.split([' ', '\t', '/', '{', '}']))
        .filter_map(|word| word.parse::<IpAddr>().ok())
        .find(|ip| vips.contains(ip))
}

fn read(path: &Path) -> Option<String> {
    let mut bytes = Vec::new();
    File::open(path).ok()?.take(MAX_FILE_SIZE).read_to_end(&mut bytes).ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_addresses_outside_comments_count() {
        let vip = IpAddr::from([10, 0, 0, 10]);
        assert_eq!(named_vip("virtual_ipaddress {10.0.0.10/24 dev eth0}", &[vip]), Some(vip));
        assert_eq!(named_vip("10.0.0.100\n# 10.0.0.10\n10.0.0.2 ! 10.0.0.10", &[vip]), None);
    }

    #[test]
    fn command_line_selects_the_file() {
        assert_eq!(config_path("keepalived\0--dont-fork\0"), Path::new(DEFAULT_CONFIG));
        assert_eq!(config_path("keepalived\0-f\0/a.conf\0-n\0"), Path::new("/a.conf"));
        assert_eq!(config_path("keepalived\0--use-file=/a.conf\0"), Path::new("/a.conf"));
    }
}
