//! Selects the name under which an edit of an ACL or map list is stored.
//!
//! lb 0.3 and older stored edits in the *former* form: they ignored an ACL's `-u` ID, so a list that is now `#u7` may
//! be `#0` in the journal, and they computed its base differently. Stored edits are never rewritten.
//!
//! The *base* of a change is the hash of the configured setting or list that it was made for.

use lb_proxy::change::ChangeBase;
use lb_proxy::compile::Plan;
use lb_wire::change::Change;

/// Returns the change to propose, and its base. `latest_base` returns the base of the latest edit that is stored under
/// a list name.
pub(super) fn select(
    plan: &Plan,
    mut change: Change,
    latest_base: impl FnOnce(&str) -> Option<u64>,
) -> (Change, u64) {
    let base = change.base(plan);
    // The journal compacts edits and counts versions by name, so an edited list keeps its name.
    if let Some(former_base) = change.former_base(plan).filter(|former| *former != base)
        && let Some(former) = change.former_list(plan)
        && let Change::Patterns { list, .. } = &mut change
        && former != *list
        && latest_base(&former).is_some_and(|stored| stored == base || stored == former_base)
    {
        *list = former;
    }
    (change, base)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use haproxy_cfg_parser::{Source, SystemWorld, parse};
    use lb_engine::compile::compile;
    use lb_proxy::compile::Options;
    use lb_wire::change::PatternEdit;
    use std::sync::Arc;

    #[test]
    fn list_keeps_the_name_of_its_stored_edits() {
        let text = "\
frontend f
 mode http
 bind 127.0.0.1:80
 acl empty path -u 0
 acl a path -u 7 /a
 http-request deny if empty or a
";
        let world = SystemWorld::default();
        let (config, _) = parse(&[Source::new("test.cfg", text)], &world);
        let options = Options { maxconn: 100, ..Options::new(&world) };
        let plan = compile(&Arc::new(config), &options).unwrap().0;
        let clear =
            |list: &str| Change::Patterns { list: list.into(), edit: PatternEdit::Clear { version: None } };
        let form = |list: &str, stored: Option<u64>| select(&plan, clear(list), |_| stored);
        let base = clear("#u7").base(&plan);
        let former_base = clear("#0").former_base(&plan).unwrap();
        assert_eq!(form("#u7", Some(former_base)), (clear("#0"), base));
        assert_eq!(form("#u7", Some(1)), (clear("#u7"), base));
        assert_eq!(form("#u0", None).0, clear("#u0"));
    }
}
