//! The kinds of problem. Their names are a stable interface, listed in docs/problem-codes.md.

/// A kind of problem.
#[derive(Debug, PartialEq, Eq)]
pub struct Code {
    pub name: &'static str,
    pub remedy: &'static str,
}

macro_rules! codes {
    ($group:ident: $($constant:ident = $name:literal: $remedy:literal;)+) => {
        $(pub const $constant: &Code = &Code { name: $name, remedy: $remedy };)+
        pub const $group: &[&Code] = &[$($constant),+];
    };
}

codes! { OF_NODE:
    FRONTEND_STOPPED = "frontend-stopped": "Run 'enable frontend', or, outside a cluster, reload after 'shutdown frontend' or a pause.";
    FRONTEND_FULL = "frontend-full": "Raise the 'maxconn' of the frontend or its 'bind' line, or its 'rate-limit'. Shorter idle timeouts may help too.";
    PROCESS_FULL = "process-full": "Raise the global 'maxconn', or shorten the idle timeouts.";
    FRONTEND_ERRORS = "frontend-errors": "Read the termination codes in the log; a rule, a certificate or a missing backend causes these errors.";
    PORT_SHARED = "port-shared": "Find the other process with 'ss -ltnp', and stop it.";
    BACKEND_DOWN = "backend-down": "Restore its servers, or end their maintenance.";
    BACKEND_ERRORS = "backend-errors": "Check what the servers have in common, such as a database or their latest release.";
    BACKEND_SLOW = "backend-slow": "Check what the servers have in common, such as a database, or add servers.";
    BACKEND_QUEUE = "backend-queue": "Add servers, raise their 'maxconn', or find out why they are slow.";
    SERVER_DOWN = "server-down": "Repair the server, or put it into maintenance.";
    SERVER_UNRESOLVED = "server-unresolved": "Check its host name and the name servers.";
    SERVERS_OMITTED = "servers-omitted": "Raise the count of the 'server-template', or the 'max' of the 'discover' line.";
    SERVER_ERRORS = "server-errors": "Drain the server and read its log. A stricter health check would take it out automatically.";
    SERVER_SLOW = "server-slow": "Drain the server, and check its load.";
    SERVICE_FAILING = "service-failing": "Restore the service that the cause names, or correct its address and timeout.";
    PEER_DOWN = "peer-down": "Start the peer, and check its name and the firewall. 'show peers' has the last status.";
    TABLE_FULL = "table-full": "Raise its 'size', shorten its 'expire', or remove 'nopurge'.";
    RESOURCE_EXHAUSTED = "resource-exhausted": "Raise the limit that the cause names.";
    THREAD_STUCK = "thread-stuck": "Reload, which starts a new worker. The log names what the thread is running.";
    LOGS_DROPPED = "logs-dropped": "Check the log targets.";
    CERTIFICATE_EXPIRY = "certificate-expiry": "Renew the certificate, and load it with 'lb cluster store' or a reload.";
    CHAIN_INCOMPLETE = "chain-incomplete": "Add the missing certificate or CRL to the file. From certbot, use 'fullchain.pem'.";
    CRL_EXPIRY = "crl-expiry": "Load a current CRL. With an expired one, no client certificate is accepted.";
    RENEWAL_FAILED = "renewal-failed": "Read the CA's error in the log, and then run 'acme renew'.";
    DISK_FULL = "disk-full": "Free some space. Until then, pushes, renewals and replicated commands can fail.";
    RELOAD_FAILED = "reload-failed": "Find the cause in the log, correct it and reload.";
    FILES_INVALID = "files-invalid": "Run 'lb -c' and correct the files before the next restart.";
    FILES_UNCHECKED = "files-unchecked": "Read the status again. If this lasts, run 'lb -c' and reload.";
    SOURCE_FAILING = "source-failing": "Restore the source. lb keeps the last data, and tries again by itself.";
}

codes! { OF_CLUSTER:
    VIP_UNHELD = "vip-unheld": "Start a node, or repair the cause that the other problems name.";
    NO_QUORUM = "no-quorum": "Start the other nodes, and check the firewall.";
    NODE_REMOVED = "node-removed": "Empty its data-dir, and invite or add it again.";
    NODE_DOWN = "node-down": "Start the node, or replace it.";
    NODE_MAINTENANCE = "node-maintenance": "End it with 'lb cluster maintenance off NODE'.";
    NODE_UNHEALTHY = "node-unhealthy": "Read that node's log, and check its tracked interfaces.";
    NODE_CERTIFICATE = "node-certificate": "Renew the node certificates.";
    NODE_SLOW = "node-slow": "Check the load of both nodes, and the packet loss and MTU between them.";
    NODE_UNCHECKED = "node-unchecked": "Read the node's own status.";
    NO_REDUNDANCY = "no-redundancy": "Add a node or a witness, or repair the tie-breaker.";
    TOO_MANY_NODES = "too-many-nodes": "Remove nodes, or replace them with witnesses.";
    VERSIONS_DIFFER = "versions-differ": "Complete the upgrade.";
    TOO_OLD = "too-old": "Upgrade all nodes to 0.7 first, or stop them all and then start this version.";
    FILES_DIFFER = "files-differ": "Push the intended files. 'show cluster config' lists the differences.";
    OLDER_FILES = "older-files": "Push or copy the files, and reload.";
    OTHER_VERSION = "other-version": "Correct what keeps the node from loading the version, or push a corrected one.";
    ONE_WAY = "one-way": "Check the firewalls and the addresses of both nodes.";
    HANDSHAKE = "handshake": "Check that both nodes have the same cluster name, secret or CA, and settings.";
    CREDENTIALS = "credentials": "Give all nodes matching credentials.";
    CANNOT_JOIN = "cannot-join": "Correct the cause, and restart the node.";
    NOT_FORMED = "not-formed": "Start all listed nodes.";
    PROVISIONAL = "provisional": "Start the remaining nodes, so that the cluster forms.";
    READMISSION = "readmission": "Wait, or run 'cluster add-node' on a member.";
    FORMER_MEMBER = "former-member": "Stop that machine, or give it an empty data-dir and add it again.";
    DUPLICATE_NODE = "duplicate-node": "Stop the copy, and give it an empty data-dir.";
    ADDRESS_MISSING = "address-missing": "Restore the node's address, or replace the node.";
    LOG_BEHIND = "log-behind": "Check the node's disk and its link to the leader.";
    WRITES_NOT_SHARED = "writes-not-shared": "Keep such data in a stick table, or clear the list and reload.";
    LAN_CUT_OFF = "lan-cut-off": "Check the VIP's interface and its switch port.";
    PORT_UNANSWERED = "port-unanswered": "On that node, find the rule that drops the port with 'nft list ruleset' or 'iptables-save', and check 'ip route'.";
    MISPLACED_VIP = "misplaced-vip": "Correct the VIP's address or interface.";
    ADDRESS_CONFLICT = "address-conflict": "Remove the VIP from the machine that the cause names.";
    RELAY_BLOCKED = "relay-blocked": "Open the firewall between the nodes, as the cause describes.";
    SESSIONS_UNPROTECTED = "sessions-unprotected": "Remove the obstacle that the cause names, or 'option session-failover'.";
    TIE_BREAKER = "tie-breaker": "Choose a tie-breaker on the LAN, or one that answers ping.";
    PAIR_TAKEOVER = "pair-takeover": "Remove the obstacle that the cause names.";
    MISSING_SCRIPT = "missing-script": "Install the script, and make it executable.";
    NOTIFY_FAILED = "notify-failed": "Read the program's output in the log, and correct the cause.";
    NOTIFY_MASTER_FAILED = "notify-master-failed": "Run the script by hand, and correct it.";
    ADDRESS_UNVERIFIED = "address-unverified": "Check the provider's API and this node's access to it.";
    ADDRESS_DISPLACED = "address-displaced": "Check the 'notify' script, and what else moves the address.";
}

/// Looks up a code by its name.
pub fn find(name: &str) -> Option<&'static Code> {
    OF_NODE.iter().chain(OF_CLUSTER).copied().find(|code| code.name == name)
}
