//! `userlist` sections (manual 3.4).

use crate::context::{Args, Cx};
use crate::model::{User, Userlist};
use crate::section::keywords::userlist as table;
use crate::suggest;
use crate::value;

/// Opens a `userlist` section. Reports an error and returns false if its name is missing or
/// invalid.
pub(super) fn open(cx: &mut Cx<'_>, args: &Args<'_>) -> bool {
    let name = args.get(1);
    if name.is_empty() {
        let here = cx.location_prefix();
        cx.alert_word(args, 0, format!("{here}: 'userlist' expects <name> as arguments."));
        return false;
    }
    if let Some(c) = value::invalid_name_char(name) {
        let text = format!(
            "{}: character '{c}' is not permitted in 'userlist' name '{name}'.",
            cx.location_prefix()
        );
        cx.alert_word(args, 1, text);
        return false;
    }
    cx.reject_extra_args(args, 1);

    if cx.previous_declaration("userlist", name).is_some() {
        let here = cx.location_prefix();
        let text = format!("{here}: ignoring duplicated userlist '{name}'.");
        cx.report(crate::Severity::Warning, args.span(1), text);
    }
    let place = cx.place.clone();
    cx.config.userlists.push(Userlist { name: name.into(), place, users: Vec::new(), groups: Vec::new() });
    true
}

/// Parses a line of the current `userlist` section.
pub(super) fn line(cx: &mut Cx<'_>, args: &Args<'_>) {
    let word = args.get(0);
    match table::KEYWORDS.iter().find(|row| row.name == word) {
        Some(row) => {
            cx.record_use(crate::model::Class::Keyword, row.name);
            (row.parse)(cx, &mut (), args);
        }
        None => {
            let text = format!("{}: unknown keyword '{word}' in 'userlist' section", cx.location_prefix());
            cx.alert_word(args, 0, text);
            if let Some(best) = suggest::closest(word, table::KEYWORDS.iter().map(|row| row.name)) {
                cx.help(format!("did you mean `{best}`?"));
            }
        }
    }
}

/// Parses `group NAME [users A,B,...]`.
pub(crate) fn group(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    let name = args.get(1);
    let here = cx.location_prefix();
    if name.is_empty() {
        cx.alert_word(args, 0, format!("{here}: 'group' expects <name> as arguments."));
        return;
    }

    let mut users = Vec::new();
    match args.get(2) {
        "" => {}
        "users" if args.get(4) == "users" => {
            cx.alert_word(
                args,
                4,
                format!("{here}: 'users' option already defined in 'group' name '{name}'."),
            );
        }
        "users" if args.has(4) => {
            cx.alert_word(args, 4, format!("{here}: 'group' only supports 'users' option."));
        }
        "users" => users = list(args.get(3)),
        _ => {
            cx.alert_word(args, 2, format!("{here}: 'group' only supports 'users' option."));
        }
    }

    let number = cx.config.userlists.len();
    let Some(userlist) = cx.config.userlists.last_mut() else { return };
    if !cx.named.insert(("group", format!("{number} {name}"))) {
        let text = format!("{here}: ignoring duplicated group '{name}' in userlist '{}'.", userlist.name);
        cx.report(crate::Severity::Warning, args.span(1), text);
        return;
    }
    userlist.groups.push((name.into(), users));
}

/// Parses `user NAME [password|insecure-password TEXT] [groups A,B,...]`.
pub(crate) fn user(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    let name = args.get(1);
    let here = cx.location_prefix();
    if name.is_empty() {
        cx.alert_word(args, 0, format!("{here}: 'user' expects <name> as arguments."));
        return;
    }

    let mut user =
        User { name: name.into(), password: Default::default(), insecure: true, groups: Vec::new() };
    let mut index = 2;
    while args.has(index) {
        let value = args.get(index + 1);
        match args.get(index) {
            keyword @ ("password" | "insecure-password") => {
                user.password = value.into();
                user.insecure = keyword == "insecure-password";
            }
            "groups" => user.groups = list(value),
            _ => {
                let text = format!(
                    "{here}: 'user' only supports 'password', 'insecure-password' and 'groups' options."
                );
                cx.alert_word(args, index, text);
                return;
            }
        }
        index += 2;
    }

    let number = cx.config.userlists.len();
    let Some(userlist) = cx.config.userlists.last_mut() else { return };
    if !cx.named.insert(("user", format!("{number} {name}"))) {
        let list = userlist.name.clone();
        cx.report(
            crate::Severity::Warning,
            args.span(1),
            format!("{here}: ignoring duplicated user '{name}' in userlist '{list}'."),
        );
        return;
    }
    userlist.users.push(user);
}

fn list(text: &str) -> Vec<String> {
    text.split(',').filter(|part| !part.is_empty()).map(str::to_owned).collect()
}
