//! The node's implementations of the traits through which `shard` and `routing` call back into the server.

mod client_notifier;
mod local_clients;
mod script_server;

pub use self::client_notifier::NodeNotifier;
pub use self::script_server::NodeScriptServer;
