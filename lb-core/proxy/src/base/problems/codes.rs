//! The kinds of problem. Their names are a stable interface, listed in docs/problem-codes.md.

/// A kind of problem.
#[derive(Debug, PartialEq, Eq)]
pub struct Code {
    pub name: &'static str,
    /// The advice, in which `OBJECT` stands for the name of the problem's object.
    pub remedy: &'static str,
}

impl Code {
    pub(super) fn remedy_for(&self, object: &str) -> String {
        if object.is_empty() { self.remedy.to_owned() } else { self.remedy.replace("OBJECT", object) }
    }
}

macro_rules! codes {
    ($group:ident: $($constant:ident = $name:literal: $remedy:literal;)+) => {
        $(pub const $constant: &Code = &Code { name: $name, remedy: $remedy };)+
        pub const $group: &[&Code] = &[$($constant),+];
    };
}

codes! { OF_NODE:
    FRONTEND_STOPPED = "frontend-stopped": "Run 'lb ctl enable frontend OBJECT', or, outside a cluster, reload after 'shutdown frontend' or a pause.";
    FRONTEND_FULL = "frontend-full": "Raise the 'maxconn' of the frontend or its 'bind' line, or its 'rate-limit'. 'lb ctl show sess' lists who holds the connections.";
    PROCESS_FULL = "process-full": "Raise the global 'maxconn', or shorten the idle timeouts. 'lb ctl show sess' lists who holds the connections.";
    FRONTEND_ERRORS = "frontend-errors": "Repair the cause of the last error. \"lb ctl tap if '{ fe_name OBJECT }'\" traces the requests, and 'lb explain URL' shows which rule refuses a client.";
    PORT_SHARED = "port-shared": "Find the other process with 'ss -ltnp', and stop it.";
    BACKEND_DOWN = "backend-down": "Restore its servers, or end their maintenance. 'lb servers OBJECT' shows the state of each.";
    BACKEND_ERRORS = "backend-errors": "Repair the cause of the last error, which the servers share. \"lb ctl tap if '{ be_name OBJECT }'\" traces their requests.";
    BACKEND_SLOW = "backend-slow": "Find what the servers wait for, or add servers. \"lb ctl tap if '{ be_name OBJECT }'\" times their requests.";
    BACKEND_QUEUE = "backend-queue": "Add servers, or raise their 'maxconn'. 'lb servers OBJECT' shows the sessions of each.";
    SERVER_DOWN = "server-down": "Repair the server, or run 'lb ctl set server OBJECT state maint'.";
    SERVER_UNRESOLVED = "server-unresolved": "Check its host name. 'lb ctl show resolvers' counts the errors of each name server.";
    SERVERS_OMITTED = "servers-omitted": "Raise the count of the 'server-template', or the 'max' of the 'discover' line.";
    SERVER_ERRORS = "server-errors": "Run 'lb ctl set server OBJECT state drain', and repair the cause of the last error.";
    SERVER_SLOW = "server-slow": "Run 'lb ctl set server OBJECT state drain', and check the server's load.";
    SERVICE_FAILING = "service-failing": "Restore the service that the cause names, or correct its address and timeout.";
    PEER_DOWN = "peer-down": "Start the peer, and check its name and the firewall. 'lb ctl show peers' has the last status.";
    TABLE_FULL = "table-full": "Raise its 'size', shorten its 'expire', or remove 'nopurge'. 'lb ctl show table OBJECT' lists its entries.";
    RESOURCE_EXHAUSTED = "resource-exhausted": "Raise the limit that the cause names.";
    THREAD_STUCK = "thread-stuck": "Run 'systemctl reload lb', which starts a new worker. The log names what the thread is running.";
    LOGS_DROPPED = "logs-dropped": "Restore the log target, or send the lines through a 'ring'. 'lb ctl show info' counts them as DroppedLogs.";
    CERTIFICATE_EXPIRY = "certificate-expiry": "Renew the certificate, and reload, or run 'lb cluster store OBJECT NEW_FILE'.";
    CHAIN_INCOMPLETE = "chain-incomplete": "Add the missing certificate or CRL to the file, and reload. From certbot, use 'fullchain.pem'.";
    CRL_EXPIRY = "crl-expiry": "Reload with a current CRL, or run 'lb cluster store OBJECT NEW_FILE'. With an expired one, no client certificate is accepted.";
    RENEWAL_FAILED = "renewal-failed": "Read the CA's error in the log, and then run 'lb ctl acme renew OBJECT'.";
    DISK_FULL = "disk-full": "Free some space. Until then, pushes, renewals and replicated commands can fail.";
    RELOAD_FAILED = "reload-failed": "Find the cause in the log, or with 'lb -c -f FILE'. Correct it and reload.";
    FILES_INVALID = "files-invalid": "Run 'lb -c -f FILE' on the configuration, and correct it before the next restart.";
    FILES_UNCHECKED = "files-unchecked": "Read the status again. If this lasts, run 'lb -c -f FILE' on the configuration, and reload.";
    SOURCE_FAILING = "source-failing": "Restore the source. lb keeps the last data, and tries again by itself.";
}

codes! { OF_CLUSTER:
    VIP_UNHELD = "vip-unheld": "Run 'systemctl start lb' on the nodes that are down. 'lb ctl show cluster events' shows why a running node has released the VIP.";
    NO_QUORUM = "no-quorum": "Run 'systemctl start lb' on the nodes that are down, and open the cluster's port, TCP and UDP, between all nodes.";
    NODE_REMOVED = "node-removed": "Stop it, empty its data-dir, and add it again with 'lb cluster invite NODE' or 'lb cluster add-node' on a member.";
    NODE_DOWN = "node-down": "Run 'systemctl start lb' on it. While the cluster has a quorum, 'lb cluster remove-node OBJECT' removes a lost node.";
    NODE_MAINTENANCE = "node-maintenance": "End it with 'lb cluster maintenance off OBJECT'.";
    NODE_UNHEALTHY = "node-unhealthy": "On that node, 'journalctl -u lb' names the failing backend, listener or script, and 'ip link' shows the interfaces.";
    NODE_CERTIFICATE = "node-certificate": "Create a new certificate with 'lb cluster keygen DIRECTORY OBJECT', install it, and reload.";
    NODE_SLOW = "node-slow": "Check the load of both nodes with 'top', and the packet loss and MTU between them with 'ping -M do -s 1472'.";
    NODE_UNCHECKED = "node-unchecked": "Run 'lb status' on that node.";
    NO_REDUNDANCY = "no-redundancy": "Add a node with 'lb cluster invite NODE', or with 'lb cluster add-node' if the file lists the nodes.";
    TOO_MANY_NODES = "too-many-nodes": "Remove nodes with 'lb cluster remove-node NODE', or replace them with witnesses.";
    VERSIONS_DIFFER = "versions-differ": "Upgrade the nodes for which 'lb cluster status' shows the older version.";
    TOO_OLD = "too-old": "Upgrade all nodes to 0.8 first, or stop them all and then start this version.";
    FILES_DIFFER = "files-differ": "Distribute the intended files with 'lb cluster push'. 'lb ctl show cluster config' lists the differences.";
    OLDER_FILES = "older-files": "Run 'lb cluster push' with the current files, or copy them to that node and reload.";
    OTHER_VERSION = "other-version": "Correct what keeps the node from loading the version, or return to the previous one with 'lb cluster rollback'.";
    ONE_WAY = "one-way": "On the node that accepts no connection, check the cluster's port with 'ss -ltn' and 'nft list ruleset'.";
    HANDSHAKE = "handshake": "Give both nodes the same cluster name, settings, and secret or CA. An invited node needs a new 'lb cluster invite NODE'.";
    CREDENTIALS = "credentials": "Install matching secrets or certificates on all nodes, and run 'systemctl reload lb' on each.";
    CANNOT_JOIN = "cannot-join": "The node does not try again until 'systemctl restart lb'.";
    NOT_FORMED = "not-formed": "Run 'systemctl start lb' on all listed nodes, with identical 'node' lines.";
    PROVISIONAL = "provisional": "Run 'systemctl start lb' on the remaining nodes, so that the cluster forms.";
    READMISSION = "readmission": "lb tries again by itself. To add the node by hand, run 'lb cluster add-node' on a member.";
    FORMER_MEMBER = "former-member": "Run 'systemctl stop lb' on that machine. Empty its data-dir before you add it again.";
    DUPLICATE_NODE = "duplicate-node": "Run 'systemctl stop lb' on the copy, and empty its data-dir.";
    ADDRESS_MISSING = "address-missing": "Restore the node's address with 'ip address add', or replace the node.";
    LOG_BEHIND = "log-behind": "Check the disk of its data-dir with 'df', and its contact with the leader with 'lb ctl show cluster'.";
    WRITES_NOT_SHARED = "writes-not-shared": "Keep such data in a stick table, or clear the list and reload.";
    LAN_CUT_OFF = "lan-cut-off": "Check the VIP's interface with 'ip link' and 'ip neighbour', and the VLAN of its switch port.";
    PORT_UNANSWERED = "port-unanswered": "On that node, find the rule that drops the port with 'nft list ruleset' or 'iptables-save', and check 'ip route'.";
    MISPLACED_VIP = "misplaced-vip": "Compare the 'virtual-ip' line with 'ip address', and correct its address or interface.";
    ADDRESS_CONFLICT = "address-conflict": "On the machine that the cause names, run 'systemctl mask --now keepalived'. If the VIP remains, run 'ip address del', and remove it from the network settings.";
    RELAY_BLOCKED = "relay-blocked": "Let the nodes send each other packets with the clients' addresses, and test that with 'lb cluster step-down'.";
    SESSIONS_UNPROTECTED = "sessions-unprotected": "If these sessions need not survive a crash, remove 'option session-failover'.";
    TIE_BREAKER = "tie-breaker": "Test the gateway with 'ping', or set a 'tie-breaker' on the LAN that answers.";
    PAIR_TAKEOVER = "pair-takeover": "'lb ctl show cluster' shows the state of the pair and its tie-breaker.";
    MISSING_SCRIPT = "missing-script": "Install the script on that node, and run 'chmod +x' on it.";
    NOTIFY_FAILED = "notify-failed": "Read the program's output with 'journalctl -u lb' on that node.";
    NOTIFY_MASTER_FAILED = "notify-master-failed": "Read the script's output with 'journalctl -u lb' on that node, or run it by hand.";
    ADDRESS_UNVERIFIED = "address-unverified": "Check this node's access to the provider's API. 'journalctl -u lb' has the program's output.";
    ADDRESS_DISPLACED = "address-displaced": "Run 'lb status' on the other node, and look up at the provider where the address leads.";
}

/// Looks up a code by its name.
pub fn find(name: &str) -> Option<&'static Code> {
    OF_NODE.iter().chain(OF_CLUSTER).copied().find(|code| code.name == name)
}
