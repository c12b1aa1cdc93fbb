//! File discovery: one `NAME IP:PORT [OPTION VALUE]...` line per server. The file is polled for changes.

use super::DiscoveredServer;
use crate::error::SourceError;
use crate::snapshot::Snapshot;
use haproxy_cfg_parser::raw::list::decode;
use haproxy_cfg_parser::setting::{Kind, Zone};
use lb_proxy::base::privileged;
use lb_proxy::base::tiers::Listing;
use std::collections::HashSet;
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_128;

const SYNTAX: &str = "expected NAME IP:PORT [weight N] [tier N] [zone NAME]";
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Polling state for one server list file.
pub(super) struct FileSource {
    path: String,
    /// Hash of the content that was read last.
    digest: Option<u128>,
}

impl FileSource {
    pub(super) fn new(path: &str) -> Self {
        Self { path: path.to_owned(), digest: None }
    }

    /// Polls until the file's content changes, and returns its servers.
    ///
    /// # Errors
    /// Fails if the file cannot be read or is invalid.
    pub(super) async fn next(&mut self) -> Result<Snapshot, SourceError> {
        loop {
            let previous = self.digest.take();
            let content =
                privileged::read(&self.path).await.map_err(|error| format!("{}: {error}", self.path))?;
            self.digest = Some(xxh3_128(&content));
            if self.digest != previous {
                let text = decode(&content).map_err(|error| format!("{}: {error}", self.path))?;
                let servers = parse(&text).map_err(|error| format!("{}: {error}", self.path))?;
                return Ok(Snapshot { servers, ..Snapshot::default() });
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Parses a server list.
///
/// # Errors
/// Reports the first invalid line. The whole file is rejected, because it may be half written.
fn parse(text: &str) -> Result<Vec<DiscoveredServer>, String> {
    let mut names = HashSet::new();
    let mut all = Vec::new();
    for (line, number) in text.lines().zip(1..) {
        let invalid = |error: &str| format!("line {number}: {error}");
        let words: Vec<_> = line.split('#').next().unwrap_or_default().split_whitespace().collect();
        let (name, address, options) = match words.as_slice() {
            [] => continue,
            [name, address, options @ ..] => (*name, *address, options),
            _ => return Err(invalid(SYNTAX)),
        };

        let mut weight = None;
        let mut listing = Listing::default();
        for option in options.chunks(2) {
            match *option {
                ["weight", text] => weight = Some(text),
                ["tier", text] => {
                    listing.tier =
                        Some(text.parse().map_err(|_| invalid("the tier must be a number from 0 to 65535"))?);
                }
                ["zone", text] => {
                    listing.zone =
                        Some(Zone::parse(text).ok_or_else(|| invalid("invalid zone name"))?.to_owned());
                }
                _ => return Err(invalid(SYNTAX)),
            }
        }
        listing.overrides = listing.tier.is_some() || listing.zone.is_some();

        let address = address.parse().map_err(|_| invalid("the address is not IP:PORT"))?;
        let weight = match weight.map(str::parse::<u32>) {
            None => None,
            Some(Ok(weight @ 0..=256)) => Some(weight),
            Some(_) => return Err(invalid("the weight must be a number from 0 to 256")),
        };
        if !names.insert(name) {
            return Err(invalid("duplicate server name"));
        }
        all.push(DiscoveredServer { name: name.to_owned(), address, weight, listing });
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn reads_files_as_editors_save_them() {
        let all =
            parse(&decode(b"\xef\xbb\xbfa 127.0.0.1:1 # caf\xe9\rb 127.0.0.1:2\r\nc 127.0.0.1:3").unwrap());
        assert_eq!(
            all.unwrap().iter().map(|discovered| &*discovered.name).collect::<Vec<_>>(),
            ["a", "b", "c"]
        );
    }

    #[test]
    fn lines_are_servers() {
        let all = parse("# two\n\n a 127.0.0.1:80\nb [::1]:81 weight 7 # here\n").unwrap();
        let expected = [("a", "127.0.0.1:80", None), ("b", "[::1]:81", Some(7))];
        assert_eq!(all.len(), 2);
        for (discovered, (name, address, weight)) in all.iter().zip(expected) {
            assert_eq!(
                (&*discovered.name, discovered.address.to_string(), discovered.weight),
                (name, address.into(), weight)
            );
        }
        for (text, error) in [
            ("a 127.0.0.1:80\nb", "line 2: expected NAME"),
            ("a host:80", "line 1: the address"),
            ("a 127.0.0.1:80 weight 257", "line 1: the weight"),
            ("a 127.0.0.1:80\na 127.0.0.1:81", "line 2: duplicate server name"),
        ] {
            assert!(parse(text).unwrap_err().starts_with(error), "{text}");
        }
    }
}
