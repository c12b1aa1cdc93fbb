//! Generates lb(1), the man page of the command line.

use super::roff::Roff;
use crate::cli::FLAGS;

/// Exit codes and their meanings.
const EXIT_CODES: &[(&str, &str)] = &[
    ("0", "It ended as it was asked to, or what -c read is good."),
    ("1", "It could not start, or what -c read is wrong."),
    ("2", "What -c read is good and listens on nothing; the condition of -cc is no condition."),
    ("128 + N", "With a monitor and a worker: signal N ended the worker."),
];

const SIGNALS: &[(&str, &str)] = &[
    ("SIGUSR1", "Soft stop: accepts nothing more, finishes what runs, 'hard-stop-after' at the latest."),
    ("SIGTERM, SIGINT", "Ends at once."),
    ("SIGUSR2", "Reads the files again; a wrong one changes nothing."),
    ("SIGHUP", "Prints the state of all servers; a monitor of -W reads the files again."),
    ("SIGTTOU, SIGTTIN", "Stops accepting for a while; accepts again."),
];

const FILES: &[(&str, &str)] = &[
    ("/etc/haproxy/haproxy.cfg", "The configuration that the service runs."),
    ("/etc/default/lb", "Arguments of the service."),
    ("/run/lb-master.sock", "Where the service takes commands for the whole, such as 'reload'."),
];

pub(super) fn page() -> String {
    let mut page = Roff::new("lb", 1, "load balancer that runs haproxy.cfg, with failover built in");
    page.heading("Synopsis");
    page.code("lb [-f <file|dir>]... [options] [-- <file>...]\nlb cluster keygen <dir> <node>...\nlb cluster import <keepalived.conf>\nlb cluster push [<options>] <file>");
    page.heading("Description");
    page.text(
        "lb reads the configuration of HAProxy and does with it what HAProxy does. Several lb elect one of them, which holds a \
         virtual address: sections 'cluster' of the configuration. 'lb cluster keygen' makes the certificates by which they \
         know each other; 'lb cluster import' prints the sections that do what a keepalived.conf does; 'lb cluster push' has all nodes load a \
         file, or none.",
    );
    page.heading("Options");
    for flag in FLAGS {
        if let Some(doc) = flag.doc {
            page.item(&format!("-{}", flag.name), flag.argument, doc);
        }
    }
    for (title, rows) in [("Exit status", EXIT_CODES), ("Signals", SIGNALS), ("Files", FILES)] {
        page.heading(title);
        rows.iter().for_each(|(word, text)| page.item(word, "", text));
    }
    page.heading("See also");
    page.text("haproxy.cfg(5), /usr/share/doc/lb, and HAProxy's manuals at https://docs.haproxy.org/");
    page.end()
}
