//! `balance uri [len N] [depth N] [whole] [path-only]`: the request target, or a part of it.

/// Options that select the hashed part of the request target.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct UriOptions {
    /// `len`: maximum number of bytes; 0 means no limit.
    len: usize,
    /// `depth`: maximum number of directory levels; 0 means no limit.
    depth: usize,
    /// `whole`: include the query string.
    whole: bool,
    /// `path-only`: skip the scheme and authority of an absolute target.
    path_only: bool,
}

impl UriOptions {
    /// Parses the arguments of `balance uri`.
    pub(crate) fn parse(args: &[&str]) -> Result<Self, String> {
        let mut options = Self::default();
        let mut words = args.iter();
        while let Some(word) = words.next() {
            let mut number = || {
                let value = words.next().and_then(|value| value.parse().ok()).filter(|value| *value > 0);
                value.ok_or_else(|| format!("'balance uri {word}' expects a positive integer."))
            };
            match *word {
                "len" => options.len = number()?,
                "depth" => options.depth = number()?,
                "whole" => options.whole = true,
                "path-only" => options.path_only = true,
                other => {
                    return Err(format!(
                        "'balance uri' only accepts parameters 'len', 'depth', 'path-only', and 'whole' (got '{other}')."
                    ));
                }
            }
        }
        Ok(options)
    }

    /// Returns the part of `target` to hash.
    pub(crate) fn hashed_part(self, target: &[u8]) -> &[u8] {
        let mut part = if self.path_only { path(target) } else { target };
        if self.len > 0 {
            part = part.get(..self.len).unwrap_or(part);
        }

        let mut slashes = 0;
        for (position, &byte) in part.iter().enumerate() {
            if byte == b'/' {
                slashes += 1;
                if self.depth > 0 && slashes > self.depth {
                    return &part[..position];
                }
            } else if byte == b'?' && !self.whole {
                return &part[..position];
            }
        }
        part
    }
}

/// Strips the scheme and authority from a request target.
fn path(target: &[u8]) -> &[u8] {
    if target.first() == Some(&b'/') {
        return target;
    }
    let authority = memchr::memmem::find(target, b"://").map_or(0, |at| at + 3);
    let rest = target.get(authority..).unwrap_or_default();
    memchr::memchr(b'/', rest).and_then(|at| rest.get(at..)).unwrap_or_default()
}
