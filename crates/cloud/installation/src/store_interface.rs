//! A custom key store's network interface in the customer's VPC.

use std::fs::File;
use std::io;
use std::mem::ManuallyDrop;
use std::net::TcpStream;
use std::sync::{Mutex, PoisonError};

use casemate_control_plane::driver::Endpoint;
use nix::sched::{CloneFlags, setns};
use nix::sys::socket::{AddressFamily, SockFlag, SockType, socket};
use tokio::runtime::Handle;

/// Unlike its endpoint, it may be dropped in a task.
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

    /// Dropping the endpoint deletes the interface, and blocks.
    pub(crate) fn take_endpoint(&self) -> Option<Endpoint> {
        self.endpoint.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    /// A socket stays in the namespace that it was created in. A short-lived thread creates it, so
    /// that nothing else of the front end ever runs in a customer's network.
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
        // A runtime that is shutting down discards the closure. The next sweep then cleans up.
        let endpoint = ManuallyDrop::new(endpoint);
        self.runtime.spawn_blocking(move || drop(ManuallyDrop::into_inner(endpoint)));
    }
}
