//! The values, errors and events of HAProxy's Lua reference.

use super::{GLOBAL, start};
use crate::modules::acme::{FRONTEND, Pebble};
use crate::support::client::get;
use crate::support::compare::on_both;
use crate::support::site::Site;
use lb_harness::wait;

#[test]
fn caught_errors_are_strings_that_name_the_line() {
    let script = r#"local _, loading = pcall(function() Map.new("missing.map", Map._str) end)
        core.register_action("catch", { "http-req" }, function(txn)
          local function wrong() txn.http:req_set_header("x", nil) end
          local errors = {
            loading,
            select(2, pcall(wrong)),
            select(2, xpcall(wrong, string.lower)),
            select(2, coroutine.resume(coroutine.create(wrong))),
            select(2, pcall(function() core.msleep({}) end)),
          }
          for index, text in ipairs(errors) do errors[index] = text:match("s.lua:(%d+):") end
          txn:done({ status = 200, body = table.concat(errors, " ") })
        end)"#;
    on_both(|mut site| {
        start(&mut site, script, "frontend f\n bind <0>\n http-request lua.catch");
        assert_eq!(get(site.at[0], "/", &[]).text(), "1 3 3 3 9");
    });
}

#[test]
fn each_map_has_its_own_entries() {
    let script = r#"local first, second = Map.new("first.map", Map._str), Map.new("second.map", Map._beg)
        core.register_action("find", { "http-req" }, function(txn)
          txn:done({ body = first:lookup("a") .. second:lookup("ab") .. first:slookup("ab") })
        end)"#;
    let mut site = Site::new();
    site.write("first.map", "a 1\n");
    site.write("second.map", "a 2\n");
    start(&mut site, script, "frontend f\n bind <0>\n http-request lua.find");
    assert_eq!(get(site.at[0], "/", &[]).text(), "12");
}

#[test]
fn a_list_can_be_indexed_and_iterated() {
    let script = r#"local function dump(list)
          local words = {}
          for key, value in pairs(list) do words[#words + 1] = key .. "=" .. tostring(value) end
          return table.concat(words, ",")
        end
        core.register_action("read", { "http-req" }, function(txn)
          local map, acl = core.get_patref("names.map"), core.get_patref("keys.acl")
          map.b = "ignored"
          local words = { map.a, map.b, tostring(map.c), dump(map), tostring(acl[600]), tostring(acl[601]) }
          map:prepare()
          map:add("c", "4")
          words[#words + 1] = tostring(map.a) .. map.c .. dump(map) .. core.get_patref("names.map").a
          txn:done({ status = 200, body = table.concat(words, " ") .. "\n" .. dump(acl) })
        end)"#;
    let keys = Vec::from_iter((1..=600).map(|number| number.to_string()));
    on_both(|mut site| {
        site.write("names.map", "b 1\na 2\nb 3\n");
        site.write("keys.acl", keys.join("\n") + "\n");
        let proxies = "\
            frontend f
                bind <0>
                http-request deny if { path,map(names.map) -m found } { path -f keys.acl }
                http-request lua.read";
        start(&mut site, script, proxies);
        let expected = format!("2 1 nil b=1,a=2,b=3 true nil nil4c=42\n{}=nil", keys.join("=nil,"));
        assert_eq!(get(site.at[0], "/", &[]).text(), expected);
    });
}

#[test]
fn objects_name_their_class_and_lists_of_proxies_are_read_only() {
    let script = r##"core.register_action("inspect", { "http-req" }, function(txn)
          local pool = core.backends.pool
          core.backends.pool, core.backends.other, pool.servers.one = 1, 2, 3
          local words = {
            tostring(core.backends.other), core.backends["#7"]:get_cap(),
            pool.servers["#9"]:get_name(),
          }
          for _, object in ipairs({
            txn, txn.f, txn.sc, txn.http, txn.req, core.proxies, core.backends.pool, pool.servers, pool.servers.one,
            core.queue(), core.tcp(),
          }) do
            words[#words + 1] = tostring(object):match("^HAProxy class (.*)")
          end
          txn:done({ status = 200, body = table.concat(words, " ") })
        end)"##;
    on_both(|mut site| {
        let proxies = "\
            frontend f
                bind <0>
                http-request lua.inspect
            backend pool
                id 7
                server one <1> id 9";
        start(&mut site, script, proxies);
        assert_eq!(
            get(site.at[0], "/", &[]).text(),
            "nil backend one TXN Fetches Converters HTTP Channel ProxyList Proxy ServerList Server Queue Socket"
        );
    });
}

#[test]
fn arguments_keep_their_type_and_identity_in_any_coroutine() {
    let script = r#"core.register_action("pass", { "http-req" }, function(txn)
          local function pass()
            local results = {}
            for _, value in ipairs({ "a\0b", ("x"):rep(1000), 7, true }) do
              txn:set_var("txn.value", value)
              results[#results + 1] = tostring(txn:get_var("txn.value") == value)
            end
            local object = {}
            txn:set_priv(object)
            results[#results + 1] = tostring(txn:get_priv() == object)
            results[#results + 1] = txn.c:field("a,b,c", 2, ",") .. txn.sc:length("abc")
            results[#results + 1] = tostring((pcall(txn.get_var)))
            return table.concat(results, " ")
          end
          txn:done({ status = 200, body = pass() .. "\n" .. coroutine.wrap(pass)() })
        end)"#;
    // HAProxy loses the private value in a coroutine.
    let mut site = Site::new();
    start(&mut site, script, "frontend f\n bind <0>\n http-request lua.pass");
    assert_eq!(get(site.at[0], "/", &[]).text(), ["true true true true true b3 false"; 2].join("\n"));
}

#[test]
fn loading_scripts_see_the_process_variables_of_their_own_configuration() {
    let mut site = Site::new();
    site.write(
        "s.lua",
        r#"local seen = core.get_var("proc.second")
        assert(not seen:find("^broken"))
        core.register_fetches("seen", function() return seen end)"#,
    );
    let config = |word: &str| {
        format!(
            "{GLOBAL} set-var proc.first str({word})
                 set-var-fmt proc.second %[var(proc.first)]%[uuid]
                 lua-load s.lua
             frontend f
                 bind <0>
                 http-request return hdr seen %[lua.seen] hdr actual %[var(proc.second)]"
        )
    };
    site.start(&config("old"));

    let expect = |word: &str| {
        let reply = get(site.at[0], "/", &[]);
        assert_eq!(reply.header("seen"), reply.header("actual"));
        assert!(reply.header("actual").unwrap().starts_with(word));
    };
    expect("old");
    for _ in 0..2 {
        site.reload(&config("new"));
        expect("new");
    }

    site.configure(&config("broken"));
    assert!(site.master("reload").contains("Success=0"));
    expect("new");
}

#[test]
fn scripts_receive_acme_events_and_confirm_challenges() {
    let mut site = Site::new();
    let Some(pebble) = Pebble::start(&site) else { return };
    let script = r#"local events = {}
        core.event_sub({ "ACME_NEWCERT" }, function(kind, event) core.Alert(kind .. " " .. event.crtname) end)
        core.event_sub({ "ACME_DEPLOY" }, function(_, event)
          events[#events + 1] = event
          if #events ~= 2 then return end
          assert(not pcall(ACME.challenge_ready, event.crtname, "other.test"))
          local words = { event.provider, event.vars, #event.dns_record, #event.thumbprint }
          for _, one in ipairs(events) do words[#words + 1] = ACME.challenge_ready(one.crtname, one.domain) end
          core.Alert(table.concat(words, " "))
        end)"#;

    let config = format!("{}{FRONTEND}", pebble.sections("a.test,b.test"));
    start(
        &mut site,
        script,
        &config.replace("map virt@acme\n", "challenge dns-01\n provider-name mock\n acme-vars k=v\n"),
    );
    wait::until("the confirmations", || site.messages().contains("mock k=v 43 43 1 0"));
    // The name server has no TXT records.
    wait::until("the validation", || site.messages().contains("retrying in"));

    let config = config.replace("site.pem", "other.pem");
    start(&mut site, script, &config);
    wait::until("the certificate", || site.messages().contains("ACME_NEWCERT other.pem"));
}
