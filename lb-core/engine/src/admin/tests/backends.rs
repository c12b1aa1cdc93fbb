//! Tests of `add backend` and `del backend`.

use super::{compiled, run_as};
use haproxy_cfg_parser::model::Level;
use std::sync::Arc;

#[tokio::test]
async fn backends_are_added_and_deleted() {
    let context = compiled(
        "defaults d
            mode http
            timeout client 5s
            timeout server 7s
            timeout connect 5s
            retries 9
            balance roundrobin
        defaults t from d
            mode tcp
        defaults r from d
            http-request deny if { src -f virt@banned }
        frontend f from d
            bind 127.0.0.1:80
            use_backend b if { nbsrv(c) eq 0 }
            use_backend %[path]
        backend b from d
            server s 127.0.0.1:1
        backend c from d
        backend free from d\n",
    );
    for (line, expected) in [
        ("show defaults", "# name\nd\nt\nr"),
        ("add backend", "Usage: add backend <name> from <defproxy>."),
        ("add backend n from", "Usage: add backend <name> from <defproxy>."),
        ("add backend n from x", "Cannot find default proxy 'x'."),
        ("add backend n from d mode log", "Only backends of mode 'http' and 'tcp' can be added, not 'log'."),
        ("add backend n/m from d", "character '/' is not permitted in backend name 'n/m'."),
        (
            "add backend n from r",
            "Defaults section 'r' uses the list 'virt@banned', which no rule of a frontend or backend has loaded.",
        ),
        (
            "add backend b from d",
            "Error during backend creation : name is already used by other proxy 'backend b'.",
        ),
        (
            "add backend f from d",
            "Error during backend creation : name is already used by other proxy 'frontend f'.",
        ),
        ("add backend n from d", "New backend registered."),
        (
            "add backend n from d",
            "Error during backend creation : name is already used by other proxy 'backend n'.",
        ),
        ("add backend g from d guid", "Usage: add backend <name> from <defproxy>."),
        ("add backend g from d guid a,b", "'guid': invalid character ','"),
        ("add backend g from d guid g:1 mode tcp", "New backend registered."),
        ("add backend h from d guid g:1", "'guid': duplicate entry with backend g"),
        ("add backend m from t", "New backend registered."),
        ("show backend", "# name\nb\nc\nfree\nn\ng\nm"),
        ("add server n/s 127.0.0.1:9 weight 7", "New server registered."),
        ("get weight n/s", "7 (initial 7)"),
        ("publish backend n", "Backend published."),
        ("del backend x", "No such backend."),
        (
            "del backend b",
            "This proxy cannot be removed at runtime due to other configuration elements pointing to it.",
        ),
        (
            "del backend c",
            "This proxy cannot be removed at runtime due to other configuration elements pointing to it.",
        ),
        ("del backend n", "Backend must be unpublished prior to its deletion."),
        ("unpublish backend n", "Backend unpublished."),
        ("del backend n", "Only a backend without server can be deleted."),
        ("wait 10 be-removable n", "Failed. Only a backend without server can be deleted."),
        ("disable server n/s", ""),
        ("del server n/s", "Server deleted."),
        ("wait 10 be-removable n", "Done."),
        ("del backend n", "Backend deleted."),
        ("wait 10 be-removable n", "Failed. No such backend."),
        ("unpublish backend free", "Backend unpublished."),
        ("del backend free", "Backend deleted."),
        ("show backend", "# name\nb\nc\ng\nm"),
        ("add backend free from d", "New backend registered."),
        (
            "add backend free from d",
            "Error during backend creation : name is already used by other proxy 'backend free'.",
        ),
        ("del backend free", "Backend deleted."),
    ] {
        let answer = run_as(&context, Level::Admin, &format!("{line}\n")).await;
        assert_eq!(answer.trim_end(), expected, "{line}");
    }

    let plan = context.active_plan.plan();
    let added = plan.backends.find("m").unwrap();
    assert_eq!((added.retries, added.mode.name(), added.is_published()), (9, "tcp", false));
    assert!(added.pool.announcer().is_some_and(|announcer| Arc::ptr_eq(&announcer, &added.announcer)));
    assert!(plan.backends.load().iter().all(|other| other.name == "m" || other.id < added.id));
    let saved = run_as(&context, Level::Admin, "dump stats-file\n").await;
    assert!(saved.lines().any(|line| line.starts_with("g:1,")), "{saved}");
    let stat = run_as(&context, Level::Admin, "show stat m 2 -1\n").await;
    assert!(stat.lines().any(|line| line.starts_with("m,BACKEND,")), "{stat}");
}

#[tokio::test]
async fn added_backend_adjusts_the_case_of_header_names() {
    let context = compiled(
        "global
            h1-case-adjust x-id X-ID
        defaults plain
            mode http
            timeout client 5s
            timeout server 5s
            timeout connect 5s
        defaults legacy from plain
            option h1-case-adjust-bogus-server
        frontend f from plain
            bind 127.0.0.1:80\n",
    );
    for line in ["add backend p from plain\n", "add backend l from legacy\n"] {
        let answer = run_as(&context, Level::Admin, line).await;
        assert_eq!(answer.trim_end(), "New backend registered.", "{line}");
    }

    let plan = context.active_plan.plan();
    assert!(plan.backends.find("p").unwrap().cases.is_none());
    let mut head = b"GET / HTTP/1.1\r\nx-id: 1\r\n\r\n".to_vec();
    plan.backends.find("l").unwrap().cases.as_ref().unwrap().apply(&mut head);
    assert_eq!(head, b"GET / HTTP/1.1\r\nX-ID: 1\r\n\r\n");
}

#[tokio::test]
async fn show_stat_selects_rows_of_one_proxy() {
    let context = compiled(
        "backend other
            server x 127.0.0.1:1
        listen both
            bind 127.0.0.1:80
            server x 127.0.0.1:1
            server y 127.0.0.1:2\n",
    );
    for (filter, expected) in [
        ("both -1 -1", "both,FRONTEND both,x both,y both,BACKEND"),
        ("both 3 -1", "both,FRONTEND both,BACKEND"),
        ("both 6 2", "both,y both,BACKEND"),
        ("-1 4 1", "other,x both,x"),
    ] {
        let output = run_as(&context, Level::Admin, &format!("show stat {filter}\n")).await;
        let lines = output.trim_end().lines().skip(1);
        let rows: Vec<_> = lines.map(|line| Vec::from_iter(line.split(',').take(2)).join(",")).collect();
        assert_eq!(rows.join(" "), expected, "{filter}");
    }
}

#[tokio::test]
async fn a_guid_is_in_use_until_its_owner_is_deleted() {
    let context = compiled(
        "defaults d
            mode http
            timeout client 5s
            timeout server 5s
            timeout connect 5s
            balance roundrobin
        backend b from d
            server s 127.0.0.1:1 guid fixed\n",
    );
    for (line, expected) in [
        ("add server b/one 127.0.0.1:1 guid fixed", "duplicate entry with server b/s"),
        ("add server b/one 127.0.0.1:1 guid moving", "New server registered."),
        ("add backend n from d guid moving", "duplicate entry with server b/one"),
        ("del server b/one", "Server deleted."),
        ("add backend n from d guid moving", "New backend registered."),
        ("add server b/two 127.0.0.1:1 guid moving", "duplicate entry with backend n"),
        ("del backend n", "Backend deleted."),
        ("add server b/two 127.0.0.1:1 guid moving", "New server registered."),
    ] {
        let answer = run_as(&context, Level::Admin, &format!("{line}\n")).await;
        assert!(answer.contains(expected), "{line}: {answer}");
    }
}
