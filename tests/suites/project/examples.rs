//! Checks that the files in `examples/` are valid for lb and HAProxy 3.2, and checks the packaged
//! files.

use lb_harness::debian;
use std::path::Path;
use std::process::Command;

#[test]
fn examples_pass_the_config_check_without_warnings() {
    let programs: Vec<_> = debian::reference().into_iter().chain([crate::lb().into()]).collect();
    let folder = Path::new(env!("LB_ROOT")).join("examples");
    let files = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let files: Vec<_> = files.filter(|path| path.extension().is_some_and(|end| end == "cfg")).collect();
    assert!(!files.is_empty());
    for file in &files {
        for program in &programs {
            let output = Command::new(program).args(["-c", "-dW", "-f"]).arg(file).output().unwrap();
            let stderr = String::from_utf8_lossy(&output.stderr);
            assert!(output.status.success(), "{} -c -f {}: {stderr}", program.display(), file.display());
        }
    }
}

#[test]
fn examples_and_recipes_pass_the_lint() {
    let root = Path::new(env!("LB_ROOT")).join("examples");
    let recipes = std::fs::read_dir(root.join("recipes")).unwrap().map(|entry| entry.unwrap().path());
    let files = Vec::from_iter(
        recipes.chain([root]).map(|path| path.join("haproxy.cfg")).filter(|file| file.exists()),
    );
    assert!(files.len() > 7, "{files:?}");
    for file in files {
        let output = Command::new(crate::lb()).arg("lint").arg(&file).output().unwrap();
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
        );
    }
}

#[test]
fn package_assets_exist() {
    let root = Path::new(env!("LB_ROOT"));
    let list = std::fs::read_to_string(root.join("packaging/files")).unwrap();
    let rows: Vec<&str> = list.lines().filter(|line| !line.starts_with('#')).collect();
    assert!(rows.len() > 5, "{rows:?}");
    for row in rows {
        let columns: Vec<&str> = row.split_whitespace().collect();
        assert!(columns.len() == 3 && root.join(columns[0]).exists(), "{row}");
    }
}

/// Text replacements that turn the systemd unit `lb.service` into `haproxy.service`, which runs lb under
/// HAProxy's name.
const UNIT_SUBSTITUTIONS: [(&str, &str); 3] = [
    ("/usr/sbin/lb", "/usr/sbin/haproxy"),
    ("/run/lb", "/run/haproxy"),
    ("EnvironmentFile=-/etc/default/lb\n", ""),
];

#[test]
fn haproxy_unit_matches_lb_unit_except_for_names() {
    let packaging = Path::new(env!("LB_ROOT")).join("packaging/shipped");
    let unit = std::fs::read_to_string(packaging.join("lb.service")).unwrap();
    let expected = UNIT_SUBSTITUTIONS.iter().fold(unit, |unit, (lb, haproxy)| unit.replace(lb, haproxy));
    assert_eq!(std::fs::read_to_string(packaging.join("as-haproxy/haproxy.service")).unwrap(), expected);
}

/// Checks that lb accepts the `ExecReload` command line of the systemd unit. With an invalid configuration,
/// that command must print an error and fail before the reload is requested.
#[test]
fn systemd_unit_validates_the_config_before_reloading() {
    let root = Path::new(env!("LB_ROOT"));
    let unit = std::fs::read_to_string(root.join("packaging/shipped/lb.service")).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let wrong = folder.path().join("wrong.cfg");
    std::fs::write(&wrong, "frontend f\n nonsense\n").unwrap();
    let reloads: Vec<_> =
        unit.lines().filter_map(|line| line.strip_prefix("ExecReload=/usr/sbin/lb ")).collect();
    assert_eq!(reloads[1..], ["--reload $MAINPID"], "{unit}");
    for (file, success) in [(root.join("examples/haproxy.cfg"), true), (wrong, false)] {
        let words = reloads[0].replace("$CONFIG", file.to_str().unwrap());
        let words = words.replace("$EXTRAOPTS", "-S /run/lb-master.sock");
        let output = Command::new(crate::lb()).args(words.split(' ')).output().unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.success(), success, "{words}: {stderr}");
        assert_eq!(stderr.contains("unknown keyword 'nonsense'"), !success, "{words}: {stderr}");
    }
}
