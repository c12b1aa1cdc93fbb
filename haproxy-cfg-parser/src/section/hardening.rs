//! `http-hardening` sections (manual 12.10), and the `bind` and `server` option that selects one.

use crate::context::{Args, Cx};
use crate::model::{BindOptions, Class, Hardening, HardeningCheck, ServerLine};
use crate::value;

/// Opens a section. Reports an error and returns false if its header is invalid.
pub(super) fn open(cx: &mut Cx<'_>, args: &Args<'_>) -> bool {
    match initial_checks(cx, args) {
        Ok(checks) => {
            cx.config.hardening.0.push((args.get(1).to_owned(), checks));
            true
        }
        Err(text) => {
            cx.error(args, 1, text);
            false
        }
    }
}

/// Validates `http-hardening NAME [from NAME]`, and returns the checks with which the profile starts.
fn initial_checks(cx: &mut Cx<'_>, args: &Args<'_>) -> Result<Hardening, String> {
    let name = args.get(1);
    if name.is_empty() {
        return Err("missing name for http-hardening section.".into());
    }
    if let Some(c) = value::invalid_name_char(name) {
        return Err(format!("character '{c}' is not permitted in 'http-hardening' name '{name}'."));
    }
    if name == "auto" {
        return Err("'http-hardening' name 'auto' is reserved.".into());
    }
    if let Some(first) = cx.previous_declaration("http-hardening", name) {
        return Err(format!("http-hardening '{name}' has same name as another one (declared at {first})."));
    }
    if !args.has(2) {
        return Ok(cx.config.hardening.find(name).unwrap_or_default());
    }

    let source = args.get(3);
    if args.get(2) != "from" || source.is_empty() || args.has(4) {
        return Err(format!("'http-hardening {name}' only supports an optional 'from <name>'."));
    }
    if source == name {
        return Err(format!("http-hardening '{name}' cannot inherit from itself."));
    }
    let checks = cx.config.hardening.find(source);
    checks.ok_or_else(|| format!("'http-hardening {name}' cannot inherit from '{source}' (not found)."))
}

/// Parses a line of the current section: a check, and `on` or `off`.
pub(super) fn line(cx: &mut Cx<'_>, args: &Args<'_>) {
    let word = args.get(0);
    let Some((name, checks)) = Hardening::of_keyword(word) else {
        let best = Hardening::closest_keyword(word);
        let hint = best.map(|best| format!(" Maybe you meant '{best}' ?")).unwrap_or_default();
        let profile = cx.config.hardening.0.last().map_or("", |(name, _)| name.as_str());
        let message = format!("unknown keyword '{word}' in http-hardening '{profile}'.{hint}");
        cx.error(args, 0, message);
        if let Some(best) = best {
            cx.repeat_suggestion(best);
        }
        return;
    };
    cx.record_use(Class::Keyword, name);
    if !matches!(args.get(1), "on" | "off") {
        cx.error(args, 1, format!("'{name}' expects 'on' or 'off'."));
    } else if !cx.reject_extra_args(args, 1)
        && let Some((_, profile)) = cx.config.hardening.0.last_mut()
    {
        profile.switch(checks, args.get(1) == "on");
    }
}

/// Returns the name and the description of each keyword of the section.
pub(super) fn keywords() -> impl Iterator<Item = (&'static str, &'static str)> {
    let groups = Hardening::GROUPS.into_iter().map(|(name, _, doc)| (name, doc));
    groups.chain(HardeningCheck::ALL.iter().map(|(check, doc)| (check.name(), *doc)))
}

/// Parses the `bind` option.
pub(super) fn bind_option(
    cx: &mut Cx<'_>,
    bind: &mut BindOptions,
    name: &'static str,
    profile: &str,
) -> Result<(), String> {
    check_reference(cx, profile)?;
    bind.others.push((name, vec![profile.into()]));
    Ok(())
}

/// Parses the `server` option.
pub(super) fn server_option(
    cx: &mut Cx<'_>,
    server: &mut ServerLine,
    name: &'static str,
    profile: &str,
) -> Result<(), String> {
    check_reference(cx, profile)?;
    server.store(name, vec![profile.into()]);
    Ok(())
}

fn check_reference(cx: &Cx<'_>, profile: &str) -> Result<(), String> {
    if profile.is_empty() {
        return Err("'http-hardening' : missing profile name".into());
    }
    if profile != "auto" && cx.config.hardening.find(profile).is_none() {
        return Err(format!("unknown http-hardening profile '{profile}' (it must be declared before)"));
    }
    Ok(())
}
