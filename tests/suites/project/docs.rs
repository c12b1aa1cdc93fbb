//! Tests the manual: configuration examples pass `lb -c`, tutorials run as written, and links resolve.
//!
//! The info string of a code fence determines how a block is used:
//!
//! | fence | use |
//! |---|---|
//! | `haproxy` | Checked with `lb -c` and `lb lint` in an empty directory, as the node `lb1`. |
//! | `LANG file=NAME` | Written to `NAME` for the later blocks of the page. |
//! | `sh run` | Part of a tutorial's `bash -e` script. |
//! | `text output` | Lines that must occur in the output of the preceding `sh run` block. |
//!
//! A `text output` block shows only the parts of the output that are the same in every run. An HTML comment can hide
//! the blocks that only prepare, check or clean up an example.
//!
//! For `lb -c`, paths under `/etc`, `/run` and `/var` are redirected into the directory, and the certificates
//! and pattern files that a block names are created there. A tutorial runs on loopback networks of its own.

use crate::support::{client::get, program::Program, site::Site};
use lb_harness::debian::{NGINX, Tool};
use lb_harness::eventually;
use lb_harness::loopback::Network;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::collections::HashMap;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;
use std::{env, fs};

const ROOT: &str = env!("LB_ROOT");

const CHANGING_CONFIGURATION: &str = "docs/changing-configuration.md";
const EVERYDAY_TASKS: &str = "docs/everyday-tasks.md";
const UPGRADING: &str = "docs/upgrading.md";
const FIRST_SITE: &str = "docs/first-site.md";
const TESTING: &str = "docs/testing.md";
const TROUBLESHOOTING: &str = "docs/troubleshooting.md";
const FIRST_CLUSTER: &str = "docs/first-cluster.md";

/// Programs that a tutorial may use besides lb. Each has a Debian package of the same name.
const TUTORIAL_TOOLS: [&str; 4] = ["curl", "openssl", "python3", "socat"];
/// Validates a Compose file, for which it needs no Docker daemon.
const COMPOSE: Tool = Tool { program: "docker-compose", package: "docker-compose" };
/// Maximum run time of a tutorial's script.
const TUTORIAL_TIMEOUT: Duration = Duration::from_secs(180);
/// Time that a tutorial's processes have to exit after its script has ended.
const EXIT_TIMEOUT: Duration = Duration::from_secs(45);
/// Environment variable that holds the directory for a tutorial's output. It also identifies the tutorial's
/// processes, including daemons.
const OUTPUT_VARIABLE: &str = "LB_TUTORIAL_OUTPUT";

/// The command with which a tutorial creates a cluster.
const CLUSTER_INIT: &str = "lb cluster init ";
/// Replacement for [`CLUSTER_INIT`], because concurrent tests can pause a node for longer than the default lease.
const SLOW_CLUSTER_INIT: &str =
    "lb cluster init --set 'election-timeout 500ms 1500ms' --set 'heartbeat 100ms' ";

/// When a configuration example is tested, paths with these prefixes are moved under a temporary directory.
/// For example, `/etc/lb` becomes `TMP/etc/lb`.
const REDIRECTED_PREFIXES: [&str; 3] = ["/etc/", "/run/", "/var/"];

/// A fenced code block.
struct Block {
    /// Line number of the opening fence.
    line: usize,
    /// Words of the Markdown info string that follows the opening fence, such as `sh run`.
    info: Vec<String>,
    text: String,
}

impl Block {
    fn has(&self, word: &str) -> bool {
        self.info.iter().any(|candidate| candidate == word)
    }

    fn file_name(&self) -> Option<&str> {
        self.info.iter().find_map(|word| word.strip_prefix("file="))
    }
}

/// A parsed Markdown file.
struct Page {
    blocks: Vec<Block>,
    /// Lines outside code blocks, with their line numbers.
    prose: Vec<(usize, String)>,
}

impl Page {
    /// Reads a page. A relative `path` starts at the repository root.
    fn read(path: impl AsRef<Path>) -> Self {
        let path = Path::new(ROOT).join(path);
        let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        let mut page = Self { blocks: Vec::new(), prose: Vec::new() };
        let mut lines = text.lines().zip(1_usize..);
        while let Some((line, number)) = lines.next() {
            let Some(info) = line.trim_start().strip_prefix("```") else {
                page.prose.push((number, line.to_owned()));
                continue;
            };

            // In a list item, the contents are indented like the fence.
            let indent = &line[..line.len() - line.trim_start().len()];
            let info = info.split_whitespace().map(str::to_owned).collect();
            let mut block = Block { line: number, info, text: String::new() };
            loop {
                let Some((line, _)) = lines.next() else {
                    panic!("{}:{number}: unclosed code fence", path.display());
                };
                if line.trim() == "```" {
                    break;
                }
                block.text.push_str(line.strip_prefix(indent).unwrap_or(line));
                block.text.push('\n');
            }
            page.blocks.push(block);
        }
        page
    }

    /// Returns whether a heading has this anchor, by GitHub's rules.
    fn has_anchor(&self, anchor: &str) -> bool {
        self.prose.iter().filter(|(_, line)| line.starts_with('#')).any(|(_, line)| {
            let title = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
            title.chars().filter(|c| c.is_alphanumeric() || matches!(*c, '-' | '_')).eq(anchor.chars())
        })
    }
}

/// Lists the Markdown files below `directory`, skipping build output. All paths are relative to the
/// repository root.
fn markdown_files(directory: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(Path::new(ROOT).join(directory)).unwrap() {
        let entry = entry.unwrap();
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with('.') || name == "target" || entry.path().join("CACHEDIR.TAG").exists() {
            continue;
        }
        if entry.file_type().unwrap().is_dir() {
            files.extend(markdown_files(&directory.join(&name)));
        } else if name.ends_with(".md") {
            files.push(directory.join(&name));
        }
    }
    files.sort();
    files
}

#[track_caller]
fn assert_no_failures(failures: &[String]) {
    assert!(failures.is_empty(), "{} failed:\n\n{}", failures.len(), failures.join("\n\n"));
}

#[test]
fn relative_links_resolve() {
    let mut checked = 0;
    let mut failures = Vec::new();
    for path in markdown_files(Path::new("")) {
        let source = Path::new(ROOT).join(&path);
        for (number, line) in Page::read(&path).prose {
            for rest in line.split("](").skip(1) {
                let Some((link, _)) = rest.split_once(')') else { continue };
                if link.contains(':') {
                    continue;
                }
                checked += 1;
                let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
                let target = if file.is_empty() { source.clone() } else { source.with_file_name(file) };
                let resolves = if anchor.is_empty() {
                    target.exists()
                } else {
                    target.is_file() && Page::read(&target).has_anchor(anchor)
                };
                if !resolves {
                    failures.push(format!("{}:{number}: broken link {link}", path.display()));
                }
            }
        }
    }
    assert!(checked > 0, "found no links");
    assert_no_failures(&failures);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn configuration_examples_are_valid() {
    let mut paths = markdown_files(Path::new("docs"));
    paths.push(PathBuf::from("README.md"));
    let mut checked = 0;
    let mut failures = Vec::new();
    for path in paths {
        let blocks = Page::read(&path).blocks;
        let is_tutorial = [
            CHANGING_CONFIGURATION,
            EVERYDAY_TASKS,
            UPGRADING,
            FIRST_SITE,
            FIRST_CLUSTER,
            TESTING,
            TROUBLESHOOTING,
        ]
        .map(Path::new)
        .contains(&path.as_path());
        for (index, block) in blocks.iter().enumerate() {
            let location = format!("{}:{}", path.display(), block.line);
            if !is_tutorial && (block.has("run") || block.has("output")) {
                failures.push(format!("{location}: no test runs the commands of this page"));
            }
            if block.has("haproxy") {
                if block.text.contains("quic4@") && !crate::support::require_http3() {
                    continue;
                }
                checked += 1;
                if let Err(output) = check_configuration(block, &blocks[..index]) {
                    failures.push(format!("{location}: {output}"));
                }
            }
        }
    }
    assert!(checked > 0, "found no `haproxy` blocks");
    assert_no_failures(&failures);
}

#[test]
fn path_rules_cover_the_spellings_that_nginx_accepts() {
    let Some(nginx) = NGINX.require() else { return };
    let mut site = Site::new();
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|kind| format!("{kind}_temp_path tmp;"))
        .concat();
    site.write(
        "nginx.conf",
        format!(
            "daemon off; master_process off; pid nginx.pid; events {{}}\n\
             http {{ access_log off; {temporary} server {{ listen {}; return 200 $uri; }} }}",
            site.at[1]
        ),
    );
    let _server = Program::start(
        Command::new(nginx).args(["-e", "stderr", "-c", "nginx.conf", "-p"]).arg(site.directory()),
        site.at[1],
    );

    let is_guard = |line: &&str| {
        line.contains("{ path")
            && ["http-request deny", "http-request auth"].iter().any(|rule| line.trim().starts_with(rule))
    };
    let mut checked = 0;
    for page in markdown_files(Path::new("docs")) {
        for block in Page::read(&page).blocks {
            // The exception for privileged clients is left out.
            let rules: Vec<_> = block
                .text
                .lines()
                .filter(is_guard)
                .map(|line| line.split_once("} !").map_or(line.to_owned(), |(rule, _)| format!("{rule}}}")))
                .collect();
            let Some(last) = rules.last() else { continue };
            let name = last.rsplit_once(" /").unwrap().1.trim_end_matches(['/', ' ', '}']);

            site.start(&format!("listen l\n bind <0>\n{}\n server s <1>", rules.join("\n")));
            assert_eq!(get(site.at[0], "/.well-known/a%20b?c=//", &[]).status, 200);
            let encoded = format!("%{:x}{}", name.as_bytes()[0], &name[1..]);
            for prefix in ["/", "//", "/./", "/a/../", "/%2f", "/a/%2E%2e%2f", "/a%3f/../", "/%ff%0a/../"] {
                for target in [format!("{prefix}{name}/x"), format!("{prefix}{encoded}%2fx")] {
                    assert_eq!(get(site.at[1], &target, &[]).text(), format!("/{name}/x"));
                    assert_ne!(get(site.at[0], &target, &[]).status, 200, "{}: {target}", page.display());
                }
            }
            checked += 1;
        }
    }
    assert!(checked > 0, "found no guards");
}

/// Runs `lb -c` on the configuration example in `block`. First writes the files that are shown in the
/// `earlier` code blocks of the same page.
fn check_configuration(block: &Block, earlier: &[Block]) -> Result<(), String> {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path();
    let keys = root.join("etc/lb/keys");
    fs::create_dir_all(root.join("etc/lb")).unwrap();
    run_lb(Command::new(crate::lb()).args(["cluster", "keygen"]).arg(&keys).args(["lb1", "lb2", "lb3"]))?;

    let mut files = HashMap::new();
    for file in earlier {
        if let Some(name) = file.file_name() {
            let text = redirect_paths(&file.text, root);
            write_file(&root.join(name.trim_start_matches('/')), &text);
            files.insert(name.rsplit('/').next().unwrap_or(name), text);
        }
    }
    // Not every machine has the interface `eth0`, or the account that the packages create.
    let text = redirect_paths(&block.text, root)
        .replace("interface eth0", "interface lo")
        .replace("\n    user haproxy\n    group haproxy\n", "\n    uid 65534\n    gid 65534\n");
    for source in files.values().chain([&text]) {
        for word in source.split(is_separator) {
            create_fixture(word, root, &keys, &files);
        }
    }
    write_file(&root.join("example.cfg"), &text);

    let check = |arguments: &[&str]| {
        run_lb(Command::new(crate::lb()).args(arguments).env("NODE", "lb1").current_dir(root))
    };
    check(&["-c", "-L", "lb1", "-f", "example.cfg"])?;
    check(&["lint", "example.cfg"])
}

/// Runs `command`. If it fails, the error contains its exit status and output.
fn run_lb(command: &mut Command) -> Result<(), String> {
    let output = command.output().unwrap();
    if output.status.success() {
        return Ok(());
    }
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    Err(format!("lb failed with {}\n{stdout}{stderr}", output.status))
}

/// Returns whether `c` delimits a path in a configuration.
fn is_separator(c: char) -> bool {
    c.is_whitespace() || "\"'(),=@".contains(c)
}

/// Prepends `root` to every path in `text` that starts with one of [`REDIRECTED_PREFIXES`].
fn redirect_paths(text: &str, root: &Path) -> String {
    let mut redirected = String::new();
    for word in text.split_inclusive(is_separator) {
        if REDIRECTED_PREFIXES.iter().any(|prefix| word.starts_with(*prefix)) {
            redirected.push_str(root.to_str().unwrap());
        }
        redirected.push_str(word);
    }
    redirected
}

/// Creates a file that a configuration example refers to, below `root`. `word` is any word of the example,
/// and is ignored unless it names one of these:
///
/// - a file shown on the same page, whose contents are in `files`;
/// - a certificate or `certs/` directory, for which a certificate is copied from `keys`;
/// - a map or ACL file, which is created empty.
fn create_fixture(word: &str, root: &Path, keys: &Path, files: &HashMap<&str, String>) {
    let mut word = word.replace("${NODE}", "lb1").replace("$NODE", "lb1");
    if word.ends_with("/certs/") {
        word.push_str("site.pem");
    }
    let path = root.join(&word);
    if !path.starts_with(root) || word.contains("..") || path.exists() {
        return;
    }
    let name = word.rsplit('/').next().unwrap_or_default();
    let extension = name.rsplit_once('.').map_or("", |(_, extension)| extension);
    if let Some(text) = files.get(name) {
        write_file(&path, text);
    } else if matches!(extension, "map" | "lst" | "acl") {
        write_file(&path, "");
    } else if matches!(extension, "pem" | "crt" | "key") {
        let source = if keys.join(name).exists() { name } else { "lb1.pem" };
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::copy(keys.join(source), &path).unwrap();
    }
}

fn write_file(path: &Path, text: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, text).unwrap();
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn changing_configuration_runs() {
    run_tutorial(CHANGING_CONFIGURATION);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn everyday_tasks_run() {
    run_tutorial(EVERYDAY_TASKS);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn compose_example_is_valid() {
    let Some(compose) = COMPOSE.require() else { return };
    let page = Page::read("docs/install.md");
    let block = page.blocks.iter().find(|block| block.file_name() == Some("compose.yaml")).unwrap();
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("compose.yaml");
    write_file(&file, &block.text);

    let output = Command::new(compose).arg("-f").arg(&file).args(["config", "-q"]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn first_site_runs() {
    run_tutorial(FIRST_SITE);
}

#[test]
fn testing_configuration_runs() {
    run_tutorial(TESTING);
}

#[test]
fn troubleshooting_runs() {
    run_tutorial(TROUBLESHOOTING);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn restoring_a_backup_runs() {
    run_tutorial(UPGRADING);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn cluster_tutorial_runs() {
    run_tutorial(FIRST_CLUSTER);
}

/// Runs the commands of a tutorial, and checks their output and that they stop every process they start.
fn run_tutorial(page: &str) {
    let mut blocks = Page::read(page).blocks;
    assert!(blocks.iter().any(|block| block.has("run")), "{page} has no `sh run` blocks");
    assert!(blocks.iter().any(|block| block.has("output")), "{page} has no `text output` blocks");
    let mut networks = HashMap::new();
    for block in &mut blocks {
        block.text = remap_loopback(&block.text, &mut networks).replace(CLUSTER_INIT, SLOW_CLUSTER_INIT);
    }
    let script = tutorial_script(&blocks);
    for name in TUTORIAL_TOOLS {
        let tool = Tool { program: name, package: name };
        if script.contains(name) && tool.require().is_none() {
            return;
        }
    }

    let directory = tempfile::tempdir().unwrap();
    let outputs = directory.path().join("output");
    let result = run_script(&script, directory.path(), &outputs);
    let mut failures = Vec::new();
    // Line number and output of the last `sh run` block that was started.
    let mut last_line = 0;
    let mut last_output = String::new();
    for block in &blocks {
        if block.has("run") {
            let Ok(bytes) = fs::read(outputs.join(block.line.to_string())) else { break };
            last_line = block.line;
            last_output = String::from_utf8_lossy(&bytes).into_owned();
        } else if block.has("output") {
            let actual = collapse_whitespace(&last_output);
            for expected in block.text.lines().map(collapse_whitespace) {
                if !actual.contains(expected.as_str()) {
                    failures.push(format!("{page}:{}: `{expected}` is not in:\n{last_output}", block.line));
                }
            }
        }
    }
    if let Err(reason) = result {
        failures.push(format!("{page}:{last_line}: {reason}\n{last_output}"));
    }
    assert_no_failures(&failures);
}

/// Builds a shell script that follows a tutorial page: it writes the files and runs the commands of the
/// page's code blocks, in order. The output of each `sh run` block goes to a file named after the block's
/// line number.
fn tutorial_script(blocks: &[Block]) -> String {
    let mut parts = Vec::new();
    for block in blocks {
        let Block { line, text, .. } = block;
        if let Some(name) = block.file_name() {
            parts.push(format!("mkdir -p \"$(dirname '{name}')\"\n"));
            parts.push(format!("cat > '{name}' <<'END_OF_BLOCK'\n{text}END_OF_BLOCK\n"));
        } else if block.has("run") {
            parts.push(format!("exec >> \"${OUTPUT_VARIABLE}/{line}\" 2>&1\n{text}"));
        }
    }
    parts.concat()
}

/// Runs `script` in an empty subdirectory of `root` with lb on the `PATH`, then kills any process it left.
fn run_script(script: &str, root: &Path, outputs: &Path) -> Result<(), String> {
    let bin = root.join("bin");
    let work = root.join("work");
    let script_path = root.join("tutorial.sh");
    for directory in [bin.as_path(), work.as_path(), outputs] {
        fs::create_dir(directory).unwrap();
    }
    std::os::unix::fs::symlink(crate::lb(), bin.join("lb")).unwrap();
    write_file(&script_path, script);

    let mut shell = Command::new("bash")
        .arg("-e")
        .arg(&script_path)
        .current_dir(&work)
        .env("PATH", format!("{}:{}", bin.display(), env::var("PATH").unwrap_or_default()))
        .env("no_proxy", "*")
        .env(OUTPUT_VARIABLE, outputs)
        .stdin(Stdio::null())
        .spawn()
        .unwrap();
    let finished = eventually(TUTORIAL_TIMEOUT, || shell.try_wait().unwrap().is_some());
    if !finished {
        shell.kill().unwrap();
    }
    let status = shell.wait().unwrap();
    let stopped = status.success() && eventually(EXIT_TIMEOUT, || tutorial_processes(outputs).is_empty());

    // Kill leftover processes in a loop, because a process can fork between being listed and being
    // signalled.
    let killed = eventually(EXIT_TIMEOUT, || {
        let pids = tutorial_processes(outputs);
        for pid in &pids {
            let _ = kill(*pid, Signal::SIGKILL);
        }
        pids.is_empty()
    });

    if !finished {
        Err(format!("timed out after {} s", TUTORIAL_TIMEOUT.as_secs()))
    } else if !status.success() {
        Err(format!("the script failed with {status}"))
    } else if !stopped || !killed {
        Err("the tutorial left processes running".to_owned())
    } else {
        Ok(())
    }
}

/// Lists the live processes that a tutorial started: those whose environment has [`OUTPUT_VARIABLE`] set to
/// `outputs`.
///
/// Other tests mark their processes with a private `TMPDIR`. Tutorials keep the inherited `TMPDIR`, because
/// the test runner uses it to find and kill processes after an interrupt.
fn tutorial_processes(outputs: &Path) -> Vec<Pid> {
    let marker = [OUTPUT_VARIABLE.as_bytes(), "=".as_bytes(), outputs.as_os_str().as_bytes()].concat();
    let mut pids = Vec::new();
    for entry in fs::read_dir("/proc").unwrap().flatten() {
        let Ok(pid) = entry.file_name().to_string_lossy().parse::<i32>() else { continue };
        let environment = fs::read(entry.path().join("environ")).unwrap_or_default();
        if environment.split(|byte| *byte == 0).any(|variable| variable == marker.as_slice()) {
            pids.push(Pid::from_raw(pid));
        }
    }
    pids
}

/// Moves each address `127.x.y.z` in `text` to a /24 network reserved for this test, so that concurrent tests
/// cannot collide on a port.
///
/// The last part, `z`, is left unchanged, because it may be a shell variable.
fn remap_loopback(text: &str, networks: &mut HashMap<String, Network>) -> String {
    let mut remapped = String::new();
    for token in text.split_inclusive(|c: char| !c.is_ascii_digit() && c != '.') {
        let parts: Vec<&str> = token.splitn(4, '.').collect();
        if parts.len() < 4 || parts[0] != "127" {
            remapped.push_str(token);
            continue;
        }
        let network = networks.entry(parts[..3].join(".")).or_insert_with(|| Network::reserve().unwrap());
        let first_address = network.host(0).to_string();
        remapped.push_str(first_address.strip_suffix('0').unwrap());
        remapped.push_str(parts[3]);
    }
    remapped
}

/// Collapses runs of whitespace, since remapped addresses change the width of aligned columns.
fn collapse_whitespace(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}
