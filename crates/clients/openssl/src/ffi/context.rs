//! The context of a signature or a cipher, and the functions that both dispatch tables have.

use std::ffi::c_int;

use super::abi::Output;
use super::keymgmt::KeyData;
use super::params::{Params, Questions};
use super::provider::Provider;
use crate::error::{Error, Result};
use crate::operation::Operation;

#[derive(Clone)]
pub(super) struct Context<T> {
    provider: &'static Provider,
    operation: Option<T>,
}

impl<T: Operation> Context<T> {
    /// Without a key, OpenSSL starts the previous operation again.
    pub(super) fn start(&mut self, data: Option<&KeyData>) {
        if let Some(data) = data {
            self.operation = data.key().ok().map(T::new);
        }
    }

    pub(super) fn run(&mut self, action: impl FnOnce(&Provider, &mut T) -> Result<()>) -> c_int {
        let Self { provider, operation } = self;
        provider.status(|| {
            action(provider, operation.as_mut().ok_or(Error::Argument("no key is set"))?)
        })
    }

    /// Writes what `make` returns to `output`, or else the size that `output` needs.
    pub(super) fn produce<B: AsRef<[u8]>>(
        &mut self,
        output: Output<'_>,
        make: impl FnOnce(&Provider, &T) -> Result<B>,
    ) -> c_int {
        self.run(|provider, operation| {
            output.fill(operation.output_bytes_max(), || make(provider, operation))
        })
    }
}

/// Defines a function that turns an input buffer into an output buffer, as `sign`, `encrypt` and `decrypt` do.
macro_rules! conversion {
    ($name:ident, $operation:ty, |$provider:ident, $state:ident, $input:ident| $make:expr) => {
        unsafe extern "C" fn $name(
            context: &mut $crate::ffi::context::Context<$operation>,
            output: *mut u8,
            length: &mut usize,
            room: usize,
            input: *const u8,
            input_length: usize,
        ) -> std::ffi::c_int {
            // SAFETY: OpenSSL passes a buffer with its size.
            let output = unsafe { $crate::ffi::abi::Output::new(output, length, room) };
            context.produce(output, |$provider, $state| {
                // SAFETY: as above. The borrow ends before the output is written, which may be the same buffer.
                let $input = unsafe { $crate::ffi::abi::bytes(input, input_length) };
                $make
            })
        }
    };
}
pub(super) use conversion;

pub(super) extern "C" fn new<T>(provider: &'static Provider) -> Box<Context<T>> {
    Box::new(Context { provider, operation: None })
}

pub(super) extern "C" fn free<T>(_context: Option<Box<Context<T>>>) {}

pub(super) extern "C" fn duplicate<T: Operation>(context: &Context<T>) -> Option<Box<Context<T>>> {
    context.provider.attempt(|| Ok(Box::new(context.clone())))
}

pub(super) extern "C" fn init<T: Operation>(
    context: &mut Context<T>,
    data: Option<&KeyData>,
    params: Params<'_>,
) -> c_int {
    context.start(data);
    set_params(context, params)
}

pub(super) extern "C" fn get_params<T: Operation>(
    context: &Context<T>,
    questions: Questions<'_>,
) -> c_int {
    let Context { provider, operation: Some(operation) } = context else { return 0 };
    provider.attempt(|| questions.answer(|name| operation.get(name))).unwrap_or(false).into()
}

pub(super) extern "C" fn set_params<T: Operation>(
    context: &mut Context<T>,
    params: Params<'_>,
) -> c_int {
    context.run(|_, operation| params.set(|name, value| operation.set(name, value)))
}
