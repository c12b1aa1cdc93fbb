//! Requests with several changes.

use super::{compiled, run_as};
use crate::admin::audit::Origin;
use crate::admin::{Actor, AdminError, Context, Role, execute};
use haproxy_cfg_parser::model::Level;
use lb_wire::change::tls::{Edit, Kind, Secret};
use lb_wire::change::{Change, PatternEdit, Requester};

const BACKEND: &str = "backend b
    balance roundrobin
    http-request deny if { path /a }
    server s 127.0.0.1:1
";

async fn submit(context: &Context, role: Role, changes: Vec<Change>) -> Result<(), AdminError> {
    let by = Requester::default();
    let actor = Actor { by: &by, origin: Origin::Request, role, is_local: false };
    execute(context, &actor, changes).await
}

fn weight() -> Change {
    Change::Weight { backend: "b".into(), server: "s".into(), weight: 7 }
}

fn patterns(edit: PatternEdit) -> Change {
    Change::Patterns { list: "#0".into(), edit }
}

#[tokio::test]
async fn one_change_beyond_the_role_refuses_all() {
    let context = compiled(BACKEND);
    let result = submit(&context, Role::Viewer, vec![weight()]).await;
    assert!(matches!(result, Err(AdminError::NeedsRole(Role::Operator))));
    let result = submit(&context, Role::Operator, vec![weight(), Change::GlobalMaxconn { maxconn: 1 }]).await;
    assert!(matches!(result, Err(AdminError::NeedsRole(Role::Admin))));
    let clear = patterns(PatternEdit::Clear { version: None });
    let result = submit(&context, Role::Operator, vec![weight(), clear]).await;
    assert!(matches!(result, Err(AdminError::Reserved)));

    assert_eq!(run_as(&context, Level::Admin, "get weight b/s\n").await, "1 (initial 1)\n\n");
}

#[tokio::test]
async fn lost_races_have_their_own_errors() {
    let context = compiled(BACKEND);
    let prepare = patterns(PatternEdit::Prepare { version: 1 });
    submit(&context, Role::Admin, vec![prepare.clone()]).await.unwrap();

    let result = submit(&context, Role::Admin, vec![prepare.clone()]).await;
    assert!(matches!(result, Err(AdminError::VersionTaken)));
    let result = submit(&context, Role::Admin, vec![weight(), prepare]).await;
    assert!(matches!(result, Err(AdminError::Overtaken(_))));
}

#[tokio::test]
async fn a_failed_upload_leaves_no_file() {
    let context = compiled(BACKEND);
    let edits = [
        Edit::New(Kind::Certificate, "a.pem".into()),
        Edit::Set(Kind::Certificate, "a.pem".into(), Secret("junk".into()), false),
        Edit::Commit(Kind::Certificate, "a.pem".into()),
    ];
    let result = submit(&context, Role::Admin, edits.map(Change::Tls).into()).await;
    assert!(matches!(result, Err(AdminError::Invalid(_))));
    assert!(context.active_plan.plan().store.names(Kind::Certificate).is_empty());
}
