#![allow(clippy::unwrap_used, clippy::expect_used)]
use super::*;

fn read(line: &str) -> Result<Options, CliError> {
    parse(line.split_whitespace().map(str::to_owned))
}

#[test]
fn files_come_from_f_and_after_two_dashes() {
    let options = read("-f a -f d/ -- b -c").unwrap();
    assert_eq!(options.files, ["a", "d/", "b", "-c"].map(PathBuf::from));
    assert_eq!(options.action, Action::Run);
}

#[test]
fn a_value_is_the_next_word_even_with_a_dash() {
    assert_eq!(read("-n -5 -f a").unwrap().maxconn, None);
    assert_eq!(read("-n 12x -f a").unwrap().maxconn, Some(12));
    assert_eq!(read("-L -c -f a").unwrap().local_peer.as_deref(), Some("-c"));
    assert_eq!(read("-fa.cfg -c").unwrap().files, [PathBuf::from("-c")]);
}

#[test]
fn longer_flags_take_precedence_over_their_prefixes() {
    assert_eq!(read("-vv").unwrap().action, Action::Version(VersionForm::Build));
    assert_eq!(read("-vqs").unwrap().action, Action::Version(VersionForm::Short));
    assert_eq!(read("-vfoo -zz").unwrap().action, Action::Version(VersionForm::Plain));
    let options = read("-dM0x50 -dI -dW -db -Ws -f a").unwrap();
    assert!(options.zero_warning && options.foreground && options.worker && options.notify && !options.debug);
    assert!(read("-dunknown -f a").unwrap().debug);
    assert_eq!(read("-cc x").unwrap().action, Action::Condition("x".into()));
    assert_eq!(read("-cx -f a").unwrap().action, Action::Check);
}

#[test]
fn haproxys_debugging_flags_do_not_select_debug_mode() {
    assert!(!read("-dT -f a").unwrap().debug);
    for (line, name) in [("-dHall -f a", "'-dH'"), ("-dAlibs.tar -f a", "'-dA'"), ("-dc -f a", "'-dc'")] {
        assert!(matches!(read(line), Err(CliError::Invalid(text)) if text.contains(name)), "{line}");
    }
}

#[test]
fn pid_lists_end_at_the_next_flag() {
    let options = read("-sf 12 34 -f a").unwrap();
    assert_eq!(options.predecessors, Some(Predecessors { graceful: true, pids: vec![12, 34] }));
    assert_eq!(read("-st -f a").unwrap().predecessors, Some(Predecessors { graceful: false, pids: vec![] }));
    assert_eq!(
        read("-sf abc -f a").unwrap_err(),
        CliError::Invalid("-sf option: some bytes unconsumed in PID list {abc}".into())
    );
}

#[test]
fn unrecognised_arguments_show_the_usage() {
    for line in ["", "-c", "-f", "-zz", "-f a stray", "stray -f a", "-sf", "-cc"] {
        assert_eq!(read(line).unwrap_err(), CliError::Usage, "{line}");
    }
}

#[test]
fn x_takes_a_socket_path_or_dev_null() {
    assert_eq!(read("-f a -x /run/a.sock").unwrap().old_socket, Some("/run/a.sock".into()));
    assert_eq!(read("-f a -x /dev/null").unwrap().old_socket, None);
}

#[test]
fn flags_that_override_global_settings_are_read() {
    let options = read("-4 -dV -dR -dI -dC7 -f a").unwrap();
    assert!(options.is_ipv4_only && options.skips_verification && options.allows_fork);
    assert_eq!((options.disabled, options.dump_key), (vec!["REUSEPORT"], Some("7".to_owned())));
}

#[test]
fn every_haproxy_flag_is_in_the_table() {
    let known = "f c cc v vv vq vqs vqb V q d db D W Ws S p n N m L C sf st x dM de dp dS dr dL dI dW dD dK dt dG dR dV 4";
    for name in known.split(' ') {
        assert_eq!(table::find(name).map(|(row, rest)| (row.name, rest)), Some((name, "")), "{name}");
    }
}
