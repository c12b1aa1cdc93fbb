//! Tests of runtime API sessions over an in-memory stream.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod backends;
mod batches;
mod certificates;
mod dynamic;
mod purge;
mod reload;
mod replicated;
mod states;

use super::*;
use crate::extension;
use crate::stats;
use arc_swap::ArcSwap;
use haproxy_cfg_parser::model::Level;
use lb_proxy::change::Local;
use lb_proxy::model::server::Operational;
use lb_wire::change::Change;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

async fn serve(stream: tokio::io::DuplexStream, level: Level, context: &Context) -> std::io::Result<End> {
    let client = ClientInfo { level, may_write_cluster: true, by: Default::default() };
    session::resume(stream, client, context, Vec::new()).await
}

fn context() -> Context {
    context_for(stats::tests::plan())
}

/// Builds the context for a runtime API session, with `plan` as the active configuration.
fn context_for(plan: Arc<Plan>) -> Context {
    let running = plan.clone();
    Context {
        active_plan: Arc::new(ActivePlan::new(Arc::new(ArcSwap::new(plan)))),
        plans: Box::new(move || vec![running.clone()]),
        mailboxes: Mailboxes::default(),
        process: stats::tests::process(),
        authority: Arc::new(Local),
        timeout: Duration::from_secs(10),
        bufsize: 16384,
        extension: Arc::default(),
    }
}

/// Sends all of `input`, closes the write side and returns the complete output.
async fn run_as(context: &Context, level: Level, input: &str) -> String {
    let (mut client, server) = tokio::io::duplex(1 << 20);
    client.write_all(input.as_bytes()).await.unwrap();
    client.shutdown().await.unwrap();
    let mut out = String::new();
    let conversation = async {
        client.read_to_string(&mut out).await.unwrap();
    };
    let (served, ()) = tokio::join!(serve(server, level, context), conversation);
    served.unwrap();
    out
}

async fn run_admin(input: &str) -> String {
    run_as(&context(), Level::Admin, input).await
}

/// Expected output was recorded from HAProxy 2.6.12, or from 3.2 where the two differ.
#[tokio::test]
async fn responses_match_haproxy() {
    for (input, expected) in [
        ("show cli level\n", "admin\n\n"),
        ("  show   cli  level  \n", "admin\n\n"),
        ("show cl\\i level\r\n", "admin\n\n"),
        ("show cli level;show version\n", "admin\n\n3.5-test\n\n"),
        ("show cli level\nshow version\n", "admin\n\n"),
        ("prompt i;show cli level\n\nshow version\nquit\n", "\nadmin\n\n\n3.5-test\n\n"),
        ("\n", "\n"),
        (";\n", "\n"),
        (
            "show cli level;operator;show cli level;user;show cli level;operator\n",
            "admin\n\n\noperator\n\n\nuser\n\nPermission denied\n\n",
        ),
        ("show cli level;quit;show cli level\n", "admin\n\n"),
        ("prompt;show cli level;get weight be/s1;quit\n", "\n> admin\n\n> 1 (initial 1)\n\n> "),
        ("show backend\n", "# name\nbe\nst\nli\n\n"),
        ("show env HOME\n", "HOME=/root\n\n"),
        ("show env HOME\\;a\n", "Variable not found\n\n"),
        ("show cli sockets\n", "# socket lvl processes\nunix@/run/a admin all\n\n"),
        ("show startup-logs\n", "\n\n"),
        ("get weight be/s9\n", "No such server.\n\n"),
        ("show errors nope\n", "No such proxy.\n\n"),
        ("wait\n", "Expects a duration in milliseconds.\n\n"),
        ("wait 1\n", "Done.\n\n"),
        ("wait x\n", "Invalid duration.\n\n"),
        ("wait -u 1\n", "Done.\n\n"),
        ("wait -u\n", "Expects a duration in milliseconds.\n\n"),
        ("kill unintr\n", "Killed 0 jobs.\n\n"),
        ("kill x\n", "Unsupported target value.\n\n"),
        ("set severity-output number;wait 1\n", "\n[6]: Done.\n\n"),
        ("wait 1ms srv-removable\n", "Missing server name (<backend>/<server>).\n\n"),
        ("wait 1ms srv-removable be\n", "Require 'backend/server'.\n\n"),
        ("wait 1ms srv-removable be/s9\n", "Failed. No such server.\n\n"),
        ("wait 1ms srv-removable be/s1\n", "Failed. Only servers in maintenance mode can be deleted.\n\n"),
        ("disable server be/s1;wait 1ms srv-removable be/s1;enable server be/s1\n", "\nDone.\n\n\n"),
        ("show sess 0x1\n", "Session not found.\n\n"),
        ("shutdown session\n", "Session pointer expected (use 'show sess').\n\n"),
        ("shutdown session zz\n", "Session pointer expected (use 'show sess').\n\n"),
        ("shutdown session 0x1\n", "No such session (use 'show sess').\n\n"),
        ("shutdown sessions server be\n", "Require 'backend/server'.\n\n"),
        ("shutdown sessions server be/s9\n", "No such server.\n\n"),
        ("shutdown sessions server b9/s1\n", "No such backend.\n\n"),
        ("shutdown sessions server be/s1\n", "\n"),
        ("get weight zz/s1\n", "No such backend.\n\n"),
        ("get weight be\n", "Require 'backend/server'.\n\n"),
        ("set weight be/s1 50%;get weight be/s1\n", "\n0 (initial 1)\n\n"),
        ("set weight be/s2 300\n", "Absolute weight can only be between 0 and 256 inclusive.\n\n"),
        ("set weight be/s1\n", "Require <weight> or <weight%>.\n\n"),
        (
            "set weight st/x 5\n",
            "Backend is using a static LB algorithm and only accepts weights '0%' and '100%'.\n\n",
        ),
        ("set weight st/x 0;set weight st/x 100%;get weight st/x\n", "\n\n1 (initial 1)\n\n"),
        ("set server be/s1 state\n", "'set server <srv> state' expects 'ready', 'drain' and 'maint'.\n\n"),
        ("set server be/s1 weight 7;get weight be/s1\n", "\n7 (initial 1)\n\n"),
        ("set server be/nope state ready\n", "No such server.\n\n"),
        ("set maxconn server be/s1\n", "Require <maxconn>.\n\n"),
        ("set maxconn frontend fe\n", "Integer value expected.\n\n"),
        ("set maxconn frontend be 5\n", "No such frontend.\n\n"),
        ("set maxconn global\n", "Expects an integer value.\n\n"),
        ("set maxconn global 50\n", "\n"),
        ("clear counters;clear counters all\n", "\n\n"),
        ("clear counters server be/s1\n", "Server counters cleared.\n\n"),
        ("clear counters server be/s9\n", "No such server.\n\n"),
        ("show servers state foo\n", "Can't find backend.\n\n"),
        ("show stat x 1 -1\n", "No such proxy.\n\n"),
        ("set timeout cli 20\n", "\n"),
        ("set timeout cli\n", "Expects an integer value.\n\n"),
        ("set timeout cli x\n", "Invalid timeout value.\n\n"),
        ("set timeout foo\n", "'set timeout' only supports 'cli'.\n\n"),
        ("set severity-output foo\n", "one of 'none', 'number', 'string' is a required argument\n\n"),
        ("set severity-output string;get weight be/q\n", "\n[err]: No such server.\n\n"),
        ("set severity-output number;set weight be/q 3\n", "\n[3]: No such server.\n\n"),
        ("show cli level <<\nquit\n\nshow version\n", "admin\n\n"),
    ] {
        assert_eq!(run_admin(input).await, expected, "{input}");
    }
}

#[tokio::test(start_paused = true)]
async fn kill_ends_only_uninterruptible_waits() {
    let context = context();
    let run = |line| run_as(&context, Level::Admin, line);
    let answers = tokio::join!(run("wait -u 1h\n"), run("wait 1h\n"), run("wait 1s;kill unintr\n"));
    assert_eq!(answers.0, "Killed.\n\n");
    assert_eq!(answers.1, "Done.\n\n");
    assert_eq!(answers.2, "Done.\n\nKilled 1 job.\n\n");
}

#[tokio::test(start_paused = true)]
async fn uninterruptible_jobs_are_limited() {
    let context = context();
    let run = |line| run_as(&context, Level::Admin, line);
    let job = "wait -u 1h\n";
    let answers = tokio::join!(run(job), run(job), run(job), run("wait 1s;wait -u 1s\n"));
    assert_eq!(answers.2, "Done.\n\n");
    assert_eq!(answers.3, "Done.\n\nCannot start a new uninterruptible job.\n\n");
    assert_eq!(run(job).await, "Done.\n\n");
}

#[tokio::test]
async fn privilege_levels_are_enforced() {
    for (level, input, denied) in [
        (Level::User, "set weight be/s1 1\n", true),
        (Level::User, "show env\n", true),
        (Level::User, "operator\n", true),
        (Level::User, "show stat\n", false),
        (Level::User, "get var proc.x\n", true),
        (Level::User, "show map\n", true),
        (Level::User, "get map x y\n", true),
        (Level::User, "show acl\n", true),
        (Level::User, "get acl x y\n", true),
        (Level::User, "wait 1\n", true),
        (Level::User, "show activity\n", true),
        (Level::User, "show startup-logs\n", true),
        (Level::Operator, "show map\n", false),
        (Level::Operator, "set server be/s1 state maint\n", true),
        (Level::Operator, "clear counters\n", false),
        (Level::Operator, "clear counters all\n", true),
    ] {
        let context = context();
        let answer = run_as(&context, level, input).await;
        assert_eq!(answer == "Permission denied\n\n", denied, "{input} {answer}");
    }
}

#[tokio::test]
async fn oversized_commands_are_rejected() {
    let big = "The command line is too big for the buffer size. Please change tune.bufsize in the configuration \
               to use a bigger command.\n";
    let big_payload = "The payload is too big. Please change 'tune.cli.max-payload-size' in the configuration \
                       to use a bigger payload.\n";
    let many = "Too many arguments. Commands must have at most 64 arguments.\n\n";
    for (input, expected) in [
        (format!("add map x {}\n", "v".repeat(20_000)), big),
        (format!("show cli level <<\n{}\n", "v 1\n".repeat(32_000)), "admin\n\n"),
        (format!("show cli level <<\n{}\n", "v 1\n".repeat(33_000)), big_payload),
        (format!("show cli level{}\n", " a".repeat(62)), many),
        (format!("show cli level{}\n", " a".repeat(61)), "admin\n\n"),
    ] {
        assert_eq!(run_admin(&input).await, expected);
    }
}

#[tokio::test]
async fn unknown_commands_get_a_hint() {
    let tail = "\n  help [<command>]                        : list matching or all commands\n  prompt ";
    let answer = run_admin("set maxconn foo\n").await;
    let head = "Unknown command: 'set', but maybe one of the following ones is a better match:\n  \
                set maxconn frontend <frontend> <value> : change a frontend's maxconn setting\n  \
                set maxconn global <value>              : change the per-process maxconn setting\n  \
                set maxconn server <bk>/<srv>           : change a server's maxconn setting";
    assert!(answer.starts_with(head) && answer.contains(tail), "{answer}");
    let answer = run_admin("show inf\n").await;
    assert!(answer.contains("\n  show info ") && !answer.contains("show backend"), "{answer}");
    let answer = run_admin("shwo version\n").await;
    assert!(
        answer.starts_with(
            "Unknown command: 'shwo', but maybe one of the following ones is a better match:\n  show version"
        ),
        "{answer}"
    );
    let answer = run_admin("help set server\n").await;
    assert!(answer.starts_with("The following commands are valid at this level:\n  set server "), "{answer}");
}

// The modules that implement commands of HAProxy.
lb_proxy::register!(lb_acme::MODULE, lb_cache::MODULE, lb_compression::MODULE, lb_quic::MODULE);

/// Every HAProxy 3.5 command is either implemented or rejected with an explanation.
#[tokio::test]
async fn every_command_of_haproxy_is_known() {
    let context = context();
    for command in include_str!("testdata/commands-3.5.txt").lines() {
        let answer = run_as(&context, Level::Admin, &format!("{command}\n")).await;
        assert!(!answer.starts_with("Unknown command"), "{command}");
        let refused = run_as(&context, Level::User, &format!("{command}\n")).await;
        assert!(!refused.starts_with("Unknown command"), "{command}");
    }
}

#[tokio::test]
async fn states_change() {
    let context = context();
    let state = async |line: &str| {
        run_as(&context, Level::Admin, line).await;
        let text = run_as(&context, Level::Admin, "show servers state be\n").await;
        text.lines().nth(2).unwrap().split(' ').skip(5).take(2).map(ToOwned::to_owned).collect::<Vec<_>>()
    };
    for (line, expected) in [
        ("show version\n", ["2", "0"]),
        ("disable server be/s1\n", ["0", "1"]),
        ("enable server be/s1\n", ["2", "0"]),
        ("set server be/s1 state drain\n", ["2", "8"]),
        ("set server be/s1 state maint\n", ["0", "1"]),
        ("set server be/s1 health up\n", ["0", "1"]),
        ("set server be/s1 state ready\n", ["2", "0"]),
        ("set server be/s1 health down\n", ["0", "0"]),
    ] {
        assert_eq!(state(line).await, expected, "{line}");
    }
    let plan = context.active_plan.plan();
    assert_eq!(plan.backends.load()[0].servers.load()[0].state(), Operational::Stopped);
}

#[tokio::test]
async fn servers_state_matches_haproxy() {
    let text = run_admin("show servers state\n").await;
    // Mask the time since the last state change.
    let without_times = |text: &str| -> Vec<String> {
        let mask = |line: &str| {
            let mut words: Vec<_> = line.split(' ').collect();
            if !line.starts_with('#')
                && let Some(time) = words.get_mut(9)
            {
                *time = "T";
            }
            words.join(" ")
        };
        text.trim_end().lines().map(mask).collect()
    };
    assert_eq!(without_times(&text), without_times(include_str!("../stats/testdata/servers-2.6.12.txt")));
}

#[tokio::test]
async fn counters_are_cleared() {
    let context = context();
    let plan = context.active_plan.plan();
    let counters = plan.frontends[0].stats.counters.mine();
    counters.req_tot.add(7);
    plan.frontends[0].stats.current_max.store(9, std::sync::atomic::Ordering::Relaxed);
    let row = async |line: &str| {
        let text = run_as(&context, Level::Admin, line).await;
        let values: Vec<_> = text.lines().find(|line| line.starts_with("fe,")).unwrap().split(',').collect();
        (values[5].to_owned(), values[48].to_owned())
    };
    assert_eq!(row("show stat\n").await, ("9".into(), "7".into()));
    assert_eq!(row("clear counters;show stat\n").await, ("0".into(), "7".into()));
    assert_eq!(row("clear counters all;show stat\n").await, ("0".into(), "0".into()));
}

#[tokio::test(start_paused = true)]
async fn interactive_sessions_stay_open() {
    let context = context();
    let (mut client, server) = tokio::io::duplex(1 << 16);
    let conversation = async {
        let mut buffer = [0; 4096];
        let mut send = async |input: &str| {
            client.write_all(input.as_bytes()).await.unwrap();
            let count = client.read(&mut buffer).await.unwrap();
            String::from_utf8_lossy(&buffer[..count]).into_owned()
        };
        assert_eq!(send("prompt\n").await, "\n> ");
        assert_eq!(send("show cli level\n").await, "admin\n\n> ");
        assert_eq!(send("show cli level <<END\n").await, "+ ");
        assert_eq!(send("a;b\n").await, "+ ");
        assert_eq!(send("END\n").await, "admin\n\n> ");
        assert_eq!(send("prompt i\n").await, "\n");
        assert_eq!(send("show cli level\n").await, "admin\n\n");
        assert_eq!(send("prompt timed\n").await, "\n[0:00:00:00]> ");
        // Set a one-second idle timeout, then send nothing: the session must close after that second.
        assert_eq!(send("set timeout cli 1\n").await, "\n[0:00:00:00]> ");
        let begin = tokio::time::Instant::now();
        assert_eq!(client.read(&mut buffer).await.unwrap(), 0);
        assert_eq!(begin.elapsed().as_secs(), 1);
    };
    let (served, ()) = tokio::join!(serve(server, Level::Admin, &context), conversation);
    served.unwrap();
}

#[tokio::test]
async fn endless_lines_end_the_session() {
    let context = Context { bufsize: 100, ..context() };
    let answer = run_as(&context, Level::Admin, &"x".repeat(200)).await;
    assert!(answer.starts_with("The command line is too big"), "{answer}");
}

#[test]
fn commands_are_unique_and_sorted() {
    let commands = command::COMMANDS;
    let names: Vec<_> = commands.iter().map(|command| command.words).collect();
    let sorted = &names[..names.len() - command::ALWAYS_SHOWN];
    assert!(sorted.is_sorted(), "{sorted:?}");
    for command in commands {
        assert!(!command.usage.is_empty() && !command.doc.is_empty());
        let words: Vec<_> = command.words.iter().map(ToString::to_string).collect();
        assert_eq!(command::find(&words).unwrap().words, command.words);
    }
}

#[tokio::test]
async fn extension_commands_are_run_listed_and_access_checked() {
    let added = |words, usage, level| extension::Command {
        words,
        usage,
        doc: "of the program",
        level,
        writes: level == Level::Admin,
        run: Box::new(move |args| {
            let result = if args.is_empty() {
                Ok(format!("{usage} was called\n"))
            } else {
                Err("no words are expected".to_owned())
            };
            Box::pin(std::future::ready(result))
        }),
    };
    let commands = vec![
        added(&["show", "thing"], "show thing", Level::User),
        added(&["show", "thing", "parts"], "show thing parts", Level::User),
        added(&["thing", "stop"], "thing stop", Level::Admin),
    ];

    let extension = Arc::new(extension::Extension { commands, ..Default::default() });
    let context = Context { extension, ..context() };
    let run = |level, text| run_as(&context, level, text);
    assert_eq!(run(Level::User, "show thing\n").await, "show thing was called\n\n");
    assert_eq!(run(Level::User, "show thing parts\n").await, "show thing parts was called\n\n");
    assert_eq!(run(Level::User, "show thing x\n").await, "no words are expected\n\n");
    assert_eq!(run(Level::Operator, "thing stop\n").await, "Permission denied\n\n");
    let help = run(Level::User, "help show thing\n").await;
    assert!(help.contains("\n  show thing parts                        : of the program\n"), "{help}");
    let help = run(Level::User, "help\n").await;
    assert!(help.find("show thing").unwrap() < help.find("thing stop").unwrap(), "{help}");
}

#[tokio::test]
async fn only_cluster_writes_accept_payloads_beyond_the_limit() {
    let command = |words, writes| extension::Command {
        words,
        usage: "x",
        doc: "x",
        level: Level::Operator,
        writes,
        run: Box::new(|args| {
            let lengths: Vec<_> = args.iter().map(|arg| arg.len().to_string()).collect();
            Box::pin(std::future::ready(Ok(lengths.join(" "))))
        }),
    };
    let commands = vec![command(&["thing", "push"], true), command(&["thing", "look"], false)];
    let extension = Arc::new(extension::Extension { commands, ..Default::default() });
    let context = Context { extension, ..context() };

    let text = "a line\n\n".repeat(20_000);
    let run =
        async |level, words: &str| run_as(&context, level, &format!("{words} <<end\n{text}end\n")).await;
    assert_eq!(run(Level::Admin, "thing push now").await, "3 160000\n");
    assert_eq!(run(Level::Admin, "get weight b/s;thing push").await, "No such backend.\n\n160000\n");
    assert_eq!(run(Level::User, "thing push").await, "Permission denied\n");
    for words in ["thing look", "set map a"] {
        let refused = run(Level::Admin, words).await;
        assert!(refused.contains("tune.cli.max-payload-size"), "{words}: {refused}");
    }
}

#[test]
fn changes_are_serializable() {
    let change = Change::Weight { backend: "b".into(), server: "s".into(), weight: 3 };
    assert_eq!(change.clone(), change);
    fn is_wire<T: serde::Serialize + serde::de::DeserializeOwned>() {}
    is_wire::<Change>();
}

/// Replays map and ACL commands recorded from HAProxy, ignoring entry IDs.
#[tokio::test]
async fn lists_of_patterns_are_changed_as_in_haproxy() {
    use crate::compile::compile;
    use haproxy_cfg_parser::{Source, SystemWorld, parse};
    let dir = std::env::temp_dir().join(format!("lb-patterns-{}", std::process::id()));
    std::fs::create_dir_all(&dir).unwrap();
    let dir = dir.to_str().unwrap();
    for (name, text) in [
        ("x.map", "a 1\nb 2\n# c\n\nccc   hello world\n"),
        ("n.map", "1 2\n5 6\n"),
        ("p.lst", "/api\n/img\n"),
    ] {
        std::fs::write(format!("{dir}/{name}"), text).unwrap();
    }

    let text = format!(
        "global

        defaults
            mode http
            timeout client 5s
            timeout server 5s
            timeout connect 5s
        frontend fe
            bind 127.0.0.1:18081
            acl api path_beg -f {dir}/p.lst
            acl inl path_end .png .jpg
            http-request set-header x %[path,map({dir}/x.map,def)]
            http-request set-header y %[path,map_int({dir}/n.map)]
            http-request deny if api
            http-request deny if inl
            http-request deny if {{ src 10.0.0.0/8 }}\n"
    );
    let (config, _) = parse(&[Source::new("m.cfg", text)], &SystemWorld::default());
    let (plan, _) = compile(&Arc::new(config), &lb_proxy::testing::options(None)).unwrap();
    std::fs::remove_dir_all(dir).unwrap();
    let context = context_for(Arc::new(plan));

    let mut mismatches = Vec::new();
    for case in include_str!("testdata/patterns-2.6.12.txt").split("\n== ").skip(1) {
        let (command, expected) = case.split_once('\n').unwrap();
        let input = format!("{}\n", command.replace("\\n", "\n").replace("DIR", dir));
        let answer = run_as(&context, Level::Admin, &input).await.replace(dir, "DIR");
        let without_ids: Vec<String> = answer
            .lines()
            .map(|line| match line.split_once(' ') {
                Some((id, rest)) if id.starts_with("0x") => format!("0x {rest}"),
                _ => line.to_owned(),
            })
            .collect();
        if without_ids.join("\n").trim_end() != expected.trim_end() {
            mismatches.push((command, format!("{command}\n{answer}instead of\n{expected}")));
        }
    }

    // These commands are known to respond differently from HAProxy. `add acl` on a map gives another error.
    // `show map` and `show acl` report other entry counts after an entry was rejected.
    let known = ["add acl DIR/x.map bar", "show map", "show map", "show acl"];
    let (commands, texts): (Vec<_>, Vec<_>) = mismatches.into_iter().unzip();
    assert_eq!(commands, known, "{}", texts.join("\n"));
}

/// Expected output was recorded from HAProxy 3.2.
#[tokio::test]
async fn fqdn_and_tracking_server_changes_match_haproxy() {
    let context = compiled(
        "resolvers dns
            nameserver d 127.0.0.1:5353
        backend b
            server a 127.0.0.1:80 resolvers dns
            server s _web._tcp.a.test resolvers dns
            server u 127.0.0.1:80 check
            server v 127.0.0.1:80 track u\n",
    );
    for (line, expected) in [
        (
            "set server b/a fqdn app.a.test",
            "b/a changed its FQDN from (null) to app.a.test by 'stats socket command'",
        ),
        ("set server b/s fqdn a.b", "set server <b>/<s> fqdn failed because SRV resolution is configured."),
        ("set server b/u fqdn a.b", "set server <b>/<s> fqdn failed because no resolution is configured."),
        ("set server b/v health up", "cannot change health on a tracking server."),
        ("set server b/v health down", "cannot change health on a tracking server."),
        ("set server b/v state drain", ""),
        ("set server b/u health down", ""),
    ] {
        assert_eq!(run_as(&context, Level::Admin, &format!("{line}\n")).await.trim_end(), expected, "{line}");
    }
}

#[tokio::test]
async fn addresses_change() {
    let context = context();
    let run = async |line: &str| run_as(&context, Level::Admin, line).await;
    // Expected output was recorded from HAProxy 3.2.
    for (line, expected) in [
        (
            "set server be/s1 addr 127.0.0.9\n",
            "IP changed from '127.0.0.1' to '127.0.0.9' by 'stats socket command'\n\n",
        ),
        (
            "set server be/s1 addr 127.0.0.9 port 99\n",
            "port changed from '8080' to '99' by 'stats socket command'\n\n",
        ),
        ("set server be/s1 addr 127.0.0.9 port 99\n", "nothing changed\n\n"),
        ("set server be/s1 addr foo\n", "Invalid addr 'foo'\n\n"),
        ("set server be/s1 addr\n", "set server <b>/<s> addr requires an address and optionally a port.\n\n"),
        ("set server be/s1 addr 127.0.0.8 port abc\n", "problem converting port 'abc' to an int\n\n"),
        (
            "set server be/s1 fqdn a.b\n",
            "set server <b>/<s> fqdn failed because no resolution is configured.\n\n",
        ),
        ("set server be/s1 fqdn\n", "set server <b>/<s> fqdn requires a FQDN.\n\n"),
    ] {
        assert_eq!(run(line).await, expected, "{line}");
    }

    let plan = context.active_plan.plan();
    assert_eq!(plan.backends.load()[0].servers.load()[0].address().to_string(), "127.0.0.9:99");
    let conn = run("show servers conn be\n").await;
    assert!(
        conn.contains(" idle_cur idle_per_thr[1]\nbe/s1 3/1 127.0.0.9 99 - 5000 0 0 0 0 0 0 0 -1 0 0\n"),
        "{conn}"
    );
}

/// Compiles the configuration `text` and builds the context for a runtime API session on it.
fn compiled(text: &str) -> Context {
    let head = "defaults
        mode http
        timeout client 5s
        timeout server 5s
        timeout connect 5s\n";
    context_for(Arc::new(lb_proxy::testing::plan(&format!("{head}{text}"), None).unwrap()))
}

/// Expected output was recorded from HAProxy 3.2.
#[tokio::test]
async fn proxies_and_servers_are_found_by_id() {
    let context = compiled(
        "frontend f
             id 20
             bind 127.0.0.1:1
         backend b
             id 40
             balance roundrobin
             server s 127.0.0.1:2 id 77\n",
    );
    for (input, expected) in [
        ("set weight #40/#77 2", ""),
        ("get weight b/#77", "2 (initial 1)"),
        ("get weight #40/s", "2 (initial 1)"),
        ("get weight b/#1", "No such server."),
        ("get weight #20/s", "No such backend."),
        ("set maxconn frontend #20 100", ""),
        ("set maxconn frontend #40 100", "No such frontend."),
        ("add server #40/n 127.0.0.1:3 id 9", "New server registered."),
        ("del server #40/#9", "Server deleted."),
    ] {
        assert_eq!(
            run_as(&context, Level::Admin, &format!("{input}\n")).await.trim_end(),
            expected,
            "{input}"
        );
    }
    assert!(run_as(&context, Level::Admin, "show stat #20 1 -1\n").await.contains("\nf,FRONTEND,"));
    for (by_id, by_name) in [
        ("show servers conn #40\n", "show servers conn b\n"),
        ("show sess server #40/#77\n", "show sess server b/s\n"),
    ] {
        assert_eq!(
            run_as(&context, Level::Admin, by_id).await,
            run_as(&context, Level::Admin, by_name).await
        );
    }
}

#[tokio::test(start_paused = true)]
async fn show_events_sanitizes_and_outlasts_a_half_close() {
    let context = compiled("ring r\nfrontend f\n bind 127.0.0.1:80\n log ring@r local0\n");
    let logger = context.active_plan.plan().frontends[0].log.logger.clone().unwrap();
    logger.send(6, "aé".as_bytes());
    let run = |line| run_as(&context, Level::Admin, line);
    assert_eq!(run("show events -s r\n").await, "a??\n\n");
    assert_eq!(run("show events -s r -r\n").await, "aé\n\n");

    let later = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        logger.send(6, b"new");
        run("wait 1s;kill unintr\n").await
    };
    let (events, _) = tokio::join!(run("show events -un r\n"), later);
    assert_eq!(events, "new\nKilled.\n");
    assert_eq!(run("show events -un r\n").await, "", "the session's timeout ends the command");
}

/// Expected output was recorded from HAProxy 2.6.12, except for the first line of the list.
#[tokio::test]
async fn show_events_dumps_ring_contents() {
    let context = compiled(
        "ring r
            description some
            maxlen 9
        frontend f
            bind 127.0.0.1:80
            log ring@r local0\n",
    );
    let plan = context.active_plan.plan();
    let logger = plan.frontends[0].log.logger.clone().unwrap();
    for message in ["one", "two and more", "three"] {
        logger.send(6, message.as_bytes());
    }

    for (line, expected) in [
        ("show events r", "one\ntwo and m\nthree\n\n"),
        ("show events r -0", "one\0two and m\0three\0\n"),
        ("show events r -n", "\n"),
        ("show events buf0", "\n"),
        ("show events stdout", "Nothing to report for this sink\n\n"),
        ("show events x", "No such event sink\n\n"),
        ("show events r -z", "unknown option\n\n"),
        (
            "show events",
            "Supported events sinks are listed below. Add combinations of -0(zero), -w(wait), -u(ninterruptible), \
             -n(new), -r(raw), -s(anitize). Any key to stop.\n    \
             stdout     : type=fd, 0 dropped, standard output (fd#1)\n    \
             stderr     : type=fd, 0 dropped, standard output (fd#2)\n    \
             buf0       : type=buffer, 0 dropped, in-memory ring buffer\n    \
             dpapi      : type=buffer, 0 dropped, DPAPI ring buffer\n    \
             r          : type=buffer, 0 dropped, some\n\n",
        ),
    ] {
        assert_eq!(run_as(&context, Level::Admin, &format!("{line}\n")).await, expected, "{line}");
    }

    // `show events -w` streams new messages immediately, until the runtime API client sends more input.
    let (mut client, server) = tokio::io::duplex(1 << 16);
    let session = serve(server, Level::Admin, &context);
    let conversation = async {
        client.write_all(b"show events r -wn\n").await.unwrap();
        tokio::time::sleep(Duration::from_millis(20)).await;
        logger.send(6, b"four");
        let mut received = [0; 5];
        client.read_exact(&mut received).await.unwrap();
        client.write_all(b"x").await.unwrap();
        let mut rest = Vec::new();
        client.read_to_end(&mut rest).await.unwrap();
        (received, rest)
    };
    // Poll the session first, so that it follows the ring before "four" is logged even after a thread stall.
    let (served, (received, rest)) = tokio::join!(biased; session, conversation);
    assert_eq!(served.unwrap(), End::Over);
    assert_eq!((&received[..], &rest[..]), (&b"four\n"[..], &b""[..]));
}

/// Expected output was recorded from HAProxy 2.6.12.
#[tokio::test]
async fn frontends_close_and_open() {
    let context = compiled("global\n set-var proc.admin_test str(a\\ b)\nfrontend f\n bind 127.0.0.1:80\n");
    for (line, expected) in [
        ("disable frontend", "A frontend name is expected."),
        ("disable frontend x", "No such frontend."),
        ("enable frontend f", "All sockets are already enabled."),
        ("disable frontend f", ""),
        ("disable frontend f", "All sockets are already disabled."),
        ("enable frontend f", ""),
        ("shutdown frontend f", ""),
        ("shutdown frontend f", "Frontend was already shut down."),
        ("enable frontend f", "Frontend was previously shut down, cannot enable."),
        ("disable frontend f", "Frontend was previously shut down, cannot disable."),
        ("get var", "Missing process-wide variable identifier."),
        ("get var proc.admin_none", "Variable not found."),
        ("get var sess.x", "Variable not found."),
        ("get var proc.admin_test", "proc.admin_test: type=str value=<a b>"),
    ] {
        let answer = run_as(&context, Level::Admin, &format!("{line}\n")).await;
        assert_eq!(answer.trim_end(), expected, "{line}");
    }
}

/// After `set server ... fqdn`, the next command must already show the new name. This must not depend on the
/// DNS resolver task, so the test does not start that task.
#[tokio::test]
async fn a_new_fqdn_is_visible_to_the_next_command() {
    let config = "resolvers r\n nameserver n 127.0.0.1:53\nbackend b\n server s 127.0.0.1:80 resolvers r\n";
    let context = context_for(Arc::new(lb_proxy::testing::plan(config, None).unwrap()));
    let state =
        run_as(&context, Level::Admin, "set server b/s fqdn new.example;show servers state b\n").await;
    assert!(state.contains(" new.example 80 "), "{state}");
}
