//! A load balancer, which gives each connection to the next server that accepts it.

use std::io;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use crate::ports;

/// Accepts connections until it is dropped.
pub struct Balancer {
    /// Where it listens.
    pub port: u16,
    is_dropped: Arc<AtomicBool>,
}

impl Balancer {
    /// In front of these client ports.
    pub fn start(servers: Vec<u16>) -> Balancer {
        let (port, is_dropped) = (ports::free(), Arc::<AtomicBool>::default());
        let listener = TcpListener::bind(ports::address(port, 0)).expect("the port is reserved");
        let has_ended = is_dropped.clone();
        thread::spawn(move || {
            let clients = listener.incoming().take_while(|_| !has_ended.load(Ordering::SeqCst));
            let mut turns = servers.iter().cycle();
            for client in clients.flatten() {
                let connect = |port: &u16| TcpStream::connect(ports::address(*port, 0)).ok();
                if let Some(server) = turns.by_ref().take(servers.len()).find_map(connect) {
                    // Otherwise both are closed.
                    let _ = copy(&client, &server).and_then(|()| copy(&server, &client));
                }
            }
        });
        Balancer { port, is_dropped }
    }
}

impl Drop for Balancer {
    fn drop(&mut self) {
        self.is_dropped.store(true, Ordering::SeqCst);
        // Wakes its thread.
        let _ = TcpStream::connect(ports::address(self.port, 0));
    }
}

/// Passes on one direction, and its end.
fn copy(from: &TcpStream, to: &TcpStream) -> io::Result<()> {
    let (mut from, mut to) = (from.try_clone()?, to.try_clone()?);
    to.set_nodelay(true)?;
    thread::spawn(move || {
        let copied = io::copy(&mut from, &mut to);
        to.shutdown(if copied.is_ok() { Shutdown::Write } else { Shutdown::Both })
    });
    Ok(())
}
