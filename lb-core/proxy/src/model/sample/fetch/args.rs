//! Typed access to the arguments of fetches and converters, at load time.

use crate::base::sample::Place;
use crate::model::plan::Context;
use crate::model::sample::vars::VarKey;
use haproxy_cfg_parser::ByteString;
use haproxy_cfg_parser::model::{Arg, Userlist, VarName};
use lb_wire::http::HeaderKey;
use std::net::IpAddr;

/// The arguments of a fetch or converter, and the processing stage at which it is evaluated.
///
/// The parser has already checked the number and types of the arguments, so only optional ones can be
/// missing.
#[derive(Clone, Copy)]
pub struct Args<'a> {
    /// The parsed arguments of the sample fetch or converter.
    pub list: &'a [Arg],
    /// Processing stage at which the expression is evaluated, such as `http-response` rules.
    pub place: Place,
}

impl<'a> Args<'a> {
    fn get(&self, index: usize) -> Option<&'a Arg> {
        self.list.get(index).filter(|arg| !matches!(arg, Arg::Absent))
    }

    /// Returns a string argument, if present.
    pub fn bytes(&self, index: usize) -> Option<&'a ByteString> {
        match self.get(index)? {
            Arg::Str(word) | Arg::Regex(word, _) => Some(word),
            _ => None,
        }
    }

    /// Returns a copy of a string argument, which is empty if the argument is absent.
    pub fn owned_bytes(&self, index: usize) -> Vec<u8> {
        self.bytes(index).map(|word| word.to_vec()).unwrap_or_default()
    }

    /// Returns a mandatory string argument.
    pub fn required_bytes(&self, index: usize) -> Result<&'a ByteString, String> {
        self.bytes(index).ok_or_else(|| format!("missing argument {}", index + 1))
    }

    /// Returns a keyword or a name, or `Ok(None)` if the argument is absent. Fails if it is not UTF-8.
    pub fn text(&self, index: usize) -> Result<Option<&'a str>, String> {
        self.bytes(index).map(|_| self.required(index)).transpose()
    }

    /// Returns a mandatory keyword or name. Fails if the argument is not UTF-8.
    pub fn required(&self, index: usize) -> Result<&'a str, String> {
        self.required_bytes(index)?.to_str().ok_or_else(|| format!("argument {} is not UTF-8", index + 1))
    }

    /// Returns an integer argument, or `Ok(None)` if it is absent.
    pub fn int(&self, index: usize) -> Result<Option<i64>, String> {
        match self.get(index) {
            None => Ok(None),
            Some(Arg::Int(value)) => Ok(Some(*value)),
            Some(Arg::Time(value) | Arg::Size(value)) => Ok(Some(i64::try_from(*value).unwrap_or(i64::MAX))),
            Some(Arg::Str(text)) => match text.display().parse() {
                Ok(value) => Ok(Some(value)),
                Err(_) if text.is_empty() => Ok(None),
                Err(_) => Err(format!("'{}' is not an integer", text.display())),
            },
            Some(_) => Err(format!("argument {} is not an integer", index + 1)),
        }
    }

    /// Returns a header name argument as a lookup key.
    pub fn header(&self, index: usize) -> Option<HeaderKey> {
        self.bytes(index).filter(|name| !name.is_empty()).map(|name| HeaderKey::new(name))
    }

    /// Returns an IP address argument, or `Ok(None)` if it is absent.
    pub fn ip(&self, index: usize) -> Result<Option<IpAddr>, String> {
        match self.get(index) {
            None => Ok(None),
            Some(Arg::Ip(address) | Arg::Mask(address)) => Ok(Some(*address)),
            Some(Arg::Str(text)) => {
                let text = text.display();
                text.parse().map(Some).map_err(|_| format!("'{text}' is not an IPv4 or IPv6 address"))
            }
            Some(_) => Err(format!("argument {} is not an address", index + 1)),
        }
    }

    /// Returns a variable argument, or `Ok(None)` if it is absent.
    pub fn var(&self, index: usize) -> Result<Option<VarKey>, String> {
        match self.get(index) {
            None => Ok(None),
            Some(Arg::Var(name)) => Ok(Some(VarKey::new(name))),
            Some(Arg::Str(text)) if text.is_empty() => Ok(None),
            Some(Arg::Str(text)) => VarName::parse(text.display()).map(|name| Some(VarKey::new(&name))),
            Some(_) => Err(format!("argument {} is not a variable", index + 1)),
        }
    }

    /// Returns the `userlist` named by an argument.
    pub fn userlist<'c>(&self, index: usize, context: &Context<'c>) -> Result<&'c Userlist, String> {
        let name = self.required(index)?;
        context
            .config
            .userlists
            .iter()
            .find(|list| list.name == name)
            .ok_or_else(|| format!("unable to find userlist '{name}'"))
    }
}
