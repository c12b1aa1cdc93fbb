//! Userlists and the credentials of HTTP authentication (HAProxy manual 3.4).

pub mod credentials;
pub(crate) mod offload;
pub(crate) mod password;

use crate::base::password_cache;
use crate::base::sample::encoding::BASE64;
use crate::model::exchange::Exchange;
use crate::model::plan::Context;
use base64::Engine as _;
use haproxy_cfg_parser::model::Userlist;
use lb_wire::http::HeaderId;
use lb_wire::http::header::ListSyntax;
use password::Password;
use sha2::{Digest, Sha256};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

impl Exchange {
    /// Records that a rule has used the client's credentials, so that the response may be personal.
    pub fn mark_authenticated(&self) {
        self.vars.is_authenticated.store(true, Relaxed);
    }

    /// Returns whether the request arrived with `Authorization`, or a rule has used other credentials.
    #[inline]
    pub fn is_authenticated(&self) -> bool {
        self.request.headers.was_received(HeaderId::Authorization) || self.vars.is_authenticated.load(Relaxed)
    }

    /// Returns the name in the request's Basic credentials, if a rule has verified the password against a userlist.
    pub fn verified_user(&self) -> Option<Vec<u8>> {
        if !self.vars.has_verified_password.load(Relaxed) {
            return None;
        }
        basic(self).map(|(user, _)| user)
    }
}

/// Splits the first element of an authorization header into scheme and credentials.
pub(crate) fn split(value: &[u8]) -> Option<(&[u8], &[u8])> {
    let value = value.get(..ListSyntax::of(value).element_end(value))?;
    let space = memchr::memchr(b' ', value)?;
    Some((value.get(..space)?, value.get(space..)?.trim_ascii()))
}

/// Returns the request's authentication scheme and credentials. With `option http-use-proxy-header`, they
/// are read from `Proxy-Authorization` if the request is addressed to a forward proxy.
pub(crate) fn scheme(exchange: &Exchange) -> Option<(&[u8], &[u8])> {
    let proxied = exchange.frontend.options.http_use_proxy_header
        && !matches!(exchange.request.target().first(), Some(b'/' | b'*'));
    let id = if proxied { HeaderId::ProxyAuthorization } else { HeaderId::Authorization };
    let scheme_and_credentials = split(exchange.request.headers.first_of(id)?)?;
    exchange.mark_authenticated();
    Some(scheme_and_credentials)
}

/// Decodes the user name and password of basic authentication (RFC 7617).
pub(crate) fn basic(exchange: &Exchange) -> Option<(Vec<u8>, Vec<u8>)> {
    let (scheme, credentials) = scheme(exchange)?;
    if !scheme.eq_ignore_ascii_case(b"basic") {
        return None;
    }

    let mut user = BASE64.decode(credentials).ok()?;
    if let Some(nul) = memchr::memchr(0, &user) {
        user.truncate(nul);
    }
    let colon = memchr::memchr(b':', &user)?;
    let password = user.split_off(colon + 1);
    user.truncate(colon);
    Some((user, password))
}

/// A compiled userlist.
pub(crate) struct Users {
    name: String,
    users: HashMap<Box<[u8]>, Entry>,
    has_hashes: bool,
}

/// A user's password and groups.
pub(crate) struct Entry {
    password: Password,
    pub(crate) groups: Vec<String>,
}

impl Users {
    /// Returns the compiled `list`, which all proxies share, and requests the rule that hashes its passwords.
    pub(crate) fn compile(list: &Userlist, context: &mut Context<'_>) -> Result<Arc<Self>, String> {
        let memo = context.memo();
        let known = memo.userlists.lock().get(&list.name).cloned();
        let users = match known {
            Some(users) => users,
            None => Arc::new(Self::build(list, context)?),
        };
        memo.userlists.lock().insert(list.name.clone(), Arc::clone(&users));

        if users.has_hashes {
            context.hash_rules.request(Arc::clone(&users));
        }
        Ok(users)
    }

    fn build(list: &Userlist, context: &mut Context<'_>) -> Result<Self, String> {
        let mut users = HashMap::with_capacity(list.users.len());
        for user in &list.users {
            let password = Password::compile(user, context)?;
            let mut groups = user.groups.clone();
            for (group, members) in &list.groups {
                if members.iter().any(|member| user.name == *member) {
                    groups.push(group.clone());
                }
            }
            users.insert(user.name.as_bytes().into(), Entry { password, groups });
        }

        let has_hashes = users.values().any(|entry| matches!(entry.password, Password::Hashed(_)));
        Ok(Self { name: list.name.clone(), users, has_hashes })
    }

    /// Returns the user that the request's credentials authenticate.
    pub(crate) fn authenticate(&self, exchange: &Exchange) -> Option<(Vec<u8>, &Entry)> {
        let (user, password) = basic(exchange)?;
        let entry = self.verify(&user, &password, exchange)?;
        Some((user, entry))
    }

    /// Checks the credentials of `exchange`, and records a success for [`Exchange::verified_user`].
    pub(crate) fn verify(&self, user: &[u8], password: &[u8], exchange: &Exchange) -> Option<&Entry> {
        let entry = self.find(user, password)?;
        exchange.vars.has_verified_password.store(true, Relaxed);
        Some(entry)
    }

    pub(crate) fn find(&self, user: &[u8], password: &[u8]) -> Option<&Entry> {
        self.users.get(user).filter(|entry| entry.password.verify(password))
    }
}

/// A userlist for a service that checks passwords itself.
pub struct Accounts(Arc<Users>);

impl Accounts {
    /// Compiles a userlist.
    ///
    /// # Errors
    /// Fails if a password has an unsupported scheme.
    pub fn compile(list: &Userlist, context: &mut Context<'_>) -> Result<Self, String> {
        // Discard the implicit hashing rule that `Users::compile` requests. It would hash a password before the service
        // has applied its rate limit.
        let earlier_rule_count = context.hash_rules.pending.len();
        let users = Users::compile(list, context);
        context.hash_rules.pending.truncate(earlier_rule_count);
        users.map(Self)
    }

    pub fn groups(&self) -> impl Iterator<Item = &String> {
        self.0.users.values().flat_map(|entry| &entry.groups)
    }

    /// Returns the user's groups if the password is right. Hashes are computed on another thread.
    pub async fn verify(&self, user: &[u8], password: &[u8]) -> Option<&[String]> {
        let Some(entry) = self.0.users.get(user) else {
            self.hash_in_vain(user, password).await;
            return None;
        };
        if let Some(hash) = entry.password.hash_for(password)
            && password_cache::get(&hash.text, password).is_none()
        {
            offload::fill_cache(Arc::clone(hash), password.to_vec()).await;
        }
        self.0.find(user, password).map(|entry| &entry.groups[..])
    }

    /// Spends the time of a hash on the unknown `user`, so that the delay does not reveal which names exist.
    async fn hash_in_vain(&self, user: &[u8], password: &[u8]) {
        let Some(any_entry) = self.0.users.values().next() else { return };
        let Some(hash) = any_entry.password.hash_for(password) else { return };

        // Each existing name has its own entries in the cache, so each unknown name needs its own too.
        let digest = Sha256::new().chain_update(user).chain_update(":").chain_update(password).finalize();
        let candidate = BASE64.encode(digest).into_bytes();
        if password_cache::get(&hash.text, &candidate).is_none() {
            offload::fill_cache(Arc::clone(hash), candidate).await;
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use haproxy_cfg_parser::{Source, SystemWorld, parse};

    #[test]
    fn proxies_share_a_userlist_and_each_requests_its_hashes() {
        let text = "userlist hashed
                user a password $1$saltsalt$qjXMvbEw8oaL.CzflDtaK/
            userlist plain
                user a insecure-password word\n";
        let (config, _) = parse(&[Source::new("test.cfg", text)], &SystemWorld::default());
        let memo = Context::new(&config, None).memo();
        let compile = |position: usize, hash_rules: usize| {
            let mut context = Context { memo: Some(Arc::clone(&memo)), ..Context::new(&config, None) };
            let users = Users::compile(&config.userlists[position], &mut context).unwrap();
            assert_eq!(context.hash_rules.pending.len(), hash_rules);
            users
        };
        assert!(Arc::ptr_eq(&compile(0, 1), &compile(0, 1)));
        assert_eq!(compile(1, 0).name, "plain");
    }
}
