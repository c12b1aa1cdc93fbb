//! Base64-encoded converter arguments, given literally or through a variable.

use crate::base::sample::encoding::BASE64;
use crate::model::exchange::Exchange;
use crate::model::sample::VarKey;
use crate::model::sample::fetch::Args;
use base64::Engine as _;
use std::borrow::Cow;

pub(super) enum Secret {
    Fixed(Vec<u8>),
    Variable(VarKey),
}

impl Secret {
    /// Parses the converter argument at `index` as a secret: either a base64 literal or the name of a
    /// variable. `name` identifies the argument in error messages.
    ///
    /// # Errors
    /// Fails if the argument is neither base64 nor a variable name.
    pub(super) fn read(args: &Args<'_>, index: usize, name: &str) -> Result<Self, String> {
        let text = args.required(index)?;
        if let Some(key) = VarKey::parse(text) {
            return Ok(Self::Variable(key));
        }
        BASE64.decode(text).map(Self::Fixed).map_err(|_| {
            format!(
                "failed to parse {name} : argument needs to be base64 encoded, and can either be a string or a variable"
            )
        })
    }

    /// Returns the decoded bytes, or `None` if the variable is unset or not valid base64.
    pub(super) fn bytes(&self, exchange: &Exchange) -> Option<Cow<'_, [u8]>> {
        match self {
            Self::Fixed(bytes) => Some(bytes.into()),
            Self::Variable(key) => BASE64.decode(exchange.var(*key)?.into_bytes()).ok().map(Cow::Owned),
        }
    }
}
