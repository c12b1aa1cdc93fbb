//! The `show http-hardening` and `set http-hardening` commands.

use haproxy_cfg_parser::model::{Hardening, HardeningCheck as Check, HardeningProfiles};
use lb_proxy::model::module::CommandOutput;
use lb_proxy::model::plan::Plan;
use std::fmt::Write;

const UNKNOWN_PROFILE: &str = "Unknown http-hardening profile.";

/// Lists the profiles, or the checks of the one that `args` names.
pub(super) fn show(plan: &Plan, args: &[String]) -> CommandOutput {
    let Some(name) = args.first() else { return CommandOutput::Dump(list(&plan.config.hardening)) };
    let Some(profile) = plan.config.hardening.id(name) else {
        return CommandOutput::Error(UNKNOWN_PROFILE.into());
    };

    let enabled = plan.hardening.checks(profile);
    let mut text = String::new();
    for (index, (check, _)) in Check::with_sample_bits().enumerate() {
        let state = if enabled.has(check) { "on" } else { "off" };
        _ = writeln!(text, "{:2} {:40}  {:3}  {state}", index + 1, check.name(), direction(check));
    }
    CommandOutput::Dump(text)
}

/// Lists the built-in profiles that have no section, and then the sections by name.
fn list(profiles: &HardeningProfiles) -> String {
    let mut text = String::new();
    for name in ["untrusted", "trusted", "basic-web"] {
        if profiles.declared(name).is_none() {
            _ = writeln!(text, "{name} (implicit)");
        }
    }

    let mut declared = profiles.names();
    declared.retain(|name| profiles.declared(name).is_some());
    declared.sort_unstable();
    for name in declared {
        _ = writeln!(text, "{name}");
    }
    text
}

/// Returns the kind of message that `check` concerns, or `-` for both kinds.
fn direction(check: Check) -> &'static str {
    match check {
        Check::DuplicateHost
        | Check::LowerCaseMethod
        | Check::AdvancedMethod
        | Check::UnexpectedPayload
        | Check::UnexpectedUpgrade => "req",
        Check::ForbiddenPayload | Check::StatusOutOfRange => "res",
        _ => "-",
    }
}

/// Switches a check, or a group of checks, of a profile.
pub(super) fn set(plan: &Plan, args: &[String]) -> CommandOutput {
    let [name, option, state] = args else {
        return CommandOutput::Error("Usage: set http-hardening <name> <option> {on|off}".into());
    };
    let Some(profile) = plan.config.hardening.id(name) else {
        return CommandOutput::Error(UNKNOWN_PROFILE.into());
    };
    let Some(checks) = checks_named(option) else {
        let hint = Hardening::closest_keyword(option).map(|best| format!(" Maybe you meant '{best}' ?"));
        return CommandOutput::Error(format!("Unknown http-hardening option.{}", hint.unwrap_or_default()));
    };
    if !matches!(state.as_str(), "on" | "off") {
        return CommandOutput::Error("Expects 'on' or 'off'.".into());
    }

    plan.hardening.switch(profile, checks, state == "on");
    CommandOutput::Dump(String::new())
}

/// Returns the checks for a keyword, or for a number that [`show`] prints.
fn checks_named(option: &str) -> Option<Hardening> {
    let keyword = match option.parse::<usize>() {
        Ok(number) => Check::with_sample_bits().nth(number.checked_sub(1)?)?.0.name(),
        Err(_) => option,
    };
    Hardening::of_keyword(keyword).map(|(_, checks)| checks)
}
