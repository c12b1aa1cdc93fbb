//! A host without DNS, which remembers the files that a configuration reads.

use haproxy_cfg_parser::World;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

pub(crate) struct Offline<'a> {
    pub(crate) real: &'a dyn World,
    pub(crate) read: RefCell<BTreeMap<String, Vec<u8>>>,
}

impl World for Offline<'_> {
    fn env(&self) -> Vec<(String, String)> {
        self.real.env()
    }

    fn feature(&self, name: &str) -> bool {
        self.real.feature(name)
    }

    fn version(&self) -> String {
        self.real.version()
    }

    fn enabled(&self, option: &str) -> bool {
        self.real.enabled(option)
    }

    fn tls_library(&self) -> (String, String) {
        self.real.tls_library()
    }

    fn addresses(&self, _: &str) -> io::Result<Vec<IpAddr>> {
        Ok(vec![Ipv4Addr::LOCALHOST.into()])
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.real.read(path).inspect(|content| {
            _ = self.read.borrow_mut().insert(path.to_string_lossy().into(), content.clone())
        })
    }

    fn list_dir(&self, path: &Path) -> io::Result<Vec<String>> {
        self.real.list_dir(path)
    }

    /// A directory of private keys that this user cannot list counts as one unreadable certificate.
    fn is_dir(&self, path: &Path) -> bool {
        self.real.is_dir(path) && self.real.list_dir(path).is_ok()
    }
}
