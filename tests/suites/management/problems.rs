//! The status names each fault's object and cause, and clears after the repair. `--nocapture` shows the times.

mod served;

use crate::support::machine::Machine;
use crate::support::origin::Origin;
use crate::support::pki::{Ca, with_days_left};
use crate::support::site::Site;
use crate::support::{TIMEOUT, client};
use lb_harness::loopback::Network;
use lb_harness::{command, http_request, wait};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::thread::sleep;
use std::time::{Duration, Instant};

/// Runs `show problems json`.
struct Status<'a>(&'a dyn Fn() -> String);

impl Status<'_> {
    /// Returns a line `CODE OBJECT: TEXT` for each problem.
    fn lines(&self) -> Vec<String> {
        let text = self.0();
        let Ok(report) = serde_json::from_str::<Value>(&text) else { return vec![text] };
        let line = |one: &Value| {
            let [code, object, text] = ["code", "object", "text"].map(|name| one[name].as_str().unwrap());
            format!("{code} {object}: {text}")
        };
        report["problems"].as_array().unwrap().iter().map(line).collect()
    }

    #[track_caller]
    fn wait(&self, what: &str, is_reached: impl Fn(&[String]) -> bool) -> Duration {
        let began = Instant::now();
        // A timeout shows the last report.
        wait::for_value(None::<String>, || {
            let lines = self.lines();
            (!is_reached(&lines)).then(|| format!("{what}: {lines:?}"))
        });
        began.elapsed()
    }

    #[track_caller]
    fn is_clear(&self) -> Duration {
        self.wait("no problem", <[_]>::is_empty)
    }

    #[track_caller]
    fn finds_only(&self, problem: &str, part: &str) -> Duration {
        let is_named = |line: &String| line.starts_with(&format!("{problem}:")) && line.contains(part);
        self.wait(problem, |lines| lines.len() == 1 && is_named(&lines[0]))
    }

    /// `cause` has just been made, and is dropped before the repair. No other problem may remain beside it.
    #[track_caller]
    fn finds<T, U>(&self, cause: T, problem: &str, part: &str, repair: impl FnOnce() -> U) {
        let shown = self.finds_only(problem, part);
        drop(cause);
        repair();
        println!("{problem} ({part}): shown after {shown:.1?}, cleared after {:.1?}", self.is_clear());
    }
}

#[derive(Clone, Copy)]
enum Behaviour {
    Healthy,
    /// Fails this percentage of the requests.
    Fails(u64),
    Garbles,
    Slow,
    Declines,
}
use Behaviour::{Declines, Fails, Garbles, Healthy, Slow};

struct Shop {
    site: Site,
    behaviours: Arc<Mutex<[Behaviour; 2]>>,
    origins: [Origin; 2],
}

impl Shop {
    /// Starts a site with two servers and steady traffic. `more` continues the configuration.
    fn start(more: &str) -> Self {
        let behaviours = Arc::new(Mutex::new([Healthy; 2]));
        let origins = [0, 1].map(|index| {
            let behaviours = Arc::downgrade(&behaviours);
            let count = AtomicU64::new(0);
            Origin::start(move |request| {
                let behaviour = behaviours.upgrade().map_or(Healthy, |all| all.lock().unwrap()[index]);
                let status = match (behaviour, request.header("x-client").is_some()) {
                    (Declines, false) => 503,
                    (Fails(share), true) if count.fetch_add(37, Relaxed) % 100 < share => 500,
                    (Garbles, true) => 0,
                    (Slow, true) => {
                        sleep(Duration::from_millis(1100));
                        200
                    }
                    _ => 200,
                };
                format!("HTTP/1.1 {status} Text\r\ncontent-length: 0\r\n\r\n").into()
            })
        });

        let site = Site::running(&format!(
            "frontend shop
                 bind <0>
                 http-request return status 503 if {{ var(proc.fault) -m int eq 1 }}
                 default_backend app
             frontend spare
                 bind <1>
                 bind <2> maxconn 1
             backend app
                 option httpchk
                 timeout check 20s
                 default-server check inter 1s rise 1 fall 2
                 server a {}
                 server b {}
             {more}",
            origins[0].address, origins[1].address
        ));
        for _ in 0..4 {
            send_traffic(site.at[0], &behaviours);
        }
        Self { site, behaviours, origins }
    }

    fn behave(&self, behaviours: [Behaviour; 2]) {
        *self.behaviours.lock().unwrap() = behaviours;
    }
}

/// Sends requests until `owner` is dropped.
fn send_traffic<T: Send + Sync + 'static>(to: SocketAddr, owner: &Arc<T>) {
    let owner = Arc::downgrade(owner);
    std::thread::spawn(move || {
        while owner.strong_count() > 0 {
            _ = http_request(to, "GET /", &["x-client: 1"], "");
            sleep(Duration::from_millis(150));
        }
    });
}

fn connect(to: SocketAddr, count: usize) -> Vec<TcpStream> {
    (0..count).map(|_| TcpStream::connect(to).unwrap()).collect()
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn faults_of_frontends() {
    let shop = Shop::start("");
    let at = shop.site.at;
    let cli = |line: &str| shop.site.cli(line);
    let status = Status(&|| cli("show problems json"));
    status.is_clear();

    status.finds(cli("disable frontend spare"), "frontend-stopped spare", "disabled", || {
        cli("enable frontend spare")
    });
    status.finds(connect(at[2], 2), "frontend-full spare", "with 1 conn", || ());
    cli("set maxconn frontend spare 3");
    status.finds(connect(at[1], 4), "frontend-full spare", "with 3 conn", || {
        cli("set maxconn frontend spare 99")
    });
    cli("set maxconn global 20");
    status.finds(connect(at[1], 25), "process-full ", "maxconn of 20", || ());

    status.finds(
        cli("experimental-mode on; set var proc.fault int(1)"),
        "frontend-errors shop",
        "fails",
        || cli("experimental-mode on; set var proc.fault int(0)"),
    );
    let all = |state: &str| cli(&format!("set server app/a state {state}; set server app/b state {state}"));
    status.finds(all("drain"), "backend-down app", "draining", || all("ready"));
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn faults_of_servers() {
    let shop = Shop::start("");
    let cli = |line: &str| shop.site.cli(line);
    let status = Status(&|| cli("show problems json"));
    for (behaviours, problem, part) in [
        ([Healthy, Slow], "server-slow app/b", "s to respond"),
        ([Healthy, Fails(43)], "server-errors app/b", "5xx responses"),
        ([Garbles, Healthy], "server-errors app/a", "invalid"),
        ([Fails(100); 2], "backend-errors app", "of its requests"),
        ([Declines, Healthy], "server-down app/a", "503"),
        ([Declines; 2], "backend-down app", "503"),
    ] {
        shop.behave(behaviours);
        status.finds((), problem, part, || shop.behave([Healthy; 2]));
    }

    let port = |port: u16| cli(&format!("set server app/b check-port {port}"));
    status.finds(port(1), "server-down app/b", "Layer4", || port(shop.origins[1].address.port()));
    cli("set maxconn server app/a 1; set maxconn server app/b 1");
    shop.behave([Slow; 2]);
    status.finds((), "backend-queue app", "wait for a server", || shop.behave([Healthy; 2]));
}

#[test]
fn outages_without_a_5xx_from_a_server_do_not_hide_each_other() {
    let hanging = Origin::start(|_| {
        sleep(Duration::from_secs(3));
        Vec::new()
    });
    let stalling = Origin::start(|_| b"HTTP/1.1 200 OK\r\ncontent-length: 99\r\n\r\nab".into());
    let site = Site::running(&format!(
        "listen hang
             bind <0>
             server s {}
         listen stall
             bind <1>
             timeout server 300
             server s {}
         listen dead
             bind <2>
             timeout connect 50
             server s 127.0.0.1:1
         listen idle
             bind <3>
             server s 127.0.0.1:1 weight 0",
        hanging.address, stalling.address
    ));

    let running = Arc::new(());
    for at in &site.at[1..] {
        send_traffic(*at, &running);
    }

    let impatient = Arc::downgrade(&running);
    let to = site.at[0];
    std::thread::spawn(move || {
        while let Some(_running) = impatient.upgrade()
            && let Ok(mut stream) = TcpStream::connect(to)
        {
            _ = stream.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n");
            sleep(Duration::from_millis(200));
            _ = socket2::SockRef::from(&stream).set_linger(Some(Duration::ZERO));
        }
    });

    let expected = [
        ("hang/s", "give up"),
        ("stall/s", "stall."),
        ("dead/s", "100 % of its requests, mostly with failed conn"),
        ("idle", "5xx"),
    ];
    Status(&|| site.cli("show problems json")).wait("four outages", |lines| {
        expected
            .iter()
            .all(|(object, cause)| lines.iter().any(|line| line.contains(object) && line.contains(cause)))
    });
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn loops_and_abandoned_bodies_are_outages() {
    let stalling = Origin::start(|_| b"HTTP/1.1 200 OK\r\ncontent-length: 99\r\n\r\nab".into());
    let site = Site::running(&format!(
        "frontend circle
            bind <0>
            http-request redirect location /
        listen stall
            bind <1>
            timeout server 1h
            server s {}",
        stalling.address
    ));

    let running = Arc::new(());
    send_traffic(site.at[0], &running);
    for _ in 0..10 {
        let running = Arc::downgrade(&running);
        let address = site.at[1];
        std::thread::spawn(move || {
            while running.strong_count() > 0
                && let Ok(mut stream) = TcpStream::connect(address)
            {
                // These fail only once the site has stopped. Closing with unread data resets the connection.
                _ = stream.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n");
                _ = stream.peek(&mut [0]);
                sleep(Duration::from_millis(1200));
            }
        });
    }

    Status(&|| site.cli("show problems json")).wait("two outages", |lines| {
        ["redirects in a loop", "responses that stall"].iter().all(|cause| lines.concat().contains(cause))
    });
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn faults_that_will_show_later() {
    const CONFIG: &str = "\
        frontend shop
            bind <0> ssl crt shop.pem ca-file ca.pem crl-file ca.crl verify required
            http-request deny if { path -f deny.lst }
        backend found
            discover file servers.txt
            server fixed 127.0.0.1:1\n";
    let mut site = Site::new();
    let ca = Ca::new(site.directory(), "ca.pem");
    let files = [
        ("shop.pem", with_days_left("shop", 60)),
        ("ca.crl", ca.crl(9)),
        ("deny.lst", "/a\n".into()),
        ("servers.txt", String::new()),
    ];
    let restore = |site: &Site| {
        for (name, content) in &files {
            site.write(name, content);
        }
    };
    restore(&site);
    site.start(CONFIG);

    let status = Status(&|| site.cli("show problems json"));
    let load = |file: &str, content: &str| {
        site.cli(&format!("set ssl {file} <<\n{content}")) + &site.cli(&format!("commit ssl {file}"))
    };
    let certificate = |days| load("cert shop.pem", &with_days_left("shop", days));
    let crl = |seconds| load("crl-file ca.crl", &ca.crl_until(9, seconds));

    status.is_clear();
    status.finds(certificate(5), "certificate-expiry shop.pem", "within 5 days", || certificate(60));
    status.finds(certificate(-1), "certificate-expiry shop.pem", "has expired", || certificate(60));
    status.finds(crl(-30), "crl-expiry ca.crl", "has expired", || crl(3600));

    site.configure(&format!("{CONFIG} misspelt\n"));
    status.finds((), "files-invalid ", "haproxy.cfg:", || site.configure(CONFIG));
    site.configure(&format!("{CONFIG}global\n user no-such-user\n"));
    status.finds((), "files-invalid ", "would not start", || site.configure(CONFIG));
    status.finds(std::fs::remove_file(site.path("deny.lst")), "files-invalid ", "would not start", || {
        restore(&site)
    });

    site.write("servers.txt", "nonsense");
    status.finds((), "source-failing found", "discovery", || restore(&site));
    site.configure("misspelt");
    command(&site.path("master.sock"), "reload", TIMEOUT).unwrap();
    site.configure(CONFIG);
    wait::for_text("Find the cause in the log", || site.cli("show problems"));
    let report = site.cli("show problems");
    assert!(
        report.contains("Fatal errors found in configuration") && !report.contains("misspelt"),
        "{report}"
    );

    let occupied = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    site.configure(&format!("{CONFIG}frontend new\n bind {}\n", occupied.local_addr().unwrap()));
    command(&site.path("master.sock"), "reload", TIMEOUT).unwrap();
    site.configure(CONFIG);
    wait::for_text("failed to start their listeners", || site.cli("show problems"));
    status.finds((), "reload-failed ", "reload", || site.reload(CONFIG));
}

#[test]
fn a_crl_that_expires_soon_or_starts_later_is_reported() {
    let mut site = Site::new();
    let ca = Ca::new(site.directory(), "ca.pem");
    site.write("shop.pem", with_days_left("shop", 60));
    for (crl, state, cause) in [
        (ca.crl_between(9, -86_400, 1800), "WARNING", "expires at"),
        (ca.crl_between(9, 3600, 86_400), "CRITICAL", "is not valid yet"),
    ] {
        site.write("ca.crl", crl);
        site.start(
            "frontend shop
                bind <0> ssl crt shop.pem ca-file ca.pem crl-file ca.crl verify required",
        );
        let report = site.cli("show problems");
        assert!(report.contains(&format!("{state} crl-expiry ca.crl")) && report.contains(cause), "{report}");
    }
}

#[test]
fn a_dead_ocsp_responder_is_reported_before_the_second_attempt() {
    let mut site = Site::new();
    let ca = Ca::new(site.directory(), "ca.pem");
    ca.issue_with_responder("shop", 2, Some(&format!("http://{}/", site.at[1])));
    site.start(
        "global
            ocsp-update.mode on
        frontend shop
            bind <0> ssl crt shop.pem",
    );
    Status(&|| site.cli("show problems json")).wait("the responder", |lines| {
        lines.iter().any(|line| line.starts_with("source-failing shop.pem: The OCSP response"))
    });
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_forgotten_instance_on_the_same_port_is_reported() {
    let site = Site::threaded(
        "frontend shop
            bind <0>
        frontend twice
            bind <1>
            bind <1>",
    );
    let forgotten = Site::running(&format!("frontend shop\n bind {}", site.at[0]));
    let status = Status(&|| site.cli("show problems json"));
    status.finds(forgotten, "port-shared shop", &site.at[0].to_string(), || ());
}

#[test]
fn a_backend_that_nobody_uses_is_no_outage() {
    let site = Site::running(
        "frontend shop
            bind <0>
            acl renewal path_beg /.well-known/acme-challenge/
            use_backend certbot if renewal
            use_backend green if { var(proc.colour) -m str green }
            default_backend blue
        backend blue
            server one 127.0.0.1:1
        backend green
            server one 127.0.0.1:1 check inter 100
        backend certbot
            server one 127.0.0.1:1 check inter 100",
    );
    let status = Status(&|| site.cli("show problems json"));
    wait::until("the check", || site.stat("certbot", "one", "status") == "DOWN");
    wait::until("a warning", || site.cli("show problems").contains("WARNING backend-down green"));
    site.cli("disable server green/one");
    status.is_clear();
}

#[test]
fn a_backend_without_discovered_servers_is_down() {
    let mut site = Site::new();
    site.write("servers.txt", "# none\n");
    site.start(
        "listen shop
            bind <0>
            discover file servers.txt",
    );
    let status = Status(&|| site.cli("show problems json"));
    status.finds((), "backend-down shop", "discovery", || site.write("servers.txt", "web 127.0.0.1:1\n"));
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn dead_protections_are_reported_without_health_checks() {
    let mut site = Site::new();
    site.write(
        "waf.conf",
        "[waf]
        spoe-agent waf
            messages request
            use-backend agents
        spoe-message request
            event on-frontend-http-request\n",
    );
    site.start(
        "global
            localpeer here
        peers mesh
            peer here <1>
            peer gone 127.0.0.1:1
        ring events
            server collector 127.0.0.1:1
        frontend shop
            bind <0>
            stick-table type integer size 1 nopurge peers mesh
            filter spoe engine waf config waf.conf
            http-request track-sc0 rand
            http-request forward-auth logins
        backend agents
            mode tcp
            retries 0
            server gone 127.0.0.1:1
        backend logins
            retries 0
            server gone 127.0.0.1:1",
    );
    let running = Arc::new(());
    send_traffic(site.at[0], &running);

    let status = Status(&|| site.cli("show problems json"));
    for expected in [
        "table-full shop",
        "service-failing agents",
        "service-failing logins",
        "service-failing events",
        "peer-down mesh/gone",
    ] {
        status.wait(expected, |lines| lines.iter().any(|line| line.starts_with(expected)));
    }
    wait::until("the effect of the full table", || {
        site.cli("show problems json").contains("counters refuse them")
    });
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn failing_lua_functions_are_reported_with_the_place_of_their_error() {
    let mut site = Site::new();
    site.write(
        "guards.lua",
        r#"local fault
        core.register_cli({ "fault" }, "", function(_, _, text) fault = text end)
        local function check()
            if fault then error(fault) end
            return "ok"
        end
        core.register_action("action", { "http-req" }, check)
        core.register_action("endless", { "http-req" }, function() while fault do end end)
        core.register_action("healthy", { "http-req" }, function() end)
        core.register_fetches("fetch", check)
        core.register_converters("converter", check)
        core.register_service("service", "http", function(applet)
            check()
            applet:set_status(200)
            applet:start_response()
        end)
        local Filter = { flags = filter.FLT_CFG_FL_HTX }
        function Filter.new() return { end_analyze = check } end
        core.register_filter("filter", Filter, function(class) return class end)"#,
    );
    site.start(
        "global
            tune.lua.bool-sample-conversion normal
            tune.lua.session-timeout 50ms
            lua-load guards.lua
        frontend shop
            bind <0>
            option literal-rules
            http-request lua.action
            http-request lua.endless
            http-request lua.healthy
            http-request set-var(txn.a) lua.fetch if { rand(3) eq 0 }
            http-request set-var(txn.b) path,lua.converter if { rand(2) eq 0 }
            http-request use-service lua.service
        frontend filtered
            bind <1>
            filter lua.filter
            http-request return status 200",
    );
    let running = Arc::new(());
    send_traffic(site.at[0], &running);
    send_traffic(site.at[1], &running);

    let status = Status(&|| site.cli("show problems json"));
    let wait_for = |name: &str, error: &str| {
        let start = format!("service-failing lua.{name}: ");
        status
            .wait(&start, |lines| lines.iter().any(|line| line.starts_with(&start) && line.contains(error)));
    };
    site.cli("fault SECRET");
    for name in ["action", "fetch", "converter", "service", "filter"] {
        wait_for(name, "runtime error at guards.lua:4");
    }
    assert!(!site.cli("show problems json").contains("SECRET"));
    assert!(site.messages().contains("guards.lua:4: SECRET"));
    wait_for("endless", "execution timeout");
    assert!(!status.lines().iter().any(|line| line.contains("lua.healthy")));

    site.cli("fault");
    status.wait("the recovery", |lines| !lines.iter().any(|line| line.starts_with("service-failing")));
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn failed_lua_tasks_are_reported_until_a_reload() {
    let config = "global
            tune.lua.bool-sample-conversion normal
            lua-load tasks.lua
        frontend shop
            bind <0>
            http-request return status 200";
    let once = "core.register_task(function() error('no list') end)";
    let repeatedly = "core.register_task(function()
            while true do
                core.register_task(function() error('no entry') end)
                core.msleep(100)
            end
        end)";
    for (script, text) in [(once, "until a reload"), (repeatedly, "Lua tasks fail")] {
        let mut site = Site::new();
        site.write("tasks.lua", script);
        site.start(config);
        Status(&|| site.cli("show problems json")).finds((), "service-failing lua", text, || {
            site.write("tasks.lua", "core.register_task(function() end)");
            site.reload(config);
        });
    }
}

#[test]
fn files_are_unchecked_while_the_monitor_does_not_respond() {
    let site = Site::running("frontend shop\n bind <0>");
    let status = Status(&|| site.cli("show problems json"));
    status.is_clear();
    let monitor = Pid::from_raw(site.pid_of("master"));
    kill(monitor, Signal::SIGSTOP).unwrap();
    status.finds((), "files-unchecked ", "unknown", || kill(monitor, Signal::SIGCONT).unwrap());
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn faults_of_other_nodes() {
    let network = Network::reserve().unwrap();
    let nodes = [1, 2, 3].map(|number| Machine::new(&format!("lb{number}"), network.host(number), None));
    let [first, second, third] = &nodes;
    let vip = network.host(100);
    // Each node has its own value of the variable.
    first.configure(&format!(
        "listen web
            bind {vip}:8080
            http-request return status 200 hdr x-directory \"$TMPDIR\"\n"
    ));
    first.init(&format!("--vip {vip}"));
    second.join(first);
    third.join(first);
    let status = Status(&|| first.try_run("lb status --json").1);
    status.is_clear();

    first.expect("lb cluster maintenance on lb2", 0, "lb2 is in maintenance");
    first.expect("lb cluster status", 1, "lb2 is in maintenance");
    status.finds((), "node-maintenance lb2", "maintenance", || {
        second.expect("lb cluster maintenance off", 0, "out of maintenance")
    });

    third.run("cp haproxy.cfg good.cfg; echo misspelt >> haproxy.cfg");
    first.wait_for("lb status", 1, "files-invalid, on lb3");
    first.expect("lb cluster status", 1, "would not start");
    third.run("cp good.cfg haproxy.cfg");
    status.is_clear();

    third.run("lb ctl @local disable frontend web");
    first.wait_for("lb status", 2, "frontend-stopped web, on lb3");
    first.wait_for("lb cluster status", 1, ": CRITICAL");
    third.run("lb ctl @local enable frontend web");
    status.is_clear();

    third.crash();
    status.wait("the crash", |lines| lines.iter().any(|line| line.starts_with("node-down lb3")));
    second.crash();
    first.wait_for("lb status", 2, "no-quorum lb1");
    second.start();
    third.start();
    status.is_clear();
}

#[test]
fn known_problems_and_roles_raise_nothing() {
    let shop = Shop::start(
        "frontend metrics
             bind <3>
             http-request use-service prometheus-exporter
         backend old
             server gone 127.0.0.1:1 check inter 100
             server off 127.0.0.1:1 disabled
         backend page
             server off 127.0.0.1:1 disabled
         global
             silence-problem backend-down old",
    );
    let site = &shop.site;
    let show_problems = || shop.site.cli("show problems json");
    let status = Status(&show_problems);
    wait::until("the silenced problem", || {
        site.cli("show problems").contains("Silenced:\n    No server is up in old")
    });
    status.is_clear();

    let metrics = || client::get(site.at[3], "/metrics", &[]).text();
    site.cli("disable frontend spare");
    wait::until("the metric", || {
        metrics().contains(r#"lb_problem{code="frontend-stopped",object="spare",severity="critical"} 1"#)
    });
    assert!(!metrics().contains("backend-down"));
    assert!(
        site.check("global\n silence-problem nonsense\nlisten a\n bind <0>")
            .unwrap_err()
            .contains("unknown code")
    );

    // The checks of a database select the primary.
    let primary = Origin::start(|_| b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n".into());
    let replica = Origin::start(|_| b"HTTP/1.1 503 No\r\ncontent-length: 0\r\n\r\n".into());
    let site = Site::running(&format!(
        "listen db
             mode tcp
             bind <0>
             option httpchk
             server one {0} check
             server two {1} check
         backend is_two_primary
             mode tcp
             option httpchk
             server two {1} check",
        primary.address, replica.address
    ));
    wait::until("the check", || site.stat("db", "two", "status") == "DOWN");
    assert!(site.cli("show problems").starts_with("OK: no problem"));

    // A witness that names no candidate is broken.
    let votes = ["one", "two"].map(|name| {
        format!("backend for_{name}\n mode tcp\n option httpchk\n server s {} check\n", replica.address)
    });
    let site = Site::running(&format!("frontend f\n bind <0>\n{}", votes.concat()));
    wait::until("a problem", || site.cli("show problems").contains("No server is up in for_one"));
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_problem_has_its_last_error_and_the_last_change() {
    let mut origin = Site::new();
    origin.write("expired.pem", with_days_left("app", -1));
    origin.start("frontend app\n bind <0> ssl crt expired.pem\n http-request return");
    let site = Site::running(&format!(
        "listen shop
             bind <0>
             retries 0
             server one {} ssl verify required ca-file {}",
        origin.at[0],
        origin.path("expired.pem").display()
    ));
    site.cli("set weight shop/one 2");
    let running = Arc::new(());
    send_traffic(site.at[0], &running);

    wait::for_text("its certificate was rejected: certificate has expired", || site.cli("show problems"));
    let report = site.cli("show problems");
    assert!(
        report.contains("set weight shop/one 2\n") && report.contains("set server shop/one state"),
        "{report}"
    );

    site.cli("set weight shop/one 0");
    wait::for_text("Those that are healthy have weight 0.", || site.cli("show problems"));
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_full_process_still_exports_that_problem() {
    let site = Site::running(
        "frontend shop
             bind <0>
         frontend metrics
             bind <1>
             http-request use-service prometheus-exporter",
    );
    site.cli("set maxconn global 5");
    let _clients = connect(site.at[0], 8);
    wait::for_text("process-full", || site.cli("show problems"));
    wait::for_text("code=\"process-full\"", || client::get(site.at[1], "/metrics", &[]).text());
}

#[test]
fn a_check_that_times_out_after_a_wrong_response_quotes_it() {
    let redis = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = redis.local_addr().unwrap();
    lb_harness::spawn_detached(move || {
        for mut stream in redis.incoming().flatten() {
            // An error means that the check has closed its connection.
            _ = stream.write_all(b"-NOAUTH Authentication required.\r\n");
            _ = std::io::copy(&mut stream, &mut std::io::sink());
        }
    });
    let site = Site::running(&format!(
        "listen redis
             mode tcp
             bind <0>
             option redis-check
             server one {address} check inter 300ms"
    ));
    wait::for_text("Layer7 timeout, after the response \"-NOAUTH Authentication required.\"", || {
        site.cli("show problems")
    });
}
