//! lb's request path: rules, samples, load balancing, stick tables and the HTTP and TCP proxy loops, with
//! the compiler that builds them from a configuration.
//!
//! # Code map
//!
//! Each of these source modules is a layer, and uses only those below it.
//!
//! | Layer | Contents |
//! |---|---|
//! | `transfer`, `change` | The versioned state for a new worker; runtime changes, and lb-overrides' `Site`. |
//! | `compile` | The compiler. `supported` lists the implemented keywords; `registry` carries state across reloads. |
//! | `serve` | The loops: `arrival`, `http`, `tcp` and `datagram`. `trace` and `delivery` observe them. |
//! | `builtin` | Fetches, converters, actions and log aliases, registered at link time like a module's. |
//! | `upstream` | Server selection, persistence, connections, pools, check scripts and `http_client`. |
//! | `model` | Types that refer to each other: exchanges, the plan, proxies, servers, samples, rules, guards, logs and filters. |
//! | `base` | The analysis of access rules, pattern indexes, stick tables, hashes, and file access through the monitor. |
//!
//! A *plan* is a compiled configuration. An *exchange* is one HTTP request with its response. A *rehearsal* simulates a
//! request, as `lb explain` does, and a *tap* traces live requests.
//!
//! # Life of a request
//!
//! 1. lb-engine accepts a connection and spawns a task. `serve::arrival` runs the connection-level rules and the TLS
//!    handshake. In `mode tcp`, `tcp::session` takes over. Otherwise `http::client` holds the idle connection in
//!    about a kilobyte.
//! 2. At the first byte, the task borrows buffers from the thread's pool (`http::work`). The remaining steps are in
//!    `http::exchange`, where `request::receive` parses the head.
//! 3. `request::route` runs the frontend's rules, selects a backend and runs the backend's rules. Rules work on an
//!    `Exchange` and have no access to a socket. After each proxy's rules, its filters may respond, as the cache
//!    does, or suspend the exchange. SPOE and Lua filters also act between the rulesets (`stage`).
//! 4. `origin` obtains a response, with one file for each kind of origin. For a server, it calls
//!    `upstream::selection`, which applies persistence or the balancing algorithm, or queues the request. The request
//!    then reuses an idle connection (`upstream::pool`) or opens one. Failures lead to retries and redispatch.
//! 5. `response::head` runs the response rules, and `response::body` copies both bodies concurrently with
//!    `http::relay`. After `101` or `CONNECT`, `response::tunnel` passes both sides to `tcp::relay`. Until the head is
//!    sent, any step can end in a `Stop`, which replaces the response with a local reply or closes the connection.
//! 6. The server connection returns to the pool. If it carries the client's identity, as with NTLM or a PROXY header,
//!    it stays with this client instead (`http::private`). If the client has left, `upstream::abandoned` keeps the
//!    server's slot. `finish` updates the counters and logs, and the task returns its buffers.
//!
//! ## Other protocols
//!
//! `http::Link` hides whether either side of an exchange is a connection or a stream. A `Carrier` is a stream that
//! transports HTTP over another protocol.
//!
//! - **HTTP/2.** `http::multiplex` runs each stream of a client from step 3, in its own task. `upstream::shared`
//!   drives connections to servers, and `connect::reversed` those of reverse HTTP (`rhttp@`).
//! - **HTTP/3.** lb-quic reads the sockets, and `http::carried` admits each connection. A module's `Dialer` opens and
//!   pools connections to QUIC servers.
//! - **FastCGI.** The server's `connect::Gateway` wraps each request in a `Carrier`. `upstream::pool::backlog` closes
//!   idle connections while a new one may be waiting for their processes.
//! - **SPOE and forward authentication** reach their backends through `upstream::detached`, which shares the server
//!   selection, queueing and retries of step 4. `upstream::subrequest` sends HTTP requests that way.
//! - **Lua and Pingora services** run as a `service::Applet`.
//! - **`engine pingora`.** Step 4 passes its connection to the backend's `connect::Engine`, or takes one from Pingora's
//!   pool (`upstream::engine`).
//!
//! ## Aborts
//!
//! An abort must not be mistaken for a clean end, so each of these decisions is made in one place.
//!
//! | Decision | Place |
//! |---|---|
//! | The termination code, and which side is blamed | `serve::ending::Ending` |
//! | Whether an HTTP client has gone | `Run::poll_client_gone`; `option abortonclose` only affects half-closes |
//! | FIN or reset in a TCP session or tunnel | `tcp::relay` |
//! | Whether a session was killed | lb-wire's `sessions` marks it, and the session's next wait reports that |
//!
//! A killed session closes its own sockets, is logged, and is never retried. During a connection attempt,
//! `on-marked-down` and `on-marked-up` only interrupt the attempt, because another server can still take the session.
//!
//! # Invariants
//!
//! ## Structure
//!
//! - The request loop has no code for any particular module. It calls modules only through `filter` and the tables in
//!   `module`. An exchange without filters pays one null test per call site.
//! - There is one rule interpreter. Rehearsals and taps attach a `Recorder` to it. An action that performs I/O needs an
//!   entry in lb-rehearsal's `stand_in`.
//! - Names, regular expressions and files are checked at load time, and compilation collects all errors.
//! - No keyword is silently ignored. `compile::supports` classifies each as implemented, ignored with a notice, or
//!   rejected. `-dK` and `docs/compatibility.md` are generated from that function.
//! - The compiler produces diagnostics with a kind, on which callers branch. Only a `Refusal` is
//!   recognised by its message (`compile::supported::gap`).
//!
//! ## Performance
//!
//! - Backends, servers, ACLs, variables and maps are resolved at compile time. Only computed names, names from scripts
//!   and agents, and the backends of SPOE, `forward-auth` and `mirror` need a hash lookup.
//! - The common path takes no shared lock. Taking a server slot is one atomic operation, counters are per thread, and
//!   balancing tables are swapped whole.
//! - Buffers, header arenas and variables are borrowed from the thread. An idle connection holds none of them, and no
//!   timer until its timeout is near.
//! - A client connection never changes threads. An idle server connection may move to a thread that has none.
//! - Logging never blocks. A line that its target cannot take immediately is dropped and counted.
//! - Traffic threads never free a plan. A separate thread frees replaced plans once they are unused.
//! - Buffers, headers, connections, queues and pools are all bounded by their settings.
//!
//! ## Security
//!
//! - Messages are always serialised from their parsed form, which prevents request smuggling. Rules can change
//!   headers, method and status, but not the message boundary.
//! - A rule sees all body bytes that have arrived, for every protocol and origin, and again after every wait
//!   (`http::exchange::arrived`).
//! - No fast path skips an access check. A cache hit runs its section's remaining `http-request` rules. If a reload
//!   changes the admission checks, a connection must pass the new ones (`arrival::readmit`).
//! - A keyword that uses a client's credentials calls `Exchange::mark_authenticated`, so that the cache shares no
//!   personal response.
//!
//! ## State
//!
//! - A server's address can change at any time. Read `Server::address_changes` before the address, to detect later
//!   whether a connection is stale.
//! - A reload prepares the new plan, swaps it in and retires the old one (`compile::registry::succession`). State is
//!   inherited by the rules of `compile::registry::snapshot`, whether or not the worker is replaced.
//! - The `Owner` of lb-overrides decides how long a runtime change lasts. During a reload, it corrects the inherited
//!   values (`change::load`) while the servers are *staged*, and so log nothing and take no requests. A *retired*
//!   server takes only its own plan's requests, which count against its replacement (`server::history`).
//! - Derived state, such as cached responses, survives a reload only if its `plan::Dependencies` are equal. The
//!   dependencies are found by scanning every string in the rules, so a new keyword need not declare its own.
//! - The runtime edits of a pattern list are the difference between its live and loaded entries (`pattern::overlay`).
//!   A changed file replaces only the keys that it changes.
//! - A node listens on a virtual IP only under a listen lease. When the lease ends, the listening sockets close first,
//!   and each connection accepted under it is reset before its next step.
//! - A session that can fail over writes exactly the bytes that it reads (`tcp::supervised`), because another node
//!   computes the position in one TCP stream from the position in the other. The session does not use its sockets while
//!   the privileged VIP agent is working on them.

pub mod base;
pub mod builtin;
pub mod change;
pub mod compile;
pub mod model;
pub mod serve;
pub mod testing;
pub mod transfer;
pub mod upstream;
