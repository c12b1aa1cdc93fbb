//! Fetches for HTTP authentication and userlists, such as `http_auth` (HAProxy manual 3.4, 7.3.6).

mod crypt;
pub(super) mod offload;
mod password;
mod password_cache;

use super::header::element_end;
use super::{Built, Fetch, FetchSpec, fetch, plain, with};
use crate::exchange::Exchange;
use crate::http::HeaderId;
use crate::plan::Context;
use crate::sample::Needs::Request;
use crate::sample::converter::codec::BASE64;
use crate::sample::{Sample, Type};
use base64::Engine as _;
use haproxy_cfg_parser::model::Userlist;
use haproxy_cfg_parser::raw;
use password::Password;
use std::collections::HashMap;
use std::sync::Arc;

pub(super) const ROWS: &[FetchSpec] = &[
    fetch("http_auth", Type::Bool, Request, |args, context| {
        let users = Users::compile(args.userlist(0, context)?, context)?;
        // If the request has no credentials, return no sample instead of false, so that neither `-m found`
        // nor the `not` converter matches.
        with(users, |users, exchange| {
            let (user, password) = basic(exchange)?;
            Some(Sample::Bool(users.find(&user, &password).is_some()))
        })
    }),
    fetch("http_auth_group", Type::Str, Request, |args, context| {
        let users = Users::compile(args.userlist(0, context)?, context)?;
        Ok(Box::new(Group(users)))
    }),
    fetch("http_auth_type", Type::Str, Request, |_, _| {
        plain(|exchange| {
            let (scheme, _) = scheme(exchange)?;
            let bearer = scheme.eq_ignore_ascii_case(b"bearer").then_some(&b"Bearer"[..]);
            bearer.or_else(|| basic(exchange).map(|_| &b"Basic"[..])).map(Sample::str)
        })
    }),
    fetch("http_auth_user", Type::Str, Request, |_, _| {
        plain(|exchange| basic(exchange).map(|(user, _)| Sample::owned(user)))
    }),
    fetch("http_auth_pass", Type::Str, Request, |_, _| {
        plain(|exchange| basic(exchange).map(|(_, pass)| Sample::owned(pass)))
    }),
    fetch("http_auth_bearer", Type::Str, Request, |args, _| bearer(args)),
];

fn bearer(args: &super::Args<'_>) -> Built {
    with(args.header(0), |header, exchange| {
        let value = match header {
            Some(header) => exchange.request.headers.values(header).next()?,
            None => exchange.request.headers.first_of(HeaderId::Authorization)?,
        };
        let (scheme, token) = split(value)?;
        scheme.eq_ignore_ascii_case(b"bearer").then(|| Sample::str(token))
    })
}

/// Splits the first element of an authorization header into scheme and credentials.
fn split(value: &[u8]) -> Option<(&[u8], &[u8])> {
    let value = value.get(..element_end(value))?;
    let space = memchr::memchr(b' ', value)?;
    Some((value.get(..space)?, value.get(space..)?.trim_ascii()))
}

/// Returns the request's authentication scheme and credentials. With `option http-use-proxy-header`, they
/// are read from `Proxy-Authorization` if the request is addressed to a forward proxy.
fn scheme(exchange: &Exchange) -> Option<(&[u8], &[u8])> {
    let proxied = exchange.frontend.options.http_use_proxy_header
        && !matches!(exchange.request.target().first(), Some(b'/' | b'*'));
    let id = if proxied { HeaderId::ProxyAuthorization } else { HeaderId::Authorization };
    split(exchange.request.headers.first_of(id)?)
}

/// Decodes the user name and password of basic authentication (RFC 7617).
pub(crate) fn basic(exchange: &Exchange) -> Option<(Vec<u8>, Vec<u8>)> {
    let (scheme, credentials) = scheme(exchange)?;
    if !scheme.eq_ignore_ascii_case(b"basic") {
        return None;
    }
    let mut user = BASE64.decode(credentials).ok()?;
    user.truncate(memchr::memchr(0, &user).unwrap_or(user.len()));
    let colon = memchr::memchr(b':', &user)?;
    let password = user.split_off(colon + 1);
    user.truncate(colon);
    Some((user, password))
}

/// A compiled userlist.
struct Users {
    name: String,
    users: HashMap<Box<[u8]>, Entry>,
}

struct Entry {
    password: Password,
    groups: Vec<String>,
}

impl Users {
    fn compile(list: &Userlist, context: &mut Context<'_>) -> Result<Arc<Self>, String> {
        let mut users = HashMap::with_capacity(list.users.len());
        for user in &list.users {
            let password = Password::compile(user, context)?;
            let mut groups = user.groups.clone();
            let listed = list.groups.iter().filter(|(_, names)| names.contains(&user.name));
            groups.extend(listed.map(|(group, _)| group.clone()));
            users.insert((&*raw::bytes(&user.name)).into(), Entry { password, groups });
        }
        let list = Arc::new(Self { name: list.name.clone(), users });
        if list.users.values().any(|entry| matches!(entry.password, Password::Hashed(_))) {
            context.hash_rules.request(Arc::clone(&list));
        }
        Ok(list)
    }

    /// Returns the user that the request's credentials authenticate.
    fn authenticate(&self, exchange: &Exchange) -> Option<(Vec<u8>, &Entry)> {
        let (user, password) = basic(exchange)?;
        let entry = self.find(&user, &password)?;
        Some((user, entry))
    }

    fn find(&self, user: &[u8], password: &[u8]) -> Option<&Entry> {
        self.users.get(user).filter(|entry| entry.password.verify(password))
    }
}

/// The `http_auth_group` fetch. It yields the authenticated user's name. In an ACL, the patterns are compared
/// with that user's groups instead.
struct Group(Arc<Users>);

impl Fetch for Group {
    fn eval<'a>(&'a self, exchange: &'a Exchange) -> Option<Sample<'a>> {
        self.0.authenticate(exchange).map(|(user, _)| Sample::owned(user))
    }

    fn groups<'a>(&'a self, exchange: &Exchange) -> &'a [String] {
        self.0.authenticate(exchange).map_or(&[], |(_, entry)| &entry.groups)
    }
}
