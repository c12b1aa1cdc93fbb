//! Recognises commands that only test or control the HAProxy process. Once lb has replaced HAProxy, such a
//! test fails on every node, and stopping HAProxy's service stops lb.

/// Programs whose arguments name a process or service.
const PROCESS_TOOLS: &[&str] =
    &["killall", "pidof", "pgrep", "pkill", "systemctl", "service", "rc-service", "supervisorctl"];
/// Programs that evaluate a process list or a pid file.
const FILTERS: &[&str] = &["ps", "grep", "egrep", "wc", "cat", "kill", "test", "[", "exit", "true", "false"];
/// Programs that run their arguments as a command.
const WRAPPERS: &[&str] = &["sudo", "env", "sh", "bash", "timeout", "exec"];

/// Removes the parts of `command` that concern only the HAProxy process. The result may be empty.
pub(super) fn without_haproxy(command: &str) -> String {
    if concerns_only_haproxy(command) {
        String::new()
    } else if command.contains(['\'', '"', '(', '`', ';']) || command.contains("||") {
        command.to_owned()
    } else {
        let kept: Vec<_> = command.split("&&").filter(|part| !concerns_only_haproxy(part)).collect();
        kept.join("&&").trim().to_owned()
    }
}

/// Returns whether `command` names HAProxy, and each of its parts only examines or controls that process.
fn concerns_only_haproxy(command: &str) -> bool {
    // Remove quotes and pattern syntax, and keep the `&` of a redirection from separating commands.
    let plain =
        command.replace("[h]", "h").replace(['\'', '"', '^', '$'], "").replace(">&", ">").replace("&>", ">");

    let mut is_named = false;
    for part in plain.split(['|', '&', ';', '(', ')', '`']) {
        // Reduce the part to the base names of its program and operands.
        let part = part.split('>').next().unwrap_or_default();
        let is_operand =
            |word: &&str| *word != "]" && !word.starts_with(|c: char| c == '-' || c.is_ascii_digit());
        let words = part.split_whitespace().filter(is_operand).filter_map(|path| path.rsplit('/').next());
        let words: Vec<&str> = words.skip_while(|word| WRAPPERS.contains(word)).collect();
        let names_haproxy =
            words.iter().any(|word| matches!(*word, "haproxy" | "haproxy.service" | "haproxy.pid"));
        is_named |= names_haproxy;

        // A filter that reads any other file checks something else.
        let reads_file =
            part.split_whitespace().skip(1).any(|word| word.contains('/') && !word.ends_with("/haproxy.pid"));
        let Some(program) = words.first() else { continue };
        let is_process_check = (PROCESS_TOOLS.contains(program) && names_haproxy)
            || (FILTERS.contains(program) && !reads_file)
            || part.contains("init.d/haproxy ");
        if !is_process_check {
            return false;
        }
    }
    is_named
}

#[cfg(test)]
mod tests {
    use super::without_haproxy;

    #[test]
    fn only_checks_of_the_haproxy_process_are_removed() {
        for command in [
            "/usr/bin/systemctl is-active --quiet haproxy.service",
            "sudo -n killall -0 /usr/sbin/haproxy >/dev/null 2>&1 || exit 1",
            "/bin/sh -c 'ps aux | grep -q [h]aproxy'",
            "pgrep '^haproxy$' && exit 0 || exit 1",
            "kill -0 $(cat /run/haproxy.pid)",
            "[ `ps -C haproxy --no-header | wc -l` -gt 0 ]",
            "/etc/init.d/haproxy status",
        ] {
            assert_eq!(without_haproxy(command), "", "{command}");
        }
        for command in
            ["pidof haproxy-exporter", "test -d /etc/haproxy", "curl -f http://a/haproxy", "a && b"]
        {
            assert_eq!(without_haproxy(command), command);
        }
        assert_eq!(without_haproxy("pidof haproxy && pidof bird"), "pidof bird");
        assert_eq!(without_haproxy("test ! -e /run/drain && pidof haproxy"), "test ! -e /run/drain");
    }
}
