//! The parser's and compiler's view of the machine during a rehearsal.
//!
//! Host names get made-up addresses, so that no DNS query is sent. The contents of files are recorded for `lb diff`, and
//! unreadable files get placeholders.

use crate::absent::Placeholders;
use haproxy_cfg_parser::{World, WorldWrapper, raw};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

thread_local! {
    /// The host names in address patterns, with their placeholder addresses. The resolver is a plain function, so it
    /// cannot hold them itself.
    pub(crate) static PATTERN_HOSTS: RefCell<BTreeMap<String, IpAddr>> = RefCell::default();
}

/// Gives a host name a fixed address in the range for benchmarks (RFC 2544).
pub(crate) fn resolve_pattern(name: &str) -> Option<IpAddr> {
    if name == "localhost" {
        return Some(Ipv4Addr::LOCALHOST.into());
    }
    if !name.contains(char::is_alphabetic) || name.contains([':', '/', ' ']) {
        return None;
    }

    let [high, low] =
        name.bytes().fold(0_u16, |hash, byte| hash.wrapping_mul(31) ^ u16::from(byte)).to_be_bytes();
    let address = IpAddr::from([198, 18, high, low]);
    PATTERN_HOSTS.with_borrow_mut(|hosts| hosts.insert(name.into(), address));
    Some(address)
}

pub(crate) struct OfflineWorld<'a> {
    pub(crate) real: &'a dyn World,
    /// Whether the parser is running. It resolves the host names in ACL address patterns, which need stand-ins. The
    /// compiler resolves the host names of servers.
    pub(crate) is_parsing: Cell<bool>,
    /// The contents of the files that were read, by path.
    pub(crate) read: RefCell<BTreeMap<String, Vec<u8>>>,
    pub(crate) placeholders: RefCell<Placeholders>,
}

impl WorldWrapper for OfflineWorld<'_> {
    fn inner(&self) -> &dyn World {
        self.real
    }

    /// Makes the caller fall back to `read`, which records the content.
    fn open(&self, _: &Path) -> io::Result<Option<std::fs::File>> {
        Ok(None)
    }

    fn modified(&self, _: &Path) -> Option<std::time::SystemTime> {
        None
    }

    fn resolves(&self, _: &str) -> bool {
        true
    }

    fn addresses(&self, host: &str) -> io::Result<Vec<IpAddr>> {
        let stand_in = if self.is_parsing.get() { resolve_pattern(host) } else { None };
        Ok(vec![stand_in.unwrap_or(Ipv4Addr::LOCALHOST.into())])
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        match self.real.read(path) {
            Ok(content) => {
                self.read.borrow_mut().insert(raw::os_text(path), content.clone());
                Ok(content)
            }
            Err(error) => self.placeholders.borrow_mut().stand_in(path).ok_or(error),
        }
    }

    fn list_dir(&self, path: &Path) -> io::Result<Vec<String>> {
        let names = self.real.list_dir(path);
        if names.is_err() {
            self.placeholders.borrow_mut().stand_in(path);
        }
        names
    }

    /// A directory of private keys that this user cannot list counts as one unreadable certificate.
    fn is_dir(&self, path: &Path) -> bool {
        self.real.is_dir(path) && self.real.list_dir(path).is_ok()
    }
}
