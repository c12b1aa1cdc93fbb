//! Tests of runtime API sessions on a cluster node.

use super::compiled;
use crate::admin::{ClientInfo, Context, resume};
use crate::extension::{self, Extension};
use async_trait::async_trait;
use haproxy_cfg_parser::model::Level;
use lb_overrides::Command;
use lb_proxy::change::{ActivePlan, Applied, Authority, CheckChange, CommitError, Request, without_ids};
use lb_wire::change::{Change, Requester};
use std::sync::{Arc, Mutex};
use std::time::Instant;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Mock cluster node that records each proposed runtime API change and applies it. With `stale`, its
/// attempts to catch up with the leader fail.
#[derive(Default)]
struct Cluster {
    stale: bool,
    has_older_member: bool,
    proposals: Mutex<Vec<(Change, Requester)>>,
}

#[async_trait]
impl Authority for Cluster {
    async fn commit(&self, active_plan: &ActivePlan, request: Request<'_>) -> Result<(), CommitError> {
        active_plan.with_owner(|owner, plan| {
            for change in request.changes {
                let change = without_ids(change.clone(), plan).map_err(CommitError::Refused)?;
                change.check(plan).map_err(CommitError::Refused)?;
                self.proposals.lock().unwrap().push((change.clone(), request.by.clone()));
                let writes = owner.draft(plan, Command::new(&[change]));
                owner.enqueue(plan, writes);
            }
            Ok(())
        })
    }

    async fn catch_up(&self, _: Instant) -> Applied {
        if self.stale { Err("nobody leads".to_owned()) } else { Ok(()) }
    }

    fn is_shared(&self) -> bool {
        true
    }

    fn has_older_member(&self) -> bool {
        self.has_older_member
    }
}

fn site(cluster: &Arc<Cluster>) -> Context {
    let context = compiled(
        "frontend f
            bind 127.0.0.1:80
            acl known path /a /b
            http-request deny if known
            default_backend b
        backend b
            balance roundrobin
            server s 127.0.0.1:1\n",
    );
    Context { authority: Arc::clone(cluster) as Arc<dyn Authority>, ..context }
}

async fn run_line(context: &Context, may_write_cluster: bool, line: &str) -> String {
    let (mut client, server) = tokio::io::duplex(1 << 16);
    client.write_all(format!("{line}\n").as_bytes()).await.unwrap();
    let by = Requester { socket: "/run/a".into(), peer: "uid 1".into() };
    let client_info = ClientInfo { level: Level::Admin, may_write_cluster, by };
    let mut out = String::new();
    let read_output = async {
        client.read_to_string(&mut out).await.unwrap();
    };
    let (served, ()) = tokio::join!(resume(server, client_info, context, Vec::new()), read_output);
    served.unwrap();
    out
}

#[tokio::test]
async fn repeated_commands_succeed_and_are_each_proposed() {
    let cluster = Arc::<Cluster>::default();
    let context = site(&cluster);
    for (line, expected) in [
        ("set weight b/s 5", "\n"),
        ("disable frontend f", "\n"),
        ("unpublish backend b", "Backend unpublished.\n\n"),
        ("add acl #0 /c", "\n"),
        ("show acl #0", "0x1 /a\n0x2 /b\n0x3 /c\n\n"),
    ] {
        for _ in 0..2 {
            assert_eq!(run_line(&context, true, line).await, expected, "{line}");
        }
    }
    let proposals = cluster.proposals.lock().unwrap();
    assert_eq!(proposals.len(), 8);
    assert!(proposals.iter().all(|(_, by)| by.socket == "/run/a" && by.peer == "uid 1"));
}

#[tokio::test]
async fn versions_are_numbered_once_and_entries_are_named_by_their_keys() {
    let cluster = Arc::<Cluster>::default();
    let context = site(&cluster);
    for (line, expected) in [
        ("prepare acl #0", "New version created: 1\n\n"),
        ("prepare acl #0", "New version created: 2\n\n"),
        ("add acl @2 #0 /z", "\n"),
        ("commit acl @2 #0", "\n"),
        ("commit acl @2 #0", "\n"),
        ("commit acl @1 #0", "Version number out of range.\n\n"),
    ] {
        assert_eq!(run_line(&context, true, line).await, expected, "{line}");
    }

    let listed = run_line(&context, true, "show acl #0").await;
    let deletion = format!("del acl #0 #{}", listed.strip_suffix(" /z\n\n").unwrap());
    for expected in ["\n", "Key not found.\n\n"] {
        assert_eq!(run_line(&context, true, &deletion).await, expected);
    }
    let proposals = cluster.proposals.lock().unwrap();
    let (last, _) = proposals.last().unwrap();
    assert!(format!("{last:?}").contains(r#"DeleteNth { key: "/z", nth: 0 }"#), "{last:?}");
}

#[tokio::test]
async fn any_socket_replicates_its_changes_unless_they_are_local() {
    let cluster = Arc::<Cluster>::default();
    let context = site(&cluster);
    assert_eq!(
        run_line(&context, false, "@local set weight b/s 5;get weight b/s").await,
        "\n5 (initial 1)\n\n"
    );
    assert_eq!(run_line(&context, false, "clear counters all").await, "\n");
    assert!(cluster.proposals.lock().unwrap().is_empty());

    assert_eq!(run_line(&context, false, "set weight b/s 6;get weight b/s").await, "\n6 (initial 1)\n\n");
    assert_eq!(cluster.proposals.lock().unwrap().len(), 1);
}

#[tokio::test]
async fn extension_writes_need_cluster_write() {
    let command = |words, writes| extension::Command {
        words,
        usage: "x",
        doc: "x",
        level: Level::Admin,
        writes,
        run: Box::new(|_| Box::pin(std::future::ready(Ok("done\n".to_owned())))),
    };
    let commands = vec![command(&["thing", "look"], false), command(&["thing", "stop"], true)];
    let extension = Arc::new(Extension { commands, ..Extension::default() });
    let context = Context { extension, ..site(&Arc::default()) };
    assert_eq!(run_line(&context, true, "thing stop").await, "done\n\n");
    let refused = run_line(&context, false, "thing stop").await;
    assert!(refused.contains("'cluster-write'"), "{refused}");
    for may_write_cluster in [true, false] {
        let refused = run_line(&context, may_write_cluster, "@local thing stop").await;
        assert_eq!(refused, "'@local' cannot be used with 'thing stop', which always changes all nodes.\n\n");
        assert_eq!(
            run_line(&context, may_write_cluster, "@local thing look;thing look").await,
            "done\n\ndone\n\n"
        );
    }
}

#[tokio::test]
async fn stale_reads_carry_a_warning_where_the_format_allows() {
    let cluster = Arc::new(Cluster { stale: true, ..Cluster::default() });
    let context = site(&cluster);
    assert_eq!(
        run_line(&context, true, "set weight b/s 5").await,
        "Not committed: nobody leads. Nothing was changed. Prefix a command with '@local' to change this node only.\n\n"
    );
    assert_eq!(
        run_line(&context, true, "get weight b/s").await,
        "1 (initial 1)\n# this output may be stale: nobody leads\n\n"
    );
    assert!(!run_line(&context, true, "show servers state").await.contains("old"));
    assert_eq!(run_line(&context, true, "@local get weight b/s").await, "1 (initial 1)\n\n");
}

#[tokio::test]
async fn commands_that_an_older_member_lacks_are_refused() {
    let cluster = Arc::new(Cluster { has_older_member: true, ..Cluster::default() });
    let context = site(&cluster);
    for line in [
        "purge server b/s",
        "purge all servers b",
        "wait 1 srv-unknown b/x",
        "wait 1 be-unknown x",
        "add server b/n 127.0.0.1:2 http-hardening strict",
    ] {
        let answer = run_line(&context, true, line).await;
        assert!(answer.contains("needs all nodes to be upgraded"), "{line}: {answer}");
    }
    assert!(cluster.proposals.lock().unwrap().is_empty());
    assert_eq!(run_line(&context, true, "@local wait 1 srv-unknown b/x").await, "Done.\n\n");
    assert_eq!(run_line(&context, true, "add server b/n 127.0.0.1:2").await, "New server registered.\n\n");
}
