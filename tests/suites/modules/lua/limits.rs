//! Tests of the time and memory limits of Lua scripts.

use super::start;
use crate::support::client::{Connection, get};
use crate::support::compare::on_both;
use crate::support::site::Site;
use lb_harness::wait;

#[test]
#[ignore = "runs with ./tests/run --all"]
fn variable_names_are_freed_with_their_scope() {
    let script = r#"core.register_action("fill", { "http-req" }, function(txn)
          local scope, count, length = txn.f:path():match("/(%a+)/(%d+)/(%d+)")
          local prefix = scope .. "." .. ("n"):rep(length) .. txn.f:rand() .. "_"
          for number = 1, tonumber(count) do txn:set_var(prefix .. number, number) end
          txn.c:set_var("v", prefix .. "last")
          txn:set_var("txn.result", txn:get_var(prefix .. count) .. txn.f:var(prefix .. "last"))
        end)"#;

    let mut site = Site::new();
    start(
        &mut site,
        script,
        " tune.lua.session-timeout 0
             tune.lua.burst-timeout 0
         frontend f
             bind <0>
             http-request lua.fill
             http-request return hdr x %[var(txn.result)]",
    );

    for is_http2 in [false, true] {
        let mut connection = Connection::open(site.at[0], is_http2, None).unwrap();
        for _ in 0..11 {
            assert_eq!(connection.get("/txn/5000/1", &[]).unwrap().header("x"), Some("5000v"));
        }
        for path in ["/req/2/300", "/sess/2/300", "/proc/2/300"] {
            assert_eq!(connection.get(path, &[]).unwrap().header("x"), Some("2v"));
        }
    }
    assert_eq!(get(site.at[0], "/sess/17/1000000", &[]).status, 500, "a full scope fails closed");
    assert_eq!(get(site.at[0], "/sess/1/1", &[]).header("x"), Some("1v"));
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn full_scope_fails_the_request_despite_a_tolerated_rewrite_failure() {
    let script = r#"core.register_action("fill", { "http-req" }, function(txn)
          if txn.f:path() == "/full" then
            for number = 1, 17 do txn:set_var("sess." .. ("n"):rep(1000000) .. number, number) end
          end
          txn.http:req_set_header("x-large", ("x"):rep(100000))
        end)"#;

    let mut site = Site::new();
    start(
        &mut site,
        script,
        " tune.lua.session-timeout 0
             tune.lua.burst-timeout 0
         frontend f
             bind <0>
             http-request strict-mode off
             http-request lua.fill
             http-request return status 200",
    );

    assert_eq!(get(site.at[0], "/", &[]).status, 200);
    assert_eq!(get(site.at[0], "/full", &[]).status, 500);
}

#[test]
fn a_path_that_does_not_fit_fails_the_request() {
    let script = r#"core.register_action("confine", { "http-req" }, function(txn)
          txn.http:req_set_path("/public" .. txn.f:path():rep(2))
        end)"#;
    let mut site = Site::new();
    start(
        &mut site,
        script,
        "frontend f
             bind <0>
             http-request lua.confine
             http-request return status 200",
    );
    assert_eq!(get(site.at[0], "/short", &[]).status, 200);
    assert_eq!(get(site.at[0], &format!("/{}", "x".repeat(12_000)), &[]).status, 500);
}

#[test]
fn a_slow_subscription_receives_the_events_of_a_whole_backend() {
    let script = r#"
        local handled, dispatched = 0, 0
        core.event_sub({ "SERVER_ADMIN" }, function() dispatched = dispatched + 1 end)
        core.event_sub({ "SERVER_ADMIN" }, function()
          while dispatched < 300 do core.msleep(10) end
          handled = handled + 1
        end)
        core.register_task(function()
          for _, server in pairs(core.backends.b.servers) do server:set_maint() end
        end)
        core.register_fetches("handled", function() return handled end)
    "#;
    let mut site = Site::new();
    start(
        &mut site,
        script,
        "frontend f
             bind <0>
             http-request return content-type text/plain lf-string %[lua.handled]
         backend b
             server-template s 300 127.0.0.1:1",
    );
    wait::until("all events", || get(site.at[0], "/", &[]).text() == "300");
}

#[test]
fn an_entry_that_a_list_refuses_is_logged() {
    let script = r#"core.register_action("ban", { "http-req" }, function(txn)
          core.add_acl("banned.lst", txn.f:query())
        end)"#;
    let mut site = Site::new();
    site.write("banned.lst", "");
    start(
        &mut site,
        script,
        "frontend f
             bind <0>
             http-request lua.ban
             http-request deny if { src -f banned.lst }
             http-request return status 200",
    );
    assert_eq!(get(site.at[0], "/?192.0.2.1", &[]).status, 200);
    assert!(!site.messages().contains("cannot add"));
    assert_eq!(get(site.at[0], "/?192.0.2.1/99", &[]).status, 200);
    wait::for_text("cannot add an entry to 'banned.lst'", || site.messages());
}

#[test]
fn a_failing_fetch_or_converter_fails_the_request() {
    let script = r#"
        local function is_banned(text) return tonumber(text) > 100 end
        core.register_fetches("banned", function(txn) return is_banned(txn.f:query()) end)
        core.register_converters("banned", is_banned)
    "#;
    let mut site = Site::new();
    start(
        &mut site,
        script,
        "frontend f
             bind <0>
             log <1> local0
             log-format %[lua.banned]
             http-request deny if { path /fetch } { lua.banned -m bool }
             http-request deny if { path /converter } { query,lua.banned -m bool }
             http-request return status 200",
    );
    for is_http2 in [false, true] {
        let status = |target: String| {
            let mut connection = Connection::open(site.at[0], is_http2, None).unwrap();
            connection.get(&target, &[]).unwrap().status
        };
        for path in ["/fetch", "/converter"] {
            assert_eq!(["1", "101", "x"].map(|query| status(format!("{path}?{query}"))), [200, 403, 500]);
        }
        // An error in a log format fails neither that request nor the next.
        let mut connection = Connection::open(site.at[0], is_http2, None).unwrap();
        assert_eq!(["/?x", "/?1"].map(|target| connection.get(target, &[]).unwrap().status), [200, 200]);
    }
}

#[test]
fn variables_of_scripts_are_listed_and_survive_writes_by_rules() {
    let script = r#"core.register_action("fill", { "http-req" }, function(txn)
          for _, name in ipairs({ "txn.kept", "txn.gone", "sess.kept", "proc.kept" }) do txn:set_var(name, 1) end
          txn:unset_var("txn.gone")
        end)"#;
    let mut site = Site::new();
    start(
        &mut site,
        script,
        "frontend f\n bind <0>\n http-request lua.fill\n http-request set-var(txn.other) int(2)\n \
         http-request return hdr x %[dump_all_vars(txn)];%[dump_all_vars(sess)];%[dump_all_vars(proc)]",
    );
    assert_eq!(
        get(site.at[0], "/", &[]).header("x"),
        Some("txn.kept=1, txn.other=2;sess.kept=1;proc.kept=1")
    );
}

#[test]
fn regular_expressions_count_towards_the_memory_limit() {
    let script = r#"core.register_action("compile", { "http-req" }, function(txn)
          local kept = {}
          local _, result = pcall(function()
            for number = 1, 100 do kept[txn.f:path() == "/keep" and number or 1] = select(2, Regex.new(("[ab]"):rep(500) .. number, true)) end
            return "compiled"
          end)
          txn:done({ body = result })
        end)"#;
    let mut site = Site::new();
    start(
        &mut site,
        script,
        " tune.lua.maxmem 4\n tune.lua.session-timeout 0\n tune.lua.burst-timeout 0\nfrontend f\n bind <0>\n http-request lua.compile",
    );
    assert_eq!(get(site.at[0], "/keep", &[]).text(), "not enough memory");
    assert_eq!(get(site.at[0], "/discard", &[]).text(), "compiled");
}

#[test]
fn a_result_that_exceeds_the_memory_limit_raises_an_error() {
    let script = r#"core.register_action("fill", { "http-req" }, function(txn)
          local _, result = pcall(function()
            local kept, text = {}, ("a"):rep(8000)
            for number = 1, 1000 do kept[number] = txn.c:upper(text) end
            return "filled"
          end)
          txn:done({ body = txn.c:upper(result) })
        end)"#;
    let mut site = Site::new();
    start(&mut site, script, " tune.lua.maxmem 4\nfrontend f\n bind <0>\n http-request lua.fill");
    assert_eq!(get(site.at[0], "/", &[]).text(), "NOT ENOUGH MEMORY");
}

#[test]
fn time_without_the_cpu_aborts_no_script() {
    // The blocking read simulates a stall. The loop also runs in a coroutine, where only the burst timeout applies.
    let script = r#"core.register_action("guard", { "http-req" }, function()
          local pipe = io.open("pipe")
          pipe:read("a")
          pipe:close()
          local function work() for _ = 1, 50000 do end end
          coroutine.wrap(work)()
          work()
          return act.DENY
        end)"#;

    on_both(|mut site| {
        let pipe = site.path("pipe");
        nix::unistd::mkfifo(&pipe, nix::sys::stat::Mode::S_IRWXU).unwrap();
        start(
            &mut site,
            script,
            " tune.lua.burst-timeout 500ms
                 tune.lua.session-timeout 500ms
             frontend f
                 bind <0>
                 http-request lua.guard
                 http-request return",
        );

        std::thread::spawn(move || {
            let _writer = std::fs::File::create(pipe).unwrap();
            std::thread::sleep(std::time::Duration::from_millis(700));
        });
        assert_eq!(get(site.at[0], "/", &[]).status, 403, "{}", site.messages());
    });
}
