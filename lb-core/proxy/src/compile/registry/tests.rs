//! Tests of the state that survives a reload.
#![allow(clippy::unwrap_used, clippy::panic)]
use super::*;
use crate::base::discover::{DiscoveredServer, ServerChange};
use crate::model::server::{Operational, Priority, Slot};
use crate::testing;
use haproxy_cfg_parser::{Source, SystemWorld, parse};
use std::fs;
use std::sync::atomic::Ordering::Relaxed;

const HEAD: &str = "defaults\n mode http\n timeout client 2s\n timeout server 2s\n timeout connect 2s\n";

fn compile(text: &str, previous: Option<&Plan>) -> Plan {
    testing::plan(&format!("{HEAD}{text}"), previous).unwrap_or_else(|errors| panic!("{errors:#?}"))
}

/// Compiles the configuration `before`, applies `change` to it and reloads with the configuration `after`.
/// Returns the old and new compiled configurations.
fn reload(before: &str, change: impl FnOnce(&Plan), after: &str) -> (Plan, Plan) {
    let old = compile(before, None);
    change(&old);
    let new = compile(after, Some(&old));
    succeed(&old, &new);
    (old, new)
}

fn find(plan: &Plan, name: &str) -> Arc<Server> {
    plan.backends.load().iter().find_map(|one| one.servers.find(name)).unwrap()
}

fn numbers(server: &Server) -> (u32, u8, Operational, u32) {
    let weight = server.weight();
    let admin = server.admin_state();
    let health = server.check.as_ref().map_or(0, |probe| probe.last().health.value());
    (weight, admin, server.state(), health)
}

const TWO: &str = "backend b\n server s 127.0.0.1:1 weight 5 check\n server t 127.0.0.1:2 check\n";

fn touch(plan: &Plan) {
    let server = find(plan, "s");
    server.set_weight(77);
    server.set_operational(Operational::Stopped);
    server.counters.mine().sess_tot.inc();
    server.check.as_ref().unwrap().failures.store(3, Relaxed);
    find(plan, "t").set_admin(crate::model::server::admin::FORCED_DRAIN, 0);
}

#[test]
fn unchanged_server_is_reused() {
    // Moving the backend within the file must not count as a change.
    let (old, new) = reload(TWO, touch, &format!("backend a\n\n{TWO} server u 127.0.0.1:3\n"));
    for name in ["s", "t"] {
        assert!(Arc::ptr_eq(&find(&old, name), &find(&new, name)), "{name}");
        assert!(!find(&new, name).retired.load(Relaxed));
    }
    assert_eq!(numbers(&find(&new, "s")), (77, 0, Operational::Stopped, 0));
    assert_ne!(find(&new, "u").uid, find(&new, "t").uid);
    assert_eq!(new.generation, 1);
}

#[test]
fn servers_of_a_template_are_reused_until_its_line_changes() {
    let text = "backend b\n server-template s 2 127.0.0.1:1 weight 5\n";
    for (after, is_reused) in [
        (format!("\n{text}"), true),
        (text.replace("weight 5", "weight 6"), false),
        (format!("{text} source 127.0.0.2\n"), false),
    ] {
        let (old, new) = reload(text, |_| (), &after);
        for name in ["s1", "s2"] {
            assert_eq!(Arc::ptr_eq(&find(&old, name), &find(&new, name)), is_reused, "{name}: {after}");
        }
    }
}

#[test]
fn changed_settings_override_runtime_state() {
    let weight = TWO.replace("weight 5", "weight 6");
    let (old, new) = reload(TWO, touch, &weight);
    assert!(find(&old, "s").retired.load(Relaxed));
    let server = find(&new, "s");
    assert_eq!(numbers(&server), (6, 0, Operational::Stopped, 0), "the health state is preserved");
    assert_eq!(server.check.as_ref().unwrap().failures.load(Relaxed), 3);
    assert_eq!(server.counters.mine().sess_tot.get(), 1);
    let backup = TWO.replace("weight 5", "weight 5 backup");
    let (_, new) = reload(TWO, touch, &backup);
    assert_eq!(numbers(&find(&new, "s")), (77, 0, Operational::Stopped, 0));
}

#[test]
fn queued_requests_follow_a_server_through_reloads() {
    let text = |weight: u32| format!("backend b\n server s 127.0.0.1:1 maxconn 1 weight {weight}\n");
    let first = compile(&text(1), None);
    let active = Slot::take(&find(&first, "s")).unwrap();
    let second = compile(&text(2), Some(&first));
    succeed(&first, &second);
    let replaced = find(&second, "s");
    let served = replaced.pool.wait_for(&replaced, Priority::default());
    let aborted = replaced.pool.wait_for(&replaced, Priority::default());

    let third = compile(&text(3), Some(&second));
    succeed(&second, &third);
    let current = find(&third, "s");
    let load = || (current.served.load(Relaxed), current.queued.load(Relaxed));
    assert_eq!(load(), (1, 2));
    assert_eq!(replaced.queued.load(Relaxed), 0);

    drop(active);
    assert_eq!(load(), (1, 1));
    assert_eq!(aborted.position(), 2);
    drop(aborted);
    assert_eq!(load(), (1, 0));
    drop(served);
    assert_eq!(load(), (0, 0));
}

#[test]
fn check_fingerprints_are_stable_across_builds() {
    assert_eq!(haproxy_cfg_parser::pinned::hash(&"a"), 0x06c8_8f6f_46b0_473b);
    let definition = |text: &str| compile(text, None).backends.load()[0].watches.load()[0].definition();
    assert_eq!(definition(TWO), definition(&format!("\n{TWO}")), "line numbers are excluded");
    assert_eq!(
        definition(TWO),
        definition(&TWO.replace("127.0.0.1:1", "127.0.0.1:9")),
        "the server address is excluded"
    );
    assert_ne!(definition(TWO), definition(&TWO.replace("weight 5 check", "check inter 9s")));
    assert_ne!(definition(TWO), definition(&TWO.replace("backend b", "backend b\n option httpchk")));
}

#[test]
fn health_resets_only_when_the_address_changes() {
    let (_, new) = reload(TWO, touch, &TWO.replace("127.0.0.1:1", "127.0.0.1:9"));
    assert_eq!(numbers(&find(&new, "s")), (5, 0, Operational::Running, 2));
    assert!(find(&new, "s").is_unchecked());

    for changed in [
        TWO.replace("weight 5 check", "weight 5 check inter 9s"),
        TWO.replace("weight 5 check", "weight 5 check rise 1"),
        TWO.replace("weight 5 check", "weight 5 check ssl verify none"),
        TWO.replace("weight 5 check", "weight 5 check send-proxy"),
        TWO.replace("weight 5 check", "weight 5 check check-send-proxy"),
        TWO.replace("backend b", "backend b\n source 127.0.0.2"),
        TWO.replace("backend b", "backend b\n option httpchk"),
    ] {
        let (_, new) = reload(TWO, touch, &changed);
        assert_eq!(numbers(&find(&new, "s")), (77, 0, Operational::Stopped, 0), "{changed}");
        assert_eq!(find(&new, "s").counters.mine().sess_tot.get(), 1);
    }
}

#[test]
fn commands_about_addresses_last_until_the_line_changes() {
    let elsewhere = lb_wire::net::ServerAddress::Inet("127.0.0.5:5".parse().unwrap());
    let set = |plan: &Plan| _ = find(plan, "s").set_address(elsewhere.clone());
    let (_, new) = reload(TWO, set, TWO);
    assert_eq!(find(&new, "s").address(), elsewhere);
    let (_, new) = reload(TWO, set, &TWO.replace("weight 5", "weight 6"));
    assert_eq!(find(&new, "s").address(), elsewhere);
    let (_, new) = reload(TWO, set, &TWO.replace("127.0.0.1:1", "127.0.0.1:9"));
    assert_eq!(find(&new, "s").address().port(), 9);
}

#[test]
fn changes_made_during_compilation_are_kept() {
    let head = "global\n maxconnrate 10\n maxsessrate 10\n";
    let text = |weight: u32| format!("{head}{HEAD}{TWO}").replace("weight 5", &format!("weight {weight}"));
    let old = testing::plan(&text(5), None).unwrap();
    let new = testing::plan(&text(6), Some(&old)).unwrap();
    let elsewhere = lb_wire::net::ServerAddress::Inet("127.0.0.5:5".parse().unwrap());
    find(&old, "s").set_address(elsewhere.clone());
    old.connection_rate.set_max(3);
    old.session_rate.set_max(4);
    let gone = find(&old, "t");
    gone.set_admin(crate::model::server::admin::FORCED_MAINT, 0);
    crate::compile::dynamic::delete_server(&old, &old.backends.load()[0], "t").unwrap();
    assert!(gone.retired.load(Relaxed));
    succeed(&old, &new);
    assert_eq!(find(&new, "s").address(), elsewhere);
    assert_eq!((new.connection_rate.max(), new.session_rate.max()), (3, 4));
    assert!(new.backends.load()[0].servers.find("t").is_none() && gone.retired.load(Relaxed));
}

#[test]
fn disabled_in_the_file_or_by_command() {
    let maint = |plan: &Plan| _ = find(plan, "s").set_admin(crate::model::server::admin::FORCED_MAINT, 0);
    let heavier = TWO.replace("weight 5", "weight 6");
    let (_, new) = reload(TWO, maint, &heavier);
    assert!(find(&new, "s").in_maintenance() && find(&new, "s").state() == Operational::Stopped);
    let (_, new) = reload(TWO, maint, &TWO.replace("weight 5", "disabled"));
    assert!(find(&new, "s").in_maintenance());
    let (_, new) = reload(&TWO.replace("weight 5", "disabled"), |_| (), TWO);
    assert_eq!(numbers(&find(&new, "s")), (5, 0, Operational::Running, 2));
}

#[test]
fn trackers_follow_servers_of_the_new_plan() {
    let text = |weight: u32| {
        format!("{TWO}backend f\n server u 127.0.0.1:3 track b/s\n")
            .replace("weight 5", &format!("weight {weight}"))
    };
    let down = |plan: &Plan| _ = find(plan, "s").set_operational(Operational::Stopped);
    let (old, new) = reload(&text(5), down, &text(6));
    let leader = find(&new, "s");
    let follower = find(&new, "u");
    assert!(Arc::ptr_eq(&follower, &find(&old, "u")) && !Arc::ptr_eq(&leader, &find(&old, "s")));
    assert!(Arc::ptr_eq(&follower.tracked().unwrap(), &leader));
    assert_eq!(follower.state(), Operational::Stopped);
    leader.set_operational(Operational::Running);
    assert_eq!(follower.state(), Operational::Running);
    find(&old, "s").set_operational(Operational::Stopped);
    assert_eq!(follower.state(), Operational::Running, "the retired server is no longer tracked");
    // A server that starts tracking takes on the tracked server's state.
    let (_, new) = reload(TWO, down, &text(5));
    assert_eq!(find(&new, "u").state(), Operational::Stopped);
}

#[test]
fn limits_stay_unless_the_file_changes_them() {
    let text = |max: u32| format!("listen l\n bind 127.0.0.1:80 maxconn 3\n maxconn {max}\n");
    let change = |plan: &Plan| {
        plan.connections.set_max(7);
        plan.frontends[0].connections.set_max(8);
        plan.frontends[0].connections.enter();
        plan.binds[0].listener.connections.enter();
    };
    let (_, new) = reload(&text(50), change, &text(50));
    let limits = |plan: &Plan| (plan.connections.max(), plan.frontends[0].connections.max());
    assert_eq!(limits(&new), (7, 8));
    let (_, new) = reload(&text(50), change, &text(60));
    assert_eq!(limits(&new), (7, 60));
    assert_eq!((new.frontends[0].connections.current(), new.binds[0].listener.connections.current()), (1, 1));
}

#[test]
fn unused_acls_change_no_stored_name() {
    let text = "listen l
        bind 127.0.0.1:80
        acl unused path /a
        http-request deny if { path /b }\n";
    let plan = compile(text, None);
    let names: Vec<_> = plan.references.iter().map(|list| list.stored_name()).collect();
    assert_eq!(names, ["#u0", "#0"]);
}

#[test]
fn acls_without_patterns_change_no_stored_name() {
    let text = "listen l
        bind 127.0.0.1:80
        http-request deny if { path -m found } { path -f virt@a }
        http-request deny if FALSE { path /b }\n";
    let plan = compile(text, None);
    let names: Vec<_> = plan.references.iter().map(|list| list.stored_name()).collect();
    assert_eq!(names, ["#u0", "virt@a", "#1", "#u3", "#2"]);
    assert_ne!(plan.list_hash(&plan.references[0]), plan.list_hash(&plan.references[2]));
}

#[test]
fn list_edits_persist_until_the_file_changes() {
    let folder = std::env::temp_dir().join(format!("lb-registry-{}", std::process::id()));
    fs::create_dir_all(&folder).unwrap();
    let file = folder.join("a.map");
    let text = format!(
        "listen l\n bind 127.0.0.1:80\n http-request set-header x %[path,map({})]\n http-request deny if {{ path /q }}\n",
        file.display()
    );
    let keys = |plan: &Plan| {
        let keys = |list: &Arc<crate::base::pattern::Reference>| {
            list.versions().entries().map(|entry| entry.key.to_string()).collect::<Vec<_>>()
        };
        plan.references.iter().map(keys).collect::<Vec<_>>()
    };
    let add = |plan: &Plan| {
        for list in &plan.references {
            let value = list.is_map().then_some("v");
            list.change(|versions| versions.add(None, "/new", value, "map")).unwrap();
        }
    };
    fs::write(&file, "/a 1\n").unwrap();
    let old = compile(&text, None);
    add(&old);
    let new = compile(&text, Some(&old));
    assert_eq!(keys(&new), [vec!["/a"], vec!["/q"]], "edits carry over only when the reload succeeds");
    succeed(&old, &new);
    assert_eq!(keys(&new), [vec!["/a", "/new"], vec!["/q", "/new"]]);
    let map = new.references.iter().find(|list| list.is_map()).unwrap();
    assert!(map.find("/new")[0].contains("value=\"v\""), "lookups find the added entry");
    let newer = compile(&text, Some(&new));
    succeed(&new, &newer);
    assert_eq!(keys(&newer), keys(&new), "edits survive a second reload");
    fs::write(&file, "/b 1\n").unwrap();
    let newest = compile(&text, Some(&newer));
    succeed(&newer, &newest);
    assert_eq!(keys(&newest), [vec!["/b"], vec!["/q", "/new"]]);
    fs::remove_dir_all(folder).unwrap();
}

#[test]
fn a_refused_plan_leaves_no_trace() {
    let text = format!(
        "global\n set-var proc.reg_trace int(1)\n{HEAD}{TWO}listen l\n bind 127.0.0.1:80\n http-request set-header x %[var(proc.reg_trace)]\n"
    );
    let old = testing::plan(&text, None).unwrap();
    touch(&old);
    let before = numbers(&find(&old, "s"));
    let key = crate::model::sample::VarKey::parse("proc.reg_trace").unwrap();
    let value = || {
        let exchange = old.checks.exchange();
        exchange.var(key).map(crate::base::sample::Sample::into_owned)
    };
    // `is_rejected` compiles a new configuration as a reload would, but never activates it. It returns `true` on a
    // compile error. Neither outcome may change the running configuration.
    let is_rejected = |new: String| testing::plan(&new, Some(&old)).is_err();
    let set = text.replace("int(1)", "int(2)");
    assert!(!is_rejected(set.clone()));
    assert!(is_rejected(set.clone() + " use_backend nowhere\n"));
    assert!(is_rejected(set.clone() + " http-request deny if { path -m reg ( }\n"));
    assert!(is_rejected(set.clone() + " http-request set-header x %[path,map(/nowhere)]\n"));
    assert!(is_rejected(set.replace("weight 5", "weight 6 track b/nobody")));
    assert_eq!(numbers(&find(&old, "s")), before);
    assert_eq!(value(), Some(crate::base::sample::Sample::Int(1)));
    assert!(!find(&old, "s").retired.load(Relaxed));
    let new = testing::plan(&set, Some(&old)).unwrap();
    succeed(&old, &new);
    assert_eq!(value(), Some(crate::base::sample::Sample::Int(2)));
}

/// Compiles a backend with a `discover` line, followed by `lines`.
fn compile_with_discovery(lines: &str, previous: Option<&Plan>) -> Plan {
    let text = format!("{HEAD}backend b\n balance roundrobin\n discover file /run/servers\n{lines}");
    let (mut config, _) = parse(&[Source::new("test.cfg", text)], &SystemWorld::default());
    // Skip the check for supported keywords, because this crate lacks the module that implements `discover`.
    config.uses = Default::default();
    crate::compile::compile(&Arc::new(config), &testing::options(previous)).unwrap().0
}

/// Discovers a server `s`, and checks that a reload without changes reuses it. Returns the server after a further
/// reload, which replaces the configuration lines `before` with `after`.
fn reload_discovered_server(before: &str, after: &str) -> Arc<Server> {
    let first = compile_with_discovery(before, None);
    let backend = first.backends.find("b").unwrap();
    let discovery = &backend.discoveries[0];
    let server = DiscoveredServer {
        name: "s".into(),
        address: SocketAddr::from(([127, 0, 0, 1], 1)),
        weight: None,
        listing: Default::default(),
    };
    crate::compile::add_discovered(&first, &backend, discovery, &[&server]).remove(0).unwrap();
    discovery.record(ServerChange::Add(server), true);

    let second = compile_with_discovery(before, Some(&first));
    succeed(&first, &second);
    assert!(Arc::ptr_eq(&find(&first, "s"), &find(&second, "s")));

    let third = compile_with_discovery(after, Some(&second));
    succeed(&second, &third);
    find(&third, "s")
}

#[test]
fn discovered_server_is_reused_until_the_source_changes() {
    let server = reload_discovered_server("", " source 127.0.0.2\n");
    assert!(server.config.source.is_some());
}

#[test]
fn discovered_server_is_reused_until_its_socket_options_change() {
    let tuned = "global\n tune.rcvbuf.server 65536\n";
    let server = reload_discovered_server("", tuned);
    assert_eq!(server.transport.socket.as_ref().unwrap().receive_buffer, Some(65_536));

    let server = reload_discovered_server(tuned, "");
    assert!(server.transport.socket.is_none());
}

#[test]
fn fingerprints_ignore_source_locations() {
    let place = |line| model::Place { file: "a { b }.cfg".into(), line };
    assert_eq!(pinned::text(&(1, place(4), "x")), pinned::text(&(1, place(5), "x")));
    assert_ne!(pinned::text(&(1, place(4), "x")), pinned::text(&(1, place(4), "y")));
}

#[test]
fn stored_hash_of_a_server_still_covers_the_dynamic_cookie_key() {
    let plan =
        compile("backend b\n cookie c insert dynamic\n dynamic-cookie-key k\n server s 127.0.0.1:1\n", None);
    let options = pinned::text(&find(&plan, "s").config.pinned_settings());
    assert_eq!(options, r#"[("dynamic-cookie-key", ["k"])]"#);
}

#[test]
fn a_renamed_server_keeps_its_health() {
    let text = |name: &str| format!("backend b\n server {name} 127.0.0.1:1 check\n");
    let down = |plan: &Plan| _ = find(plan, "s").set_operational(Operational::Stopped);
    let (_, new) = reload(&text("s"), down, &text("renamed"));
    assert_eq!(find(&new, "renamed").state(), Operational::Stopped);
}
