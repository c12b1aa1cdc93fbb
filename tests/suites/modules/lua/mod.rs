//! Lua scripts, compared with HAProxy where it behaves the same.

mod content;
mod errors;
mod headers;
mod http_client;
mod limits;
mod reference;
mod streaming;

use crate::support::client::{Connection, get};
use crate::support::compare::{connect, on_both, read_until};
use crate::support::message::{Message, response};
use crate::support::{origin::Origin, site::Site};
use lb_harness::{host::Need, skip, wait};
use std::io::{BufReader, Write};

const GLOBAL: &str = "global\n tune.lua.bool-sample-conversion normal\n";

fn start(site: &mut Site, script: &str, proxies: &str) {
    site.write("s.lua", script);
    site.start(&format!("{GLOBAL} lua-load s.lua\n{proxies}"));
}

/// Returns a server that replies with the request's body, or else its `x-lua` header.
fn echo() -> Origin {
    Origin::start(|request| response(200, "", request.header("x-lua").unwrap_or(&request.text())))
}

pub(super) fn post(site: &Site, target: &str, body: &[u8]) -> Option<Message> {
    let mut stream = connect(site.at[0]);
    let mut reader = BufReader::new(stream.try_clone().unwrap());
    let head = format!("POST {target} HTTP/1.1\r\nhost: a\r\ncontent-length: {}\r\n\r\n", body.len());
    std::thread::scope(|scope| {
        scope.spawn(move || stream.write_all(head.as_bytes()).and_then(|()| stream.write_all(body)));
        Message::read(&mut reader, false)
    })
}

#[test]
fn api_gives_the_same_results_as_in_haproxy() {
    let origin = echo();
    on_both(|mut site| {
        site.write("api.lua", include_str!("scripts/api.lua"));
        site.write("names.map", "a 1\n");
        site.start(&format!(
            "{GLOBAL} lua-load api.lua first
             frontend f
                 bind <0>
                 http-request track-sc0 req.hdr(x-in) table pool
                 http-request track-sc1 str(a=b) table other
                 http-request lua.remember one two
                 http-request lua.checks {}
             backend pool
                 stick-table type string size 10 store http_req_cnt
                 server one 127.0.0.1:1 weight 10
             backend other
                 stick-table type string size 10
                 server unix /nonexistent.sock",
            origin.address
        ));
        let reply = get(site.at[0], "/", &[("x-in", "value")]);
        assert_eq!((reply.status, reply.header("x"), reply.text().as_str()), (201, Some("1"), ""));
    });
}

#[test]
fn fetches_with_computed_names_have_their_values() {
    let origin = echo();
    let script = r#"
        core.register_fetches("field", function(txn, side, name)
          local unit = name == "rtt" and { "us" } or {}
          return txn.f[side .. "_" .. name](txn.f, table.unpack(unit)) and "set" or "missing"
        end)
    "#;
    on_both(|mut site| {
        let proxies = format!(
            "listen l
                 bind <0>
                 http-response set-header x %[lua.field(fc,rtt)],%[lua.field(bc,rtt)],%[lua.field(bc,src)]
                 server s {}",
            origin.address
        );
        start(&mut site, script, &proxies);
        assert_eq!(get(site.at[0], "/", &[]).header("x"), Some("set,set,set"));
    });
}

#[test]
fn actions_fetches_and_converters_combine_with_access_rules() {
    let origin = echo();
    let script = r#"
        core.register_fetches("user", function(txn, prefix) return prefix .. txn.sf:req_hdr("user") end)
        core.register_converters("twice", function(text) return text .. text end)
        core.register_action("gate", { "http-req" }, function(txn)
          core.msleep(1)
          local user = txn.f:req_hdr("user")
          if user == "broken" then error("no such thing") elseif user == "mallory" then return act.DENY end
          txn:set_var("txn.ok", true)
        end)
        core.register_action("mark", { "http-res", "http-after-res" }, function(txn) txn.http:res_add_header("x-mark", txn.f:status()) end)"#;

    on_both(|mut site| {
        start(
            &mut site,
            script,
            &format!(
                "listen l
                     bind <0>
                     http-request deny deny_status 404 if {{ path /before }}
                     http-request lua.gate
                     http-request deny deny_status 401 unless {{ var(txn.ok) -m bool }}
                     http-request set-header x-lua %[lua.user(-),lua.twice]
                     http-after-response lua.mark if {{ status 200 }}
                     server s {}",
                origin.address
            ),
        );

        for is_http2 in [false, true] {
            let fetch = |path, user| {
                Connection::open(site.at[0], is_http2, None).unwrap().get(path, &[("user", user)]).unwrap()
            };
            let allowed = fetch("/", "al");
            assert_eq!((allowed.text().as_str(), allowed.header("x-mark")), ("-al-al", Some("200")));
            assert_eq!(
                [fetch("/before", "al"), fetch("/", "mallory"), fetch("/", "broken")]
                    .map(|reply| reply.status),
                [404, 403, if site.is_lb() { 500 } else { 401 }]
            );
        }
        wait::until("the error", || site.messages().contains("s.lua:7: no such thing"));
    });
}

#[test]
fn services_stream_large_bodies_and_commands_answer() {
    let script = r#"
        core.register_service("echo", "http", function(applet)
          applet:add_header("x-request", applet.method .. applet.path .. applet.qs .. applet.length)
          local body = applet:receive()
          applet:start_response()
          applet:send(body)
        end)
        core.register_service("fail", "http", function() error("broken") end)
        core.register_service("lines", "tcp", function(applet) applet:send(applet:getline():upper() .. applet:receive(2)) end)
        core.register_cli({ "say", "hello" }, "greets", function(applet, _, _, name) applet:send("hello " .. name) end)"#;

    on_both(|mut site| {
        start(
            &mut site,
            script,
            "frontend f
                 bind <0>
                 http-request use-service lua.fail if { path /fail }
                 http-request use-service lua.echo
             frontend t
                 mode tcp
                 bind <1>
                 tcp-request content use-service lua.lines",
        );

        let body: Vec<u8> = (0..3_000_000_u32).map(|n| n as u8).collect();
        let reply = post(&site, "/p?q", &body).unwrap();
        assert_eq!(reply.header("x-request"), Some("POST/pq3000000"));
        assert!(reply.body == body);
        assert_eq!(get(site.at[0], "/fail", &[]).status, 500);
        assert_eq!(
            Connection::open(site.at[0], true, None).unwrap().get("/h2", &[]).unwrap().header("x-request"),
            Some("GET/h20")
        );

        let mut stream = connect(site.at[1]);
        stream.write_all(b"one\nab").unwrap();
        assert_eq!(read_until(&mut stream, "never"), "ONE\nab");
        assert_eq!(site.cli("say hello you").trim(), "hello you");
    });
}

#[test]
fn channels_and_filters_edit_the_payload() {
    let origin = echo();
    let script = r#"
        core.register_action("preamble", { "tcp-req" }, function(txn)
          local line = txn.req:line()
          txn.req:remove(0, #line)
          txn.res:send(line)
        end)
        local Upper = { id = "upper", flags = filter.FLT_CFG_FL_HTX }
        Upper.__index = Upper
        function Upper:new() return setmetatable({}, Upper) end
        function Upper:http_headers(txn, message)
          if message:is_resp() then filter.register_data_filter(self, message.channel) message:set_header("x-filter", Upper.word) end
        end
        function Upper:http_payload(txn, message)
          local body = message:body()
          if body then message:set(body:upper()) end
        end
        core.register_filter("upper", Upper, function(class, args) Upper.word = args[1] return class end)"#;

    on_both(|mut site| {
        start(
            &mut site,
            script,
            &format!(
                "listen h
                     bind <0>
                     filter lua.upper word
                     server s {0}
                 listen t
                     mode tcp
                     bind <1>
                     tcp-request inspect-delay 20s
                     tcp-request content lua.preamble
                     server s {0}",
                origin.address
            ),
        );

        let reply = post(&site, "/", b"small").unwrap();
        assert_eq!((reply.text().as_str(), reply.header("x-filter")), ("SMALL", Some("word")));
        if site.is_lb() {
            assert!(post(&site, "/", &[b'a'; 500_000]).unwrap().body == [b'A'; 500_000]);
        }

        let mut stream = connect(site.at[1]);
        stream.write_all(b"hello\nGET / HTTP/1.1\r\nx-lua: end\r\n\r\n").unwrap();
        assert!(read_until(&mut stream, "end").starts_with("hello\nHTTP/1.1 200"));
    });
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn runaway_scripts_are_stopped_and_waiting_ones_block_nobody() {
    let mut site = Site::new();
    let script = r#"
        local gate, chunk = core.queue(), ("x"):rep(100000)
        local actions = {
          spin = function() while true do pcall(function() while true do end end) end end,
          nested = function() coroutine.wrap(function() while true do end end)() end,
          grow = function() local all = {} while true do all[#all + 1] = chunk .. #all end end,
          wait = function() core.Alert("waiting") gate:pop_wait() end,
          open = function() gate:push(true) end,
          split = function(txn) txn.http:req_set_header("x", "a\r\nb: c") end,
        }
        core.register_action("run", { "http-req" }, function(txn) actions[txn.f:path():sub(2)](txn) txn:set_var("txn.ok", true) end)"#;
    start(
        &mut site,
        script,
        " tune.lua.session-timeout 900ms
             tune.lua.maxmem 8
         frontend f
             bind <0>
             http-request lua.run
             http-request deny unless { var(txn.ok) -m bool }
             http-request return hdr x %[req.fhdr(x)]",
    );

    let waiting = Connection::open(site.at[0], true, None).unwrap().start("GET", "/wait", &[]);
    wait::until("the waiting script", || site.messages().contains("waiting"));
    for (path, message) in [
        ("/spin", "execution timeout at s.lua:4"),
        ("/nested", "execution timeout at s.lua:5"),
        ("/grow", "out of memory"),
    ] {
        assert_eq!(get(site.at[0], path, &[]).status, 500);
        wait::until(message, || site.messages().contains(message));
    }

    assert_eq!(get(site.at[0], "/split", &[]).header("x"), Some("a%0D%0Ab: c"));
    assert!(!waiting.is_finished());
    assert_eq!(get(site.at[0], "/open", &[]).status, 200);
    assert_eq!(waiting.wait().unwrap().status, 200);
}

#[test]
fn mistakes_are_reported_when_the_configuration_loads() {
    on_both(|site| {
        site.write("good.lua", "core.register_action('one', { 'http-req' }, function() end, 1)");
        site.write("bad.lua", "\nlocal = 1");
        site.write("init.lua", "core.register_init(function() error('refused') end)");
        let check = |file: &str, rule: &str| {
            site.check(&format!("{GLOBAL} lua-load {file}\nfrontend f\n bind <0>\n {rule}"))
        };

        assert!(check("good.lua", "http-request lua.one x").is_ok());
        for rule in [
            "http-request lua.one",
            "http-request lua.two",
            "http-response lua.one x",
            "http-request deny if { lua.one -m found }",
            "filter lua.one",
        ] {
            assert!(check("good.lua", rule).is_err(), "{rule}");
        }
        assert!(check("bad.lua", "").unwrap_err().contains("bad.lua:2"));
        assert!(check("missing.lua", "").unwrap_err().contains("missing.lua"));
    });
}

#[test]
fn c_modules_load_and_reloads_start_afresh_under_chroot() {
    if !skip::unless(&[Need::Root]) {
        return;
    }
    if !std::path::Path::new("/usr/share/lua/5.4/openssl/hmac.lua").exists() {
        return skip::missing_tool("needs Lua modules (apt-get install lua-luaossl lua-socket)");
    }

    let script = r#"
        local hmac, mime, word = require("openssl.hmac"), require("mime"), require("word")
        local file, count = io.open("data"):read("a"), 0
        core.register_service("s", "http", function(applet)
          count = count + 1
          if applet.qs ~= "" then core.httpclient():get({ url = "http://" .. applet.qs }) end
          applet:start_response()
          applet:send(word .. file .. count .. mime.b64(hmac.new("k", "sha256"):final("m")):sub(1, 4) .. core.thread)
        end)"#;

    let (release, released) = std::sync::mpsc::channel::<()>();
    let released = std::sync::Mutex::new(released);
    let slow = Origin::start(move |_| {
        released.lock().unwrap().recv().map(|()| response(200, "", "")).unwrap_or_default()
    });

    let mut site = Site::new();
    for (name, content) in
        [("empty/.keep", ""), ("s.lua", script), ("lib/word.lua", "return 'old'"), ("data", "A")]
    {
        site.write(name, content);
    }
    let config = format!(
        "{GLOBAL} chroot empty
             user nobody
             lua-prepend-path lib/?.lua
             lua-load-per-thread s.lua
         frontend f
             bind <0>
             http-request use-service lua.s"
    );
    site.start(&config);
    assert_eq!(get(site.at[0], "/", &[]).text(), "oldA1tgCQ1");

    let running =
        Connection::open(site.at[0], true, None).unwrap().start("GET", &format!("/?{}", slow.address), &[]);
    wait::until("the running request", || !slow.requests("/").is_empty());
    site.write("lib/word.lua", "return 'new'");
    site.write("data", "B");
    site.reload(&config);
    assert_eq!(get(site.at[0], "/", &[]).text(), "newB1tgCQ1");
    release.send(()).unwrap();
    assert_eq!(running.wait().unwrap().text(), "oldA2tgCQ1");

    site.write("lib/word.lua", "error('broken')");
    assert!(site.master("reload").contains("Success=0"));
    assert_eq!(get(site.at[0], "/", &[]).text(), "newB2tgCQ1");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_shared_interpreter_serves_several_threads() {
    let mut site = Site::new();
    site.threads = 2;
    let script = r#"
        local requests = core.queue()
        core.register_task(function() while true do local job = requests:pop_wait() job.answers:push(job.text:upper()) end end)
        core.register_action("ask", { "http-req" }, function(txn)
          local answers = core.queue()
          requests:push({ text = txn.f:path(), answers = answers })
          txn:set_var("txn.answer", answers:pop_wait() .. txn.f:path())
        end)"#;
    start(
        &mut site,
        script,
        " tune.lua.forced-yield 7
         frontend f
             bind <0>
             http-request lua.ask
             http-request return hdr x %[var(txn.answer)]",
    );

    std::thread::scope(|scope| {
        for client in 0..8 {
            let mut connection = Connection::open(site.at[0], client % 2 == 0, None).unwrap();
            scope.spawn(move || {
                for path in (0..100).map(|n| format!("/a{client}-{n}")) {
                    assert_eq!(
                        connection.get(&path, &[]).unwrap().header("x"),
                        Some(&*(path.to_uppercase() + &path))
                    );
                }
            });
        }
    });
}

#[test]
fn refusals_and_failed_filters_let_nobody_in() {
    let origin = echo();
    let script = r#"
        core.register_action("stop", { "http-req" }, function(txn) core.msleep(1) if txn.f:path() == "/done" then txn:done() end end)
        core.register_service("page", "http", function(applet) applet:start_response() end)
        local Guard = { id = "guard", flags = filter.FLT_CFG_FL_HTX }
        Guard.__index = Guard
        function Guard:new() return setmetatable({}, Guard) end
        function Guard:http_headers(txn, message)
          if not message:is_resp() and message:get_headers().key[0] ~= "right" then txn:done({ status = 401 }) end
        end
        core.register_filter("guard", Guard, function(class) return class end)"#;

    on_both(|mut site| {
        start(
            &mut site,
            script,
            &format!(
                "listen l
                     bind <0>
                     filter lua.guard
                     http-request lua.stop
                     http-request use-service lua.page if {{ path /page }}
                     server s {}",
                origin.address
            ),
        );

        let status = |path, headers: &[_]| {
            Connection::open(site.at[0], false, None).unwrap().get(path, headers).map(|reply| reply.status)
        };
        for path in ["/server", "/page"] {
            assert_eq!(status(path, &[("key", "right")]), Some(200));
            assert_eq!(status(path, &[("key", "wrong")]), Some(401));
        }
        assert_ne!(status("/no-key", &[]), Some(200));
        assert_eq!(status("/done", &[("key", "right")]), None);

        let mut stream = connect(site.at[0]);
        stream.write_all(b"GET /page HTTP/1.1\r\nhost: a\r\nkey: right\r\n\r\n").unwrap();
        stream.shutdown(std::net::Shutdown::Write).unwrap();
        assert!(read_until(&mut stream, "\r\n").starts_with("HTTP/1.1 200"));
    });
    assert_eq!((origin.requests("/no-key").len(), origin.requests("/done").len()), (0, 0));
}

#[test]
fn held_payload_is_released_and_endless_services_answer_head() {
    let mut site = Site::new();
    let origin = echo();
    let script = r#"
        core.register_init(function() core.add_acl("virt@allowed", io.open("allowed"):read("l")) end)
        core.register_service("endless", "http", function(applet)
          applet:start_response()
          while true do applet:send("x") core.msleep(10) end
        end)
        local Delay = { id = "delay" }
        Delay.__index = Delay
        function Delay:new() return setmetatable({}, Delay) end
        function Delay:start_analyze(txn, channel) filter.register_data_filter(self, channel) end
        function Delay:tcp_payload()
          self.holds = not self.holds
          if self.holds then filter.wake_time(5) return 0 end
        end
        core.register_filter("delay", Delay, function(class) return class end)"#;
    let proxies = format!(
        "frontend f
             bind <0>
             http-request deny unless {{ path -f virt@allowed }}
             http-request use-service lua.endless
         listen t
             mode tcp
             bind <1>
             filter lua.delay
             server s {}",
        origin.address
    );

    site.write("allowed", "/old");
    start(&mut site, script, &proxies);
    assert_eq!(get(site.at[1], "/", &[("x-lua", "delayed")]).text(), "delayed");

    site.write("allowed", "/new");
    site.reload(&format!("{GLOBAL} lua-load s.lua\n{proxies}"));
    let head =
        |path| Connection::open(site.at[0], false, None).unwrap().request("HEAD", path, &[]).unwrap().status;
    assert_eq!([head("/old"), head("/new")], [403, 200]);
}

#[test]
fn a_service_runs_to_its_end_for_head() {
    let script = r#"local finished = 0
        core.register_service("count", "http", function(applet)
          applet:start_response()
          applet:send(tostring(finished))
          core.yield()
          finished = finished + 1
        end)"#;
    let mut site = Site::new();
    start(&mut site, script, "frontend f\n bind <0>\n http-request use-service lua.count");
    Connection::open(site.at[0], false, None).unwrap().request("HEAD", "/", &[]).unwrap();
    assert_eq!(get(site.at[0], "/", &[]).text(), "1");
}

#[test]
fn services_see_the_length_of_chunked_bodies_and_may_send_nothing() {
    let script = r#"core.register_service("redirect", "http", function(applet)
          applet:set_status(302)
          applet:add_header("location", "/" .. applet.length)
          applet:start_response()
          applet:send("")
        end)"#;
    let mut site = Site::new();
    start(
        &mut site,
        script,
        "frontend f\n bind <0>\n option http-buffer-request\n http-request use-service lua.redirect",
    );

    let mut stream = connect(site.at[0]);
    let mut reader = BufReader::new(stream.try_clone().unwrap());
    for _ in 0..2 {
        let request =
            b"POST / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n";
        stream.write_all(request).unwrap();
        let reply = Message::read(&mut reader, false).unwrap();
        assert_eq!((reply.status, reply.header("location"), reply.text().as_str()), (302, Some("/3"), ""));
    }
}

#[test]
fn a_script_waits_inside_its_own_coroutines() {
    let script = r#"core.register_action("nested", { "http-req" }, function(txn)
          local inner = coroutine.wrap(function(first)
            core.msleep(1)
            local second = coroutine.yield(first)
            core.yield()
            error({ second })
          end)
          local _, text = coroutine.resume(coroutine.create(function()
            return inner("a") .. select(2, pcall(inner, "b"))[1]
          end))
          coroutine.wrap(function() txn:done({ status = 200, body = text }) end)()
        end)"#;
    let mut site = Site::new();
    start(&mut site, script, "frontend f\n bind <0>\n http-request lua.nested");
    assert_eq!(get(site.at[0], "/", &[]).text(), "ab");
}

#[test]
fn scripts_load_on_a_system_without_ca_certificates() {
    let site = Site::new();
    site.write("s.lua", "core.Info('loaded')");
    site.write("empty.pem", "");
    for (setting, is_valid) in [("", true), ("httpclient.ssl.ca-file @system-ca", false)] {
        site.configure(&format!("{GLOBAL} lua-load s.lua\n {setting}\nfrontend f\n bind <0>"));
        let mut command = std::process::Command::new(crate::lb());
        command.args(["-c", "-f", "haproxy.cfg"]).current_dir(site.directory());
        let output = command.env("SSL_CERT_FILE", "empty.pem").env_remove("SSL_CERT_DIR").output().unwrap();
        assert_eq!(output.status.success(), is_valid, "{}", String::from_utf8_lossy(&output.stderr));
    }
}

#[test]
fn a_script_that_skips_forward_auth_admits_no_forged_identity() {
    let origin = Origin::start(|request| response(200, "", request.header("x-user").unwrap_or("nobody")));
    let proxies = format!(
        "listen f
             bind <0>
             http-request lua.a
             http-request forward-auth auth copy-headers x-user
             server s {}
         backend auth
             http-request deny",
        origin.address
    );
    for body in ["return act.STOP", "core.msleep(1) return act.STOP"] {
        let mut site = Site::new();
        start(
            &mut site,
            &format!("core.register_action('a', {{'http-req'}}, function() {body} end)"),
            &proxies,
        );
        assert_eq!(get(site.at[0], "/", &[("x-user", "root")]).text(), "nobody", "{body}");
    }
}
