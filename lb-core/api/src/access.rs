//! Authentication, and the refusal of cross-site requests.

use crate::message::{Error, Result};
use crate::state::ApiState;
use base64::prelude::{BASE64_STANDARD, Engine};
pub(crate) use lb_engine::admin::Role;
use lb_proxy::compile::Context;
use lb_proxy::model::auth::Accounts;
use parking_lot::Mutex;
use pingora_http::RequestHeader;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Time after which one failed login is forgotten. Failures expire one after another, as in a leaky bucket.
pub(crate) const PENALTY: Duration = Duration::from_secs(6);
/// Number of unexpired failures at which an address is refused.
const MAX_FAILURES: u32 = 10;
const MAX_LOGGED_NAME: usize = 64;
/// Maximum number of addresses whose failures are counted separately. Further addresses share one limit.
const MAX_ADDRESSES: usize = 4096;

fn highest_role<'a>(groups: impl Iterator<Item = &'a String>) -> Option<Role> {
    let roles = [Role::Viewer, Role::Operator, Role::Admin];
    groups.filter_map(|group| roles.into_iter().find(|role| role.name() == group)).max()
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct User {
    pub(crate) name: String,
    pub(crate) role: Role,
    address: Option<IpAddr>,
}

impl std::fmt::Display for User {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.name.escape_debug())?;
        if let Some(ip) = self.address {
            write!(f, " at {ip}")?;
        }
        Ok(())
    }
}

pub(crate) fn compile(context: &mut Context<'_>) -> Result<Accounts, String> {
    let name = context.service_userlist.clone().unwrap_or_else(|| "api".into());
    let requirement =
        format!("the API needs 'userlist {name}' with a user in the group 'viewer', 'operator' or 'admin'");
    let list = context.config.userlists.iter().find(|list| list.name == name).ok_or(&requirement)?;
    let accounts = Accounts::compile(list, context)?;
    if highest_role(accounts.groups()).is_none() {
        return Err(requirement);
    }
    Ok(accounts)
}

/// Refuses a request that another site's page has caused, because browsers add stored passwords to it.
pub(crate) fn check_origin(head: &RequestHeader) -> Result<()> {
    let values =
        |name| head.headers.get_all(name).into_iter().map(|value| value.to_str().unwrap_or_default());
    let host = values("host").next();
    let is_same_origin = |origin: &str| match (origin.split_once("://"), host) {
        (Some((_scheme, authority)), Some(host)) => authority.eq_ignore_ascii_case(host),
        _ => false,
    };

    if values("origin").all(is_same_origin)
        && values("sec-fetch-site").all(|site| matches!(site, "same-origin" | "none"))
    {
        return Ok(());
    }
    Err(Error::new(403, "Cross-site requests are refused."))
}

pub(crate) async fn authenticate(
    accounts: &Accounts,
    head: &RequestHeader,
    address: Option<IpAddr>,
    context: &lb_engine::admin::Context,
) -> Result<User> {
    let (name, password) =
        credentials(head).ok_or_else(|| Error::new(401, "Log in with HTTP Basic authentication."))?;

    // Hold the lock while checking the password, so that parallel guesses from one address cannot exceed the limit.
    let state = ApiState::of(context);
    let mut failures = failures_of(&state.failed_logins, address).lock_owned().await;
    let attempt = failures.hasher.hash_one((&name, &password));
    let is_repeated = failures.attempts.contains(&attempt);
    let expire_at = if is_repeated { failures.repeated_expire_at } else { failures.new_expire_at };
    if expire_at > Instant::now() + PENALTY * (MAX_FAILURES - 1) {
        return Err(Error::new(429, "Too many failed logins from this address."));
    }

    let Some(groups) = accounts.verify(&name, &password).await else {
        failures.record(attempt, is_repeated);
        if !is_repeated {
            let name = String::from_utf8_lossy(&name).chars().take(MAX_LOGGED_NAME).collect();
            let user = User { name, role: Role::Viewer, address };
            lb_engine::admin::audit::log(&context.active_plan.plan(), &format!("API: {user}: failed login"));
        }
        // Omit `WWW-Authenticate` for the web console. The browser would otherwise suspend the request for its login
        // dialog, and the console would report a timeout instead of a wrong password.
        let has_challenge =
            head.headers.get("x-requested-with").is_none_or(|value| value.as_bytes() != b"console");
        return Err(Error { has_challenge, ..Error::new(401, "Wrong user name or password.") });
    };

    let role = highest_role(groups.iter())
        .ok_or_else(|| Error::new(403, "This user is in none of the groups viewer, operator and admin."))?;
    Ok(User { name: String::from_utf8_lossy(&name).into(), role, address })
}

fn credentials(head: &RequestHeader) -> Option<(Vec<u8>, Vec<u8>)> {
    let (scheme, encoded) = head.headers.get("authorization")?.to_str().ok()?.split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    let decoded = BASE64_STANDARD.decode(encoded.trim()).ok()?;
    let colon = decoded.iter().position(|byte| *byte == b':')?;
    Some((decoded[..colon].to_vec(), decoded[colon + 1..].to_vec()))
}

/// The failed logins of one address.
///
/// A script with an outdated password repeats one attempt, which reveals nothing new. Repetitions therefore have their own
/// limit, and do not lock out the other users of the address.
struct Failures {
    /// The time at which all new attempts have expired.
    new_expire_at: Instant,
    /// The time at which all repeated attempts have expired.
    repeated_expire_at: Instant,
    /// The hashes of the latest names and passwords.
    attempts: VecDeque<u64>,
    hasher: RandomState,
}

impl Failures {
    fn new(now: Instant) -> Self {
        Self {
            new_expire_at: now,
            repeated_expire_at: now,
            attempts: VecDeque::new(),
            hasher: RandomState::new(),
        }
    }

    fn has_expired(&self, now: Instant) -> bool {
        self.new_expire_at <= now && self.repeated_expire_at <= now
    }

    fn record(&mut self, attempt: u64, is_repeated: bool) {
        if is_repeated {
            self.repeated_expire_at = Instant::now().max(self.repeated_expire_at) + PENALTY;
        } else {
            self.new_expire_at = Instant::now().max(self.new_expire_at) + PENALTY;
            self.attempts.truncate(MAX_FAILURES as usize);
            self.attempts.push_front(attempt);
        }
    }
}

/// The failed logins of all addresses.
#[derive(Default)]
pub(crate) struct FailedLogins(Mutex<BTreeMap<Option<IpAddr>, Arc<tokio::sync::Mutex<Failures>>>>);

/// Returns the failed logins of an IPv4 address, or of an IPv6 address's /64 network.
fn failures_of(logins: &FailedLogins, address: Option<IpAddr>) -> Arc<tokio::sync::Mutex<Failures>> {
    let network = address.map(|ip| match ip.to_canonical() {
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).into(),
        ip => ip,
    });

    let mut all = logins.0.lock();
    let now = Instant::now();
    if all.len() >= MAX_ADDRESSES {
        all.retain(|_, failures| !failures.try_lock().is_ok_and(|failures| failures.has_expired(now)));
    }

    let has_room = all.len() < MAX_ADDRESSES || all.contains_key(&network);
    let key = if has_room { network } else { None };
    Arc::clone(all.entry(key).or_insert_with(|| Arc::new(Failures::new(now).into())))
}
