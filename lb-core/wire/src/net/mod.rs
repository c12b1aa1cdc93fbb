//! Network I/O: one stream type for all transports, fixed-size buffers, and deadlines for timeouts.

mod abstract_name;
mod address;
mod buffer;
mod closing;
mod deadline;
mod fault;
mod io;
mod lazy;
mod marking;
mod probes;
mod record_limit;
pub mod routes;
mod socket_options;
mod tls;
mod unix_path;

pub use abstract_name::abstract_name;
pub use address::ServerAddress;
pub use buffer::Buffer;
pub use deadline::Deadline;
pub use fault::Fault;
pub(crate) use io::read_once;
pub use io::{Fail, Io};
pub use lazy::{Acceptor as TcpAcceptor, Lazy};
pub use marking::Marking;
pub use probes::Probes;
pub use tls::Tls;
pub use unix_path::with_unix_address;
pub use {
    abstract_name::marked_name, closing::Closing, socket_options::Namespace, socket_options::SocketOptions,
    socket_options::is_dual_stack_by_default,
};
