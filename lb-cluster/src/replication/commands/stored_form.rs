//! Selects the form in which a change is stored, so that every member applies it to the same object.
//!
//! Only edits of ACL and map lists have two forms. lb 0.3 and older use the *former* form: they ignore an ACL's `-u`
//! ID, so a list that is now `#u7` may be `#0` there, and they compute its base differently. Every release reads that
//! form, so it is used while such a node is a member, and stored edits are never rewritten.
//!
//! The *base* of a change is the hash of the configured setting or list that it was made for.

use lb_proxy::change::Change;
use lb_proxy::compile::Plan;

/// Returns the change to propose, and its base. `older_node` finds a member of version 0.3 or older, and `latest_base`
/// returns the base of the latest edit that is stored under a list name.
///
/// # Errors
/// Fails if the older member lacks the list.
pub(super) fn select(
    plan: &Plan,
    mut change: Change,
    older_node: impl FnOnce() -> Option<String>,
    latest_base: impl FnOnce(&str) -> Option<u64>,
) -> Result<(Change, u64), String> {
    let base = change.base(plan);
    let Some(former_base) = change.former_base(plan).filter(|former| *former != base) else {
        return Ok((change, base));
    };
    let former_list = change.former_list(plan);
    let Change::Patterns { list, .. } = &mut change else { return Ok((change, base)) };
    match (older_node(), former_list) {
        (Some(node), None) => Err(format!(
            "Node {node} runs an older version of lb, which cannot edit an ACL that is unused or has no patterns. Upgrade it first."
        )),
        (Some(_), Some(former)) => {
            *list = former;
            Ok((change, former_base))
        }
        (None, Some(former)) if former != *list => {
            // The journal compacts edits and counts versions by name, so an edited list keeps its name.
            if latest_base(&former).is_some_and(|stored| stored == base || stored == former_base) {
                *list = former;
            }
            Ok((change, base))
        }
        (None, _) => Ok((change, base)),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use haproxy_cfg_parser::{Source, SystemWorld, parse};
    use lb_engine::compile::compile;
    use lb_proxy::change::PatternEdit;
    use lb_proxy::compile::Options;
    use std::sync::Arc;

    #[test]
    fn older_members_and_their_edits_select_the_former_form() {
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
        let options = Options { threads: 1, maxconn: 100, world: &world, previous: None, held: &[] };
        let plan = compile(&Arc::new(config), &options).unwrap().0;
        let clear =
            |list: &str| Change::Patterns { list: list.into(), edit: PatternEdit::Clear { version: None } };
        let form = |list: &str, is_mixed: bool, stored: Option<u64>| {
            select(&plan, clear(list), || is_mixed.then(|| "lb2".to_owned()), |_| stored)
        };
        let base = clear("#u7").base(&plan);
        let former_base = clear("#0").former_base(&plan).unwrap();
        assert_eq!(form("#u7", true, None), Ok((clear("#0"), former_base)));
        assert_eq!(form("#u7", false, Some(former_base)), Ok((clear("#0"), base)));
        assert_eq!(form("#u7", false, Some(1)), Ok((clear("#u7"), base)));
        assert!(form("#u0", true, None).unwrap_err().contains("lb2 runs an older version"));
        assert!(form("#u0", false, None).is_ok());
    }
}
