//! A session and its operations. Those that write into the caller's buffer are for loops that are timed.

use cryptoki_sys as ck;

use crate::call::{allocated, check, fill, function, output, ulong};
use crate::code::Code;
use crate::parameter::Mechanism;
use crate::template::{Attribute, entries};

/// An object handle.
pub type Handle = ck::CK_OBJECT_HANDLE;

/// A session; one thread uses it at a time, which `&mut self` enforces. It is closed when dropped.
#[derive(Debug)]
pub struct Session {
    list: &'static ck::CK_FUNCTION_LIST,
    list_3_2: Option<&'static ck::CK_FUNCTION_LIST_3_2>,
    handle: ck::CK_SESSION_HANDLE,
}

/// Pointer and length of bytes that the module only reads.
macro_rules! bytes {
    ($bytes:expr) => {
        ($bytes.as_ptr().cast_mut(), ulong($bytes.len()))
    };
}

impl Session {
    pub(crate) const fn new(
        list: &'static ck::CK_FUNCTION_LIST,
        list_3_2: Option<&'static ck::CK_FUNCTION_LIST_3_2>,
        handle: ck::CK_SESSION_HANDLE,
    ) -> Self {
        Self { list, list_3_2, handle }
    }

    fn list_3_2(&self) -> Result<&'static ck::CK_FUNCTION_LIST_3_2, Code> {
        self.list_3_2.ok_or(Code(ck::CKR_FUNCTION_NOT_SUPPORTED))
    }

    /// `C_Login` as the user.
    ///
    /// # Errors
    /// The module's return code.
    pub fn log_in(&mut self, pin: &str) -> Result<(), Code> {
        let log_in = function!(self.list, C_Login);
        let (pin, length) = bytes!(pin.as_bytes());
        // SAFETY: the PIN is readable for its length.
        check(unsafe { log_in(self.handle, ck::CKU_USER, pin, length) })
    }

    /// `C_GenerateRandom`
    ///
    /// # Errors
    /// The module's return code.
    #[inline]
    pub fn random(&mut self, buffer: &mut [u8]) -> Result<(), Code> {
        let generate = function!(self.list, C_GenerateRandom);
        // SAFETY: the buffer is writable for its length.
        check(unsafe { generate(self.handle, buffer.as_mut_ptr(), ulong(buffer.len())) })
    }

    /// `C_CreateObject`
    ///
    /// # Errors
    /// The module's return code.
    pub fn create(&mut self, template: &[Attribute<'_>]) -> Result<Handle, Code> {
        let create = function!(self.list, C_CreateObject);
        let (mut entries, mut object) = (entries(template), 0);
        let count = ulong(entries.len());
        // SAFETY: the template and the handle outlive the call.
        check(unsafe { create(self.handle, entries.as_mut_ptr(), count, &raw mut object) })?;
        Ok(object)
    }

    /// `C_CopyObject`
    ///
    /// # Errors
    /// The module's return code.
    pub fn copy(&mut self, object: Handle, template: &[Attribute<'_>]) -> Result<Handle, Code> {
        let copy = function!(self.list, C_CopyObject);
        let (mut entries, mut copied) = (entries(template), 0);
        let count = ulong(entries.len());
        // SAFETY: the template and the handle outlive the call.
        check(unsafe { copy(self.handle, object, entries.as_mut_ptr(), count, &raw mut copied) })?;
        Ok(copied)
    }

    /// `C_DestroyObject`
    ///
    /// # Errors
    /// The module's return code.
    pub fn destroy(&mut self, object: Handle) -> Result<(), Code> {
        let destroy = function!(self.list, C_DestroyObject);
        // SAFETY: no pointers are passed.
        check(unsafe { destroy(self.handle, object) })
    }

    /// `C_FindObjectsInit`, `C_FindObjects` until there are no more, and `C_FindObjectsFinal`
    ///
    /// # Errors
    /// The module's return code.
    pub fn find(&mut self, template: &[Attribute<'_>]) -> Result<Vec<Handle>, Code> {
        self.search(template, |session| {
            let (mut found, mut batch) = (Vec::new(), [0; 64]);
            loop {
                match session.next_objects(&mut batch)? {
                    [] => return Ok(found),
                    next => found.extend_from_slice(next),
                }
            }
        })
    }

    /// Like [`Self::find`], but with one `C_FindObjects`. Returns the part of `buffer` that it filled.
    ///
    /// # Errors
    /// The module's return code.
    #[inline]
    pub fn find_into<'a>(
        &mut self,
        template: &[Attribute<'_>],
        buffer: &'a mut [Handle],
    ) -> Result<&'a [Handle], Code> {
        self.search(template, move |session| session.next_objects(buffer))
    }

    #[inline]
    fn search<T>(
        &self,
        template: &[Attribute<'_>],
        read: impl FnOnce(&Self) -> Result<T, Code>,
    ) -> Result<T, Code> {
        let init = function!(self.list, C_FindObjectsInit);
        let finalize = function!(self.list, C_FindObjectsFinal);
        let mut entries = entries(template);
        let count = ulong(entries.len());
        // SAFETY: the template outlives the call.
        check(unsafe { init(self.handle, entries.as_mut_ptr(), count) })?;
        let outcome = read(self);
        // SAFETY: no pointers are passed.
        check(unsafe { finalize(self.handle) }).and(outcome)
    }

    #[inline]
    fn next_objects<'a>(&self, buffer: &'a mut [Handle]) -> Result<&'a [Handle], Code> {
        let next = function!(self.list, C_FindObjects);
        let (capacity, mut count) = (ulong(buffer.len()), 0);
        // SAFETY: the buffer holds the handles requested.
        check(unsafe { next(self.handle, buffer.as_mut_ptr(), capacity, &raw mut count) })?;
        buffer.get(..usize::try_from(count).unwrap_or(0)).ok_or(Code(ck::CKR_GENERAL_ERROR))
    }

    /// `C_GetAttributeValue` of one attribute, which may have up to 64 KiB.
    ///
    /// # Errors
    /// The module's return code.
    pub fn get(
        &mut self,
        object: Handle,
        attribute: ck::CK_ATTRIBUTE_TYPE,
    ) -> Result<Vec<u8>, Code> {
        let get = function!(self.list, C_GetAttributeValue);
        let mut value = vec![0; 1 << 16];
        let mut entry = ck::CK_ATTRIBUTE {
            type_: attribute,
            pValue: value.as_mut_ptr().cast(),
            ulValueLen: ulong(value.len()),
        };
        // SAFETY: `pValue` is writable for `ulValueLen` bytes.
        check(unsafe { get(self.handle, object, &raw mut entry, 1) })?;
        value.truncate(usize::try_from(entry.ulValueLen).unwrap_or(0));
        Ok(value)
    }

    /// `C_SetAttributeValue`
    ///
    /// # Errors
    /// The module's return code.
    pub fn set(&mut self, object: Handle, template: &[Attribute<'_>]) -> Result<(), Code> {
        let set = function!(self.list, C_SetAttributeValue);
        let mut entries = entries(template);
        let count = ulong(entries.len());
        // SAFETY: the template outlives the call.
        check(unsafe { set(self.handle, object, entries.as_mut_ptr(), count) })
    }

    /// `C_GenerateKey`
    ///
    /// # Errors
    /// The module's return code.
    pub fn generate(
        &mut self,
        mechanism: Mechanism<'_>,
        template: &[Attribute<'_>],
    ) -> Result<Handle, Code> {
        let generate = function!(self.list, C_GenerateKey);
        let (mut entries, mut key) = (entries(template), 0);
        let (template, count) = (entries.as_mut_ptr(), ulong(entries.len()));
        // SAFETY: mechanism, template and handle outlive the call.
        let code = mechanism
            .with(|it| unsafe { generate(self.handle, it, template, count, &raw mut key) });
        check(code).map(|()| key)
    }

    /// `C_GenerateKeyPair`: the public and the private key.
    ///
    /// # Errors
    /// The module's return code.
    pub fn generate_pair(
        &mut self,
        mechanism: Mechanism<'_>,
        public: &[Attribute<'_>],
        private: &[Attribute<'_>],
    ) -> Result<(Handle, Handle), Code> {
        let generate = function!(self.list, C_GenerateKeyPair);
        let (mut public, mut private) = (entries(public), entries(private));
        let (mut public_key, mut private_key) = (0, 0);
        // SAFETY: mechanism, templates and handles outlive the call.
        let code = mechanism.with(|it| unsafe {
            generate(
                self.handle,
                it,
                public.as_mut_ptr(),
                ulong(public.len()),
                private.as_mut_ptr(),
                ulong(private.len()),
                &raw mut public_key,
                &raw mut private_key,
            )
        });
        check(code).map(|()| (public_key, private_key))
    }

    /// `C_SignInit` and `C_Sign`
    ///
    /// # Errors
    /// The module's return code.
    pub fn sign(
        &mut self,
        mechanism: Mechanism<'_>,
        key: Handle,
        data: &[u8],
    ) -> Result<Vec<u8>, Code> {
        allocated(0, |buffer| self.sign_into(mechanism, key, data, buffer))
    }

    /// Like [`Self::sign`], but returns the length of the signature in `buffer`.
    ///
    /// # Errors
    /// The module's return code.
    #[inline]
    pub fn sign_into(
        &mut self,
        mechanism: Mechanism<'_>,
        key: Handle,
        data: &[u8],
        buffer: &mut [u8],
    ) -> Result<usize, Code> {
        let (init, sign) = (function!(self.list, C_SignInit), function!(self.list, C_Sign));
        // SAFETY: the mechanism outlives the call.
        check(mechanism.with(|it| unsafe { init(self.handle, it, key) }))?;
        let (data, length) = bytes!(data);
        // SAFETY: the input and output buffers are valid for their lengths.
        fill(buffer, |out, out_length| unsafe { sign(self.handle, data, length, out, out_length) })
    }

    /// `C_SignInit`, `C_SignUpdate` for each part, and `C_SignFinal`
    ///
    /// # Errors
    /// The module's return code.
    pub fn sign_parts<'a>(
        &mut self,
        mechanism: Mechanism<'_>,
        key: Handle,
        parts: impl IntoIterator<Item = &'a [u8]>,
    ) -> Result<Vec<u8>, Code> {
        let init = function!(self.list, C_SignInit);
        let (update, finalize) =
            (function!(self.list, C_SignUpdate), function!(self.list, C_SignFinal));
        // SAFETY: the mechanism outlives the call.
        check(mechanism.with(|it| unsafe { init(self.handle, it, key) }))?;
        for part in parts {
            let (data, length) = bytes!(part);
            // SAFETY: the data is readable for its length.
            check(unsafe { update(self.handle, data, length) })?;
        }
        // SAFETY: the output buffer is writable for its length.
        output(0, |out, out_length| unsafe { finalize(self.handle, out, out_length) })
    }

    /// `C_VerifyInit` and `C_Verify`
    ///
    /// # Errors
    /// The module's return code.
    pub fn verify(
        &mut self,
        mechanism: Mechanism<'_>,
        key: Handle,
        data: &[u8],
        signature: &[u8],
    ) -> Result<(), Code> {
        let (init, verify) = (function!(self.list, C_VerifyInit), function!(self.list, C_Verify));
        // SAFETY: the mechanism outlives the call.
        check(mechanism.with(|it| unsafe { init(self.handle, it, key) }))?;
        let ((data, length), (signature, signature_length)) = (bytes!(data), bytes!(signature));
        // SAFETY: the data and signature are readable for their lengths.
        check(unsafe { verify(self.handle, data, length, signature, signature_length) })
    }

    /// `C_EncryptInit` and `C_Encrypt`
    ///
    /// # Errors
    /// The module's return code.
    pub fn encrypt(
        &mut self,
        mechanism: Mechanism<'_>,
        key: Handle,
        data: &[u8],
    ) -> Result<Vec<u8>, Code> {
        allocated(data.len(), |buffer| self.encrypt_into(mechanism, key, data, buffer))
    }

    /// Like [`Self::encrypt`], but returns the length of the ciphertext in `buffer`.
    ///
    /// # Errors
    /// The module's return code.
    #[inline]
    pub fn encrypt_into(
        &mut self,
        mechanism: Mechanism<'_>,
        key: Handle,
        data: &[u8],
        buffer: &mut [u8],
    ) -> Result<usize, Code> {
        let init = function!(self.list, C_EncryptInit);
        let encrypt = function!(self.list, C_Encrypt);
        // SAFETY: the mechanism outlives the call.
        check(mechanism.with(|it| unsafe { init(self.handle, it, key) }))?;
        let (input, length) = bytes!(data);
        // SAFETY: the input and output buffers are valid for their lengths.
        fill(buffer, |out, out_length| unsafe {
            encrypt(self.handle, input, length, out, out_length)
        })
    }

    /// `C_EncryptInit`, `C_EncryptUpdate` for each part, and `C_EncryptFinal`
    ///
    /// # Errors
    /// The module's return code.
    pub fn encrypt_parts<'a>(
        &mut self,
        mechanism: Mechanism<'_>,
        key: Handle,
        parts: impl IntoIterator<Item = &'a [u8]>,
    ) -> Result<Vec<u8>, Code> {
        let init = function!(self.list, C_EncryptInit);
        let update = function!(self.list, C_EncryptUpdate);
        let finalize = function!(self.list, C_EncryptFinal);
        // SAFETY: the mechanism outlives the call.
        check(mechanism.with(|it| unsafe { init(self.handle, it, key) }))?;
        let mut encrypted = Vec::new();
        for part in parts {
            let (input, length) = bytes!(part);
            // SAFETY: the input and output buffers are valid for their lengths.
            encrypted.extend(output(part.len(), |out, out_length| unsafe {
                update(self.handle, input, length, out, out_length)
            })?);
        }
        // SAFETY: the output buffer is writable for its length.
        encrypted.extend(output(0, |out, out_length| unsafe {
            finalize(self.handle, out, out_length)
        })?);
        Ok(encrypted)
    }

    /// `C_DecryptInit` and `C_Decrypt`
    ///
    /// # Errors
    /// The module's return code.
    pub fn decrypt(
        &mut self,
        mechanism: Mechanism<'_>,
        key: Handle,
        data: &[u8],
    ) -> Result<Vec<u8>, Code> {
        let init = function!(self.list, C_DecryptInit);
        let decrypt = function!(self.list, C_Decrypt);
        // SAFETY: the mechanism outlives the call.
        check(mechanism.with(|it| unsafe { init(self.handle, it, key) }))?;
        let (input, length) = bytes!(data);
        // SAFETY: the input and output buffers are valid for their lengths.
        output(data.len(), |out, out_length| unsafe {
            decrypt(self.handle, input, length, out, out_length)
        })
    }

    /// `C_WrapKey`
    ///
    /// # Errors
    /// The module's return code.
    pub fn wrap(
        &mut self,
        mechanism: Mechanism<'_>,
        wrapping: Handle,
        key: Handle,
    ) -> Result<Vec<u8>, Code> {
        let wrap = function!(self.list, C_WrapKey);
        mechanism.with(|it| {
            // SAFETY: the mechanism outlives the call, and the output buffer is writable for its length.
            output(0, |out, out_length| unsafe {
                wrap(self.handle, it, wrapping, key, out, out_length)
            })
        })
    }

    /// `C_UnwrapKey`
    ///
    /// # Errors
    /// The module's return code.
    pub fn unwrap(
        &mut self,
        mechanism: Mechanism<'_>,
        unwrapping: Handle,
        wrapped: &[u8],
        template: &[Attribute<'_>],
    ) -> Result<Handle, Code> {
        let unwrap = function!(self.list, C_UnwrapKey);
        let (mut entries, mut key) = (entries(template), 0);
        let (template, count) = (entries.as_mut_ptr(), ulong(entries.len()));
        let (wrapped, length) = bytes!(wrapped);
        // SAFETY: all arguments outlive the call and are valid for their lengths.
        let code = mechanism.with(|it| unsafe {
            unwrap(self.handle, it, unwrapping, wrapped, length, template, count, &raw mut key)
        });
        check(code).map(|()| key)
    }

    /// `C_DeriveKey`
    ///
    /// # Errors
    /// The module's return code.
    pub fn derive(
        &mut self,
        mechanism: Mechanism<'_>,
        base: Handle,
        template: &[Attribute<'_>],
    ) -> Result<Handle, Code> {
        let derive = function!(self.list, C_DeriveKey);
        let (mut entries, mut key) = (entries(template), 0);
        let (template, count) = (entries.as_mut_ptr(), ulong(entries.len()));
        // SAFETY: mechanism, template and handle outlive the call.
        let code = mechanism
            .with(|it| unsafe { derive(self.handle, it, base, template, count, &raw mut key) });
        check(code).map(|()| key)
    }

    /// `C_EncapsulateKey`: the ciphertext and the secret key.
    ///
    /// # Errors
    /// The module's return code.
    pub fn encapsulate(
        &mut self,
        mechanism: Mechanism<'_>,
        public: Handle,
        template: &[Attribute<'_>],
    ) -> Result<(Vec<u8>, Handle), Code> {
        let encapsulate = function!(self.list_3_2()?, C_EncapsulateKey);
        let (mut entries, mut key) = (entries(template), 0);
        let (template, count) = (entries.as_mut_ptr(), ulong(entries.len()));
        let ciphertext = mechanism.with(|it| {
            // SAFETY: all arguments outlive the call, and the output buffer is writable for its length.
            output(0, |out, out_length| unsafe {
                encapsulate(self.handle, it, public, template, count, out, out_length, &raw mut key)
            })
        })?;
        Ok((ciphertext, key))
    }

    /// `C_DecapsulateKey`
    ///
    /// # Errors
    /// The module's return code.
    pub fn decapsulate(
        &mut self,
        mechanism: Mechanism<'_>,
        private: Handle,
        ciphertext: &[u8],
        template: &[Attribute<'_>],
    ) -> Result<Handle, Code> {
        let decapsulate = function!(self.list_3_2()?, C_DecapsulateKey);
        let (mut entries, mut key) = (entries(template), 0);
        let (template, count) = (entries.as_mut_ptr(), ulong(entries.len()));
        let (input, length) = bytes!(ciphertext);
        // SAFETY: all arguments outlive the call and are valid for their lengths.
        let code = mechanism.with(|it| unsafe {
            decapsulate(self.handle, it, private, template, count, input, length, &raw mut key)
        });
        check(code).map(|()| key)
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        if let Some(close) = self.list.C_CloseSession {
            // SAFETY: no pointers are passed. An error cannot be handled in `drop`.
            let _code: ck::CK_RV = unsafe { close(self.handle) };
        }
    }
}
