//! Encodes the messages that create and change a table, with its sets, chains and rules.

use super::{
    ACCEPT, APPEND, CREATE, DUMP, DataType, ELEMENTS_PER_MESSAGE, Hook, MAP, MARK_TYPE, TIME, TIME_TYPE,
    msg_type, nfta, put_data, request,
};
use crate::kernel::netlink::{MessageBuffer, Socket, attributes};
use std::io;

/// Definition of an nftables set or map.
#[derive(Clone, Copy, Debug)]
pub(in crate::kernel) struct Set<'a> {
    pub(in crate::kernel) name: &'a str,
    /// ID of the set, unique within its table.
    pub(in crate::kernel) id: u32,
    pub(in crate::kernel) flags: u32,
    pub(in crate::kernel) key: DataType,
    /// The type of the values, if this is a map.
    pub(in crate::kernel) value: Option<DataType>,
    /// Maximum number of elements, or 0 for no limit.
    pub(in crate::kernel) size: u32,
    /// Default timeout of elements added by a rule, in milliseconds.
    pub(in crate::kernel) lifetime: Option<u64>,
}

/// Operation on the elements of a set or map.
#[derive(Clone, Copy, Debug)]
pub(in crate::kernel) enum ElementChange {
    Add,
    Delete,
}

/// Name of an nftables table, with methods that append messages for it to a batch.
pub(in crate::kernel) struct Table<'a> {
    pub(in crate::kernel) name: &'a str,
}

impl Table<'_> {
    /// Appends a message that creates or deletes the table.
    pub(in crate::kernel) fn table_message(&self, batch: &mut MessageBuffer, kind: u16, flags: u16) {
        request(batch, kind, flags, |body| {
            body.text(nfta::TABLE_NAME, self.name);
        });
    }

    pub(in crate::kernel) fn set(&self, batch: &mut MessageBuffer, set: Set<'_>) {
        request(batch, msg_type::NEW_SET, CREATE, |body| {
            let flags = if set.value.is_some() { set.flags | MAP } else { set.flags };
            body.text(nfta::SET_TABLE, self.name)
                .text(nfta::SET_NAME, set.name)
                .number(nfta::SET_FLAGS, flags);
            body.number(nfta::SET_KEY_TYPE, set.key.id).number(nfta::SET_KEY_LEN, set.key.length);
            if let Some(value) = set.value {
                body.number(nfta::SET_DATA_TYPE, value.id).number(nfta::SET_DATA_LEN, value.length);
            }
            if set.size > 0 {
                body.nest(nfta::SET_DESC, |description| {
                    description.number(nfta::SET_DESC_SIZE, set.size);
                });
            }

            body.number(nfta::SET_ID, set.id);
            if let Some(lifetime) = set.lifetime {
                body.put(nfta::SET_TIMEOUT, &lifetime.to_be_bytes());
            }
            if let Some(description) = describe_key(set.key) {
                body.put(nfta::SET_USERDATA, &description);
            }
        });
    }

    /// Returns a request whose only response is the element `key` of `set`, or an error. It is not a transaction, so
    /// other programs' transactions do not delay it.
    pub(in crate::kernel) fn element_query(&self, family: u8, set: &str, key: &[u8]) -> Vec<u8> {
        let mut query = MessageBuffer::default();
        request(&mut query, msg_type::GET_ELEMENT, 0, |body| self.element(body, set, key, |_| ()));
        query.set_families(0, family);
        query.0
    }

    /// Returns the keys of all elements of `set`. Like [`Self::element_query`], this is not a transaction.
    pub(in crate::kernel) fn read_keys(&self, filter: &mut Socket, set: &str) -> io::Result<Vec<Vec<u8>>> {
        let mut query = MessageBuffer::default();
        request(&mut query, msg_type::GET_ELEMENT, DUMP, |body| {
            body.text(nfta::SET_ELEM_LIST_TABLE, self.name).text(nfta::SET_ELEM_LIST_SET, set);
        });

        filter.list(&query.0, |message| {
            let body = message.body.get(4..).unwrap_or_default();
            let mut keys = Vec::new();
            for (_, element) in attributes(attribute(body, nfta::SET_ELEM_LIST_ELEMENTS)) {
                keys.push(attribute(attribute(element, nfta::SET_ELEM_KEY), nfta::DATA_VALUE).to_vec());
            }
            keys
        })
    }

    /// Appends a message that adds an element with `remaining` of its `timeout` left, both in milliseconds.
    pub(in crate::kernel) fn add_element_with_expiry(
        &self,
        batch: &mut MessageBuffer,
        set: &str,
        key: &[u8],
        timeout: u64,
        remaining: u64,
    ) {
        // The kernel rounds less than one tick down to zero, which it reads as "the whole timeout remains".
        const LONGEST_TICK: u64 = 10;
        let remaining = remaining.max(LONGEST_TICK).min(timeout);
        request(batch, msg_type::NEW_ELEMENT, CREATE, |body| {
            self.element(body, set, key, |element| {
                element
                    .put(nfta::SET_ELEM_TIMEOUT, &timeout.to_be_bytes())
                    .put(nfta::SET_ELEM_EXPIRATION, &remaining.to_be_bytes());
            });
        });
    }

    /// Writes the body of a message about one element, whose other attributes `fill` appends.
    fn element(
        &self,
        body: &mut MessageBuffer,
        set: &str,
        key: &[u8],
        fill: impl FnOnce(&mut MessageBuffer),
    ) {
        body.text(nfta::SET_ELEM_LIST_TABLE, self.name).text(nfta::SET_ELEM_LIST_SET, set);
        body.nest(nfta::SET_ELEM_LIST_ELEMENTS, |list| {
            list.nest(nfta::LIST_ELEM, |element| {
                put_data(element, nfta::SET_ELEM_KEY, key);
                fill(element);
            });
        });
    }

    /// Appends a message that adds or deletes set elements, with an optional timeout in
    /// milliseconds.
    pub(in crate::kernel) fn elements(
        &self,
        batch: &mut MessageBuffer,
        change: ElementChange,
        set: &str,
        keys: impl Iterator<Item = Vec<u8>>,
        millis: Option<u64>,
    ) {
        self.entries(batch, change, set, keys.map(|key| (key, None)), millis);
    }

    /// Appends a message that deletes all elements of a set.
    pub(in crate::kernel) fn flush_set(&self, batch: &mut MessageBuffer, set: &str) {
        request(batch, msg_type::DELETE_ELEMENT, 0, |body| {
            body.text(nfta::SET_ELEM_LIST_TABLE, self.name).text(nfta::SET_ELEM_LIST_SET, set);
        });
    }

    /// Appends the messages that add or delete elements with optional values.
    pub(in crate::kernel) fn entries(
        &self,
        batch: &mut MessageBuffer,
        change: ElementChange,
        set: &str,
        entries: impl Iterator<Item = (Vec<u8>, Option<Vec<u8>>)>,
        millis: Option<u64>,
    ) {
        let (kind, flags) = match change {
            ElementChange::Add => (msg_type::NEW_ELEMENT, CREATE),
            ElementChange::Delete => (msg_type::DELETE_ELEMENT, 0),
        };

        let mut entries = entries.peekable();
        while entries.peek().is_some() {
            request(batch, kind, flags, |body| {
                body.text(nfta::SET_ELEM_LIST_TABLE, self.name).text(nfta::SET_ELEM_LIST_SET, set);
                body.nest(nfta::SET_ELEM_LIST_ELEMENTS, |list| {
                    for (key, value) in entries.by_ref().take(ELEMENTS_PER_MESSAGE) {
                        list.nest(nfta::LIST_ELEM, |element| {
                            put_data(element, nfta::SET_ELEM_KEY, &key);
                            if let Some(value) = value {
                                put_data(element, nfta::SET_ELEM_DATA, &value);
                            }
                            if let Some(millis) = millis {
                                element.put(nfta::SET_ELEM_TIMEOUT, &millis.to_be_bytes());
                            }
                        });
                    }
                });
            });
        }
    }

    /// Appends a chain on `interface` at the ingress (0) or egress (1) hook. Lower priorities run
    /// first.
    pub(in crate::kernel) fn chain(
        &self,
        batch: &mut MessageBuffer,
        name: &str,
        hook: u32,
        priority: u32,
        interface: &str,
    ) {
        request(batch, msg_type::NEW_CHAIN, CREATE, |body| {
            body.text(nfta::CHAIN_TABLE, self.name).text(nfta::CHAIN_NAME, name);
            body.nest(nfta::CHAIN_HOOK, |data| {
                data.number(nfta::HOOK_HOOKNUM, hook)
                    .number(nfta::HOOK_PRIORITY, priority)
                    .text(nfta::HOOK_DEV, interface);
            });
            body.number(nfta::CHAIN_POLICY, ACCEPT).text(nfta::CHAIN_TYPE, "filter");
        });
    }

    /// Appends a chain at a hook of the `inet` or `arp` family, for all interfaces.
    pub(in crate::kernel) fn output_chain(
        &self,
        batch: &mut MessageBuffer,
        name: &str,
        hook: Hook,
        priority: u32,
    ) {
        request(batch, msg_type::NEW_CHAIN, CREATE, |body| {
            body.text(nfta::CHAIN_TABLE, self.name).text(nfta::CHAIN_NAME, name);
            body.nest(nfta::CHAIN_HOOK, |data| {
                data.number(nfta::HOOK_HOOKNUM, hook.number()).number(nfta::HOOK_PRIORITY, priority);
            });
            body.number(nfta::CHAIN_POLICY, ACCEPT).text(nfta::CHAIN_TYPE, "filter");
        });
    }

    /// Appends a chain without a hook, as the target of [`super::jump`].
    pub(in crate::kernel) fn regular_chain(&self, batch: &mut MessageBuffer, name: &str) {
        request(batch, msg_type::NEW_CHAIN, CREATE, |body| {
            body.text(nfta::CHAIN_TABLE, self.name).text(nfta::CHAIN_NAME, name);
        });
    }

    /// Appends a message that deletes all rules of `chain`.
    pub(in crate::kernel) fn flush_chain(&self, batch: &mut MessageBuffer, chain: &str) {
        request(batch, msg_type::DELETE_RULE, 0, |body| {
            body.text(nfta::RULE_TABLE, self.name).text(nfta::RULE_CHAIN, chain);
        });
    }

    /// Appends a rule to the end of `chain`.
    pub(in crate::kernel) fn rule(
        &self,
        batch: &mut MessageBuffer,
        chain: &str,
        fill: impl FnOnce(&mut MessageBuffer),
    ) {
        request(batch, msg_type::NEW_RULE, CREATE | APPEND, |body| {
            body.text(nfta::RULE_TABLE, self.name)
                .text(nfta::RULE_CHAIN, chain)
                .nest(nfta::RULE_EXPRESSIONS, fill);
        });
    }
}

/// Returns the value of the attribute `wanted`, which is empty if `bytes` lack it.
fn attribute(bytes: &[u8], wanted: u16) -> &[u8] {
    attributes(bytes).find(|(kind, _)| *kind == wanted).map(|(_, value)| value).unwrap_or_default()
}

/// Returns the user data that `nft` needs to print a set with keys of `key_type` in a form that it can load again.
///
/// The data consists of type-length-value fields. Type 0 is the byte order of the keys. Type 3 is a `typeof`
/// expression, here `meta time`, for a key type that has no name in `nft`.
fn describe_key(key_type: DataType) -> Option<Vec<u8>> {
    const HOST_ORDER: u32 = 1;
    const META_EXPRESSION: u32 = 9;
    let field = |kind: u8, value: &[u8]| [&[kind, value.len() as u8][..], value].concat();
    let byte_order = field(0, &HOST_ORDER.to_ne_bytes());

    match key_type {
        MARK_TYPE => Some(byte_order),
        TIME_TYPE => {
            let meta_key = field(0, &TIME.to_ne_bytes());
            let key = [field(0, &META_EXPRESSION.to_ne_bytes()), field(1, &meta_key)].concat();
            Some([byte_order, field(3, &key)].concat())
        }
        _ => None,
    }
}
