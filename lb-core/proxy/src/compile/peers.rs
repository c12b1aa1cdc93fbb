//! Compiles `peers` sections: their members, their shared tables and the local listener.

use super::{Options, tls, transport};
use crate::base::table::Tables;
use crate::base::table::all::{local, local_sections};
use crate::model::connect::TransportOptions;
use crate::model::peers::{Peer, Section, SectionParts};
use crate::model::plan::{Context, server_address};
use haproxy_cfg_parser::Rebased;
use haproxy_cfg_parser::model::{self, Bind, Config};
use haproxy_cfg_parser::pinned;
use std::sync::Arc;

/// Compiles the `peers` sections that include this process, each with its `bind` line. An unchanged
/// section is reused across a reload.
pub(super) fn sections(
    config: &Config,
    tables: &Tables,
    options: &Options<'_>,
    context: &mut Context<'_>,
) -> Vec<(Arc<Section>, Option<Bind>)> {
    let local = local(config);
    let mut sections = Vec::new();
    // Skip `peers` sections that do not list the local peer; the parser has already warned about them.
    for peers in local_sections(config) {
        let Some(local_peer) = peers.peers.iter().find(|peer| peer.name == local) else { continue };
        let bind = peers.bind.clone().or_else(|| local_bind(local_peer, &peers.default_bind));
        let endpoint = bind.as_ref().and_then(|bind| {
            let proxy = model::Proxy::new(model::ProxyKind::Backend, &peers.name);
            let world = Rebased::new(options.world, config, &bind.place);
            tls::endpoint(bind, &proxy, &Options { world: &world, ..*options }, context)
        });

        let members = peers
            .peers
            .iter()
            .filter_map(|line| peer(line, peers.shard(line, &local), bind.as_ref(), &local, context))
            .collect();
        let config_hash = pinned::hash(&(&local, peers));
        let new = Section::new(SectionParts {
            name: peers.name.clone(),
            local: local.clone(),
            peers: members,
            tables: tables.of_peers(&peers.name),
            endpoint,
            fingerprint: config_hash,
            table_changed: tables.peers_notify.subscribe(),
        });

        let previous = options.previous.map_or(&[][..], |plan| &plan.peers);
        let section = match previous.iter().find(|old| old.has_same_settings(&new)) {
            Some(old) => Arc::clone(old),
            None => Arc::new(new),
        };
        sections.push((section, bind));
    }
    sections
}

/// Synthesises the `bind` line implied by the local `peer` line.
fn local_bind(local_peer: &model::Peer, defaults: &model::BindOptions) -> Option<Bind> {
    if !local_peer.listens {
        return None;
    }
    let address = local_peer.address.clone()?;
    Some(Bind {
        addresses: vec![(address, local_peer.name.clone())],
        options: defaults.clone(),
        place: local_peer.place.clone(),
    })
}

fn peer(
    line: &model::Peer,
    shard: i32,
    bind: Option<&Bind>,
    local: &str,
    context: &mut Context<'_>,
) -> Option<Peer> {
    let is_local = line.name == local;
    // On a reload, the old process connects to the new one as the "local peer". Use the `bind` address for
    // that peer, because the new process listens there.
    let address = if is_local {
        bind.and_then(|bind| bind.addresses.first()).map(|(address, _)| address)
    } else {
        line.address.as_ref()
    };
    let address = address.map(|address| server_address(address, context)).transpose();
    let compiled = address.and_then(|address| {
        let (transport, sni) = transport::static_transport(&line.server, context)?;
        Ok(Peer::new(line.name.clone(), address, transport, sni, shard))
    });
    match compiled {
        Ok(peer) => Some(peer),
        // Ignore an address error for the local peer: its `bind` address may be a file descriptor, which is
        // valid for listening but cannot be connected to.
        Err(_) if is_local => Some(Peer::new(line.name.clone(), None, TransportOptions::default(), None, 0)),
        Err(reason) => {
            context.error(&line.place, format!("'peer {}' : {reason}.", line.name));
            None
        }
    }
}
