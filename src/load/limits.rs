//! File descriptor and connection limits (HAProxy manual, sections 3.2 `maxconn` and 3.1
//! `ulimit-n`).

use crate::cli::message::{Messages, in_main};
use haproxy_cfg_parser::model::{Config, Mode, Proxy};
use lb_wire::process::shortage::SPARE_DESCRIPTORS;
use nix::sys::resource::{Resource, getrlimit, rlim_t, setrlimit};
use std::os::unix::process::CommandExt;
use std::process::Command;

/// Default for `fd-hard-limit`. It caps the automatic `maxconn` on systems whose file descriptor limit is
/// very high or unlimited.
const DEFAULT_HARD_LIMIT: u64 = 1_048_576;

/// Lower bound of the automatically computed `maxconn`.
const MIN_AUTO_MAXCONN: u64 = 100;

/// Descriptors reserved for standard streams, logs, the resolver and files being read.
const BASE_FDS: u64 = 16;

/// Descriptors reserved per traffic thread, for its poller, waker and similar.
const FDS_PER_THREAD: u64 = 4;

/// Connection and file descriptor limits of the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Limits {
    /// Maximum number of concurrent connections.
    pub(super) maxconn: u64,
    /// Total number of file descriptors needed: those for `maxconn` connections, plus listeners, health
    /// checks and other fixed uses.
    descriptors: u64,
    /// Minimum descriptor limit to set: `ulimit-n` if configured, otherwise `descriptors`.
    pub(crate) required: u64,
    /// Extra descriptors that connections may not use, kept for reloads and management. The limit includes them if the
    /// system allows it.
    spare: u64,
    /// The number of connections by which an automatic `maxconn` was lowered to make room for `spare`.
    pub(super) maxconn_reserve: u64,
    /// Upper bound for the descriptor limit (`fd-hard-limit`).
    ceiling: u64,
}

/// The soft and hard file descriptor limits of the process (`RLIMIT_NOFILE`).
#[derive(Clone, Copy, Debug)]
pub(crate) struct FdLimit {
    pub(crate) soft: u64,
    pub(crate) hard: u64,
}

/// Error for an insufficient file descriptor limit.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum FdLimitError {
    #[error("Cannot read the FD limit: {0}.")]
    Unreadable(#[from] nix::Error),
    /// The system or `fd-hard-limit` does not allow the requested limit.
    #[error("Cannot raise FD limit to {required}, limit is {limit}.")]
    CannotRaise {
        /// The requested descriptor limit.
        required: u64,
        /// The highest descriptor limit allowed.
        limit: u64,
    },
    /// `ulimit-n` is lower than `maxconn` requires.
    #[error(
        "FD limit ({limit}) too low for maxconn={maxconn}/maxsock={descriptors}. \
         Please raise 'ulimit-n' to {descriptors} or more to avoid any trouble."
    )]
    TooFew {
        /// The current soft descriptor limit.
        limit: u64,
        /// The configured connection limit.
        maxconn: u64,
        /// Number of descriptors that `maxconn` requires.
        descriptors: u64,
    },
}

/// Returns the number of file descriptors needed for everything except proxied connections, such as
/// listeners and health checks.
fn fixed_descriptors(config: &Config, threads: u64) -> u64 {
    let sockets = listening_sockets(config, threads);
    let stats_sockets = config.global.stats_sockets.iter().chain(&config.private_socket);
    let stats: u64 = stats_sockets.map(|socket| socket.bind.addresses.len() as u64).sum();
    let checks = config.proxies.iter().flat_map(|proxy| &proxy.servers).filter(|server| server.check.enabled);
    // A UDP listener has an epoll instance per thread, and each session has a socket.
    let mut udp: u64 = 0;
    for proxy in config.proxies.iter().filter(|proxy| proxy.mode == Mode::UDP && !proxy.disabled) {
        udp = udp.saturating_add(listener_descriptors(proxy, threads) + proxy.maxconn.unwrap_or(0));
    }
    (BASE_FDS + FDS_PER_THREAD * threads + sockets + stats + checks.count() as u64).saturating_add(udp)
}

fn listening_sockets(config: &Config, threads: u64) -> u64 {
    let relays =
        config.log_forwards.iter().map(|section| listener_descriptors(&section.to_frontend(), threads));
    config.proxies.iter().map(|proxy| listener_descriptors(proxy, threads)).chain(relays).sum()
}

/// Returns the number of descriptors that the listeners of `proxy` need.
fn listener_descriptors(proxy: &Proxy, threads: u64) -> u64 {
    let mut count = 0;
    for bind in &proxy.binds {
        for (address, _) in &bind.addresses {
            let per_port = if bind.options.has_one_socket_per_port(address) { 1 } else { threads };
            count += address.port_count() * per_port;
        }
    }
    count
}

/// Computes the limits. If `maxconn` is `None`, it is derived from the current hard descriptor
/// limit.
pub(super) fn compute(config: &Config, maxconn: Option<u64>, threads: u64, current_limit: FdLimit) -> Limits {
    let fixed = fixed_descriptors(config, threads);
    let ceiling = config.global.fd_hard_limit.unwrap_or(DEFAULT_HARD_LIMIT);
    let available = current_limit.soft.max(current_limit.hard).min(ceiling);
    let spare = if config.global.ulimit_n.is_some() {
        0
    } else {
        2 * SPARE_DESCRIPTORS + listening_sockets(config, threads)
    };

    // Each connection needs two descriptors. The spare ones take at most a quarter of the limit.
    let automatic_maxconn = |spare: u64| (available.saturating_sub(fixed + spare) / 2).max(MIN_AUTO_MAXCONN);
    let maxconn_without_spare = maxconn.unwrap_or_else(|| automatic_maxconn(0));
    let maxconn = maxconn.unwrap_or_else(|| automatic_maxconn(spare.min(available / 4)));
    let descriptors = maxconn.saturating_mul(2).saturating_add(fixed);
    Limits {
        maxconn,
        descriptors,
        required: config.global.ulimit_n.unwrap_or(descriptors),
        spare,
        maxconn_reserve: maxconn_without_spare - maxconn,
        ceiling,
    }
}

/// Returns the current soft and hard descriptor limits.
pub(crate) fn current() -> nix::Result<FdLimit> {
    getrlimit(Resource::RLIMIT_NOFILE).map(|(soft, hard)| FdLimit { soft, hard })
}

impl Limits {
    /// Raises the soft descriptor limit, and the hard limit if permitted. Never lowers either.
    ///
    /// # Errors
    /// Fails if the requested limit is not allowed, after raising the limit as far as possible.
    fn raise(&self, FdLimit { soft, hard }: FdLimit) -> Result<(), FdLimitError> {
        // Try to include the spare descriptors, but raise the hard limit only if it is too low without them.
        let with_spare = self.required.saturating_add(self.spare).min(self.ceiling);
        let try_raise = |limit: u64| {
            if limit <= soft.max(self.required) {
                return false;
            }
            set_fd_limit(limit, hard.max(limit)).is_ok()
        };
        if self.required > hard && try_raise(with_spare) {
            return Ok(());
        }
        if try_raise(with_spare.min(hard)) {
            return Ok(());
        }

        // Do without the spare descriptors.
        if soft >= self.required {
            return Ok(());
        }
        if self.required <= self.ceiling && set_fd_limit(self.required, hard.max(self.required)).is_ok() {
            return Ok(());
        }

        let limit = hard.min(self.ceiling);
        let _ = set_fd_limit(limit.max(soft), hard); // best effort; the shortfall is reported below
        Err(FdLimitError::CannotRaise { required: self.required, limit })
    }

    /// Checks that the soft descriptor limit is enough for `maxconn`.
    ///
    /// # Errors
    /// Fails if the limit is too low.
    fn check_sufficient(&self, soft: u64) -> Result<(), FdLimitError> {
        if soft >= self.descriptors {
            return Ok(());
        }
        Err(FdLimitError::TooFew { limit: soft, maxconn: self.maxconn, descriptors: self.descriptors })
    }
}

/// Raises the soft descriptor limit as far as possible without privileges.
pub(crate) fn raise_to_hard_limit() {
    let _ = current().and_then(|limit| set_fd_limit(limit.hard, limit.hard)); // a shortage is reported later
}

fn set_fd_limit(soft: rlim_t, hard: rlim_t) -> nix::Result<()> {
    setrlimit(Resource::RLIMIT_NOFILE, soft, hard)
}

/// Environment variable that sets how much address space mimalloc reserves, in KiB. mimalloc reads it only
/// at process start.
const ARENA_RESERVE_VAR: &str = "MIMALLOC_ARENA_RESERVE";

/// Re-executes lb with an environment variable that stops mimalloc from reserving address space. The
/// default reservation of 1 GiB would use up the `-m` memory limit. Returns only if the variable is already
/// set or `exec` fails.
pub(crate) fn reexec_without_arena_reserve() {
    if std::env::var_os(ARENA_RESERVE_VAR).is_some() {
        return;
    }
    let mut words = std::env::args_os();
    let name = words.next().unwrap_or_default();
    let mut command = Command::new("/proc/self/exe");
    // If `exec` fails, continue in this process. The `-m` memory limit may then be impossible to apply,
    // which is reported later.
    let _ = command.arg0(name).args(words).env(ARENA_RESERVE_VAR, "0").exec();
}

/// Address space beyond `-m` that the allocator may use, instead of aborting, while lb ends sessions.
const EMERGENCY_MEMORY: u64 = 64 << 20;

/// Limits the process's data segment to `mib` MiB (`-m`).
///
/// # Errors
/// Returns the error from `setrlimit`.
pub(crate) fn limit_memory(mib: u64) -> nix::Result<()> {
    let bytes = mib.saturating_mul(1024 * 1024);
    let (_, hard) = getrlimit(Resource::RLIMIT_DATA)?;
    setrlimit(Resource::RLIMIT_DATA, bytes, bytes.saturating_add(EMERGENCY_MEMORY).min(hard).max(bytes))
}

/// Raises the file descriptor limit. With `strict-limits`, an insufficient limit is fatal.
pub(crate) fn apply(limits: &Limits, config: &Config, messages: &Messages) -> Result<(), FdLimitError> {
    let strict = config.global.strict_limits.unwrap_or(true);

    if let Err(error) = limits.raise(current()?) {
        if strict {
            return Err(error);
        }
        messages.warning(&in_main(&error.to_string()));
    }

    if let Err(error) = limits.check_sufficient(current()?.soft) {
        if strict {
            return Err(error);
        }
        messages.alert(&in_main(&error.to_string()));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(set: impl FnOnce(&mut Config)) -> Config {
        let mut config = Config::default();
        set(&mut config);
        config
    }

    #[test]
    fn default_maxconn_fills_the_descriptor_limit() {
        let limits = compute(&config(|_| {}), None, 2, FdLimit { soft: 1024, hard: 20_000 });
        assert_eq!(limits.descriptors + limits.spare, 20_000);
        assert_eq!(limits.maxconn, (20_000 - limits.spare - BASE_FDS - 2 * FDS_PER_THREAD) / 2);
        assert_eq!(
            compute(
                &config(|c| c.global.fd_hard_limit = Some(1000)),
                None,
                2,
                FdLimit { soft: 1024, hard: 20_000 }
            )
            .descriptors,
            1000 - limits.spare
        );
        assert_eq!(
            compute(&config(|_| {}), None, 2, FdLimit { soft: 10, hard: 10 }).maxconn,
            MIN_AUTO_MAXCONN
        );
    }

    #[test]
    fn maxconn_decides_how_many_descriptors() {
        let limits = compute(&config(|_| {}), Some(5000), 1, FdLimit { soft: 1024, hard: 1024 });
        assert_eq!(limits.descriptors, 10_000 + BASE_FDS + FDS_PER_THREAD);
        assert_eq!(limits.required, limits.descriptors);
        assert_eq!(
            compute(
                &config(|c| c.global.ulimit_n = Some(99)),
                Some(5000),
                1,
                FdLimit { soft: 1024, hard: 1024 }
            )
            .required,
            99
        );
    }

    #[test]
    fn fd_hard_limit_caps_the_raised_limit() {
        let limits = compute(
            &config(|c| c.global.fd_hard_limit = Some(1000)),
            Some(5000),
            1,
            FdLimit { soft: 500, hard: 1_000_000 },
        );
        assert_eq!(
            limits.raise(FdLimit { soft: 500, hard: 1_000_000 }),
            Err(FdLimitError::CannotRaise { required: limits.descriptors, limit: 1000 })
        );
    }

    #[test]
    fn low_ulimit_is_reported() {
        let limits = Limits {
            maxconn: 5000,
            descriptors: 10_028,
            required: 500,
            spare: 0,
            maxconn_reserve: 0,
            ceiling: 1_000_000,
        };
        let error = limits.check_sufficient(1024).map_err(|error| error.to_string());
        assert_eq!(
            error,
            Err("FD limit (1024) too low for maxconn=5000/maxsock=10028. \
                 Please raise 'ulimit-n' to 10028 or more to avoid any trouble."
                .to_owned())
        );
    }
}
