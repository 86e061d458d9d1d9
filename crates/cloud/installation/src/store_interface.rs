//! The network interface in a customer's VPC through which KMS reaches the cluster of a custom key
//! store. Only the netns driver has these.

use std::fs::File;
use std::io;
use std::mem::ManuallyDrop;
use std::net::TcpStream;
use std::sync::{Mutex, PoisonError};

use casemate_control_plane::driver::Endpoint;
use nix::sched::{CloneFlags, setns};
use nix::sys::socket::{AddressFamily, SockFlag, SockType, socket};
use tokio::runtime::Handle;

/// Owns an `Endpoint`. Dropping an endpoint blocks, but this wrapper may be dropped in an async
/// task, because it moves that work to a blocking thread.
pub(crate) struct StoreInterface {
    pub(crate) cluster_id: String,
    namespace: File,
    endpoint: Mutex<Option<Endpoint>>,
    runtime: Handle,
}

impl StoreInterface {
    pub(crate) fn new(cluster_id: String, endpoint: Endpoint, runtime: Handle) -> io::Result<Self> {
        let namespace = File::open(endpoint.namespace_path())?;
        Ok(Self { cluster_id, namespace, endpoint: Mutex::new(Some(endpoint)), runtime })
    }

    /// Takes the endpoint out. Dropping the result deletes the interface, which blocks.
    pub(crate) fn take_endpoint(&self) -> Option<Endpoint> {
        self.endpoint.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    /// Creates a socket in the interface's network namespace.
    ///
    /// A socket stays in the namespace in which it was created. A short-lived thread enters the
    /// namespace to create it, so that no other code of the front end ever runs in a customer's
    /// network.
    pub(crate) fn socket(&self) -> io::Result<TcpStream> {
        let create = || {
            setns(&self.namespace, CloneFlags::CLONE_NEWNET)?;
            socket(AddressFamily::Inet, SockType::Stream, SockFlag::SOCK_CLOEXEC, None)
        };
        std::thread::scope(|scope| {
            let created = std::thread::Builder::new().spawn_scoped(scope, create)?.join();
            Ok(created.unwrap_or_else(|panic| std::panic::resume_unwind(panic))?.into())
        })
    }
}

impl Drop for StoreInterface {
    fn drop(&mut self) {
        let Some(endpoint) = self.take_endpoint() else { return };
        // A runtime that is shutting down drops the closure without running it. `ManuallyDrop` then
        // leaks the endpoint instead of blocking, and the next sweep removes the interface.
        let endpoint = ManuallyDrop::new(endpoint);
        self.runtime.spawn_blocking(move || drop(ManuallyDrop::into_inner(endpoint)));
    }
}
