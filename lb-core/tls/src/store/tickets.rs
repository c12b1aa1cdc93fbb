//! Loads TLS session ticket key files and implements their runtime API commands (management guide 9.3 "set
//! ssl tls-key", "show tls-keys").

use super::super::tickets::{KeyFileError, TicketKeys};
use super::Store;
use super::edit::{EditResult, decode};
use haproxy_cfg_parser::World;
use std::sync::Arc;

impl Store {
    /// Returns the keys of a session ticket key file. The file is loaded once, and all `bind` lines that name
    /// it share the keys.
    ///
    /// # Errors
    /// Returns HAProxy's error message.
    pub(crate) fn ticket_keys(&self, file: &str, world: &dyn World) -> Result<Arc<TicketKeys>, KeyFileError> {
        let mut loaded = self.tickets.lock();
        if let Some(keys) = loaded.iter().find(|keys| keys.file == file) {
            return Ok(Arc::clone(keys));
        }
        let keys = Arc::new(TicketKeys::read(file, world)?);
        self.record_tickets_hash(file, &keys.texts().concat());
        loaded.push(Arc::clone(&keys));
        Ok(keys)
    }

    /// Returns all TLS ticket key files with the IDs that the runtime API uses for them. As in HAProxy, the
    /// file loaded last has ID 0.
    fn numbered(&self) -> Vec<(usize, Arc<TicketKeys>)> {
        self.tickets.lock().iter().rev().cloned().enumerate().collect()
    }

    /// Finds a key file by name or as `#ID`.
    pub(super) fn find_ticket_keys(&self, name: &str) -> Option<(usize, Arc<TicketKeys>)> {
        let mut files = self.numbered().into_iter();
        match name.strip_prefix('#') {
            Some(id) => files.nth(id.parse().ok()?),
            None => files.find(|(_, keys)| keys.file == name),
        }
    }

    pub fn show_ticket_files(&self) -> String {
        let lines = self.numbered().into_iter().map(|(id, keys)| format!("{id} ({})\n", keys.file));
        format!("# id (file)\n{}", lines.collect::<String>())
    }

    /// Lists the keys of one file, or of all files for `*`. Returns `None` for an unknown file.
    pub fn show_ticket_keys(&self, name: &str) -> Option<String> {
        let all = if name.starts_with('*') { self.numbered() } else { vec![self.find_ticket_keys(name)?] };
        let mut text = "# id secret\n".to_owned();
        for (id, keys) in all {
            text += &format!("# {id} ({})\n", keys.file);
            for (index, key) in keys.texts().iter().enumerate() {
                text += &format!("{id}.{index} {key}\n");
            }
        }
        Some(text)
    }

    pub(super) fn rotate_ticket_keys(&self, name: &str, key: &str, apply: bool) -> EditResult {
        let (_, keys) =
            self.find_ticket_keys(name).ok_or("'set ssl tls-key' unable to locate referenced filename")?;
        let key = decode(key).ok_or("'set ssl tls-key' received invalid base64 encoded TLS key.")?;
        if !keys.rotate(&key, apply) {
            return Err("'set ssl tls-key' received a key of wrong size.".into());
        }
        Ok("TLS ticket key updated!".into())
    }
}
