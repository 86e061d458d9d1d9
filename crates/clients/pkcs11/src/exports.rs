//! Exports each function by name, for programs that link against the module or use `dlsym`.
//!
//! The function lists point at the implementations instead of these symbols, which the dynamic
//! linker could resolve to another PKCS#11 module in the same process.

use cryptoki_sys as ck;

use crate::interfaces::LIST_3_2;

macro_rules! export {
    ($($name:ident($($argument:ident: $type:ident),*);)*) => {$(
        #[unsafe(no_mangle)]
        unsafe extern "C" fn $name($($argument: ck::$type),*) -> ck::CK_RV {
            let Some(function) = LIST_3_2.$name else { return ck::CKR_FUNCTION_NOT_SUPPORTED };
            // SAFETY: the same function under the same contract.
            unsafe { function($($argument),*) }
        }
    )*};
}

export! {
    C_Initialize(a: CK_VOID_PTR);
    C_Finalize(a: CK_VOID_PTR);
    C_GetInfo(a: CK_INFO_PTR);
    C_GetSlotList(a: CK_BBOOL, b: CK_SLOT_ID_PTR, c: CK_ULONG_PTR);
    C_GetSlotInfo(a: CK_SLOT_ID, b: CK_SLOT_INFO_PTR);
    C_GetTokenInfo(a: CK_SLOT_ID, b: CK_TOKEN_INFO_PTR);
    C_GetMechanismList(a: CK_SLOT_ID, b: CK_MECHANISM_TYPE_PTR, c: CK_ULONG_PTR);
    C_GetMechanismInfo(a: CK_SLOT_ID, b: CK_MECHANISM_TYPE, c: CK_MECHANISM_INFO_PTR);
    C_InitToken(a: CK_SLOT_ID, b: CK_UTF8CHAR_PTR, c: CK_ULONG, d: CK_UTF8CHAR_PTR);
    C_InitPIN(a: CK_SESSION_HANDLE, b: CK_UTF8CHAR_PTR, c: CK_ULONG);
    C_SetPIN(a: CK_SESSION_HANDLE, b: CK_UTF8CHAR_PTR, c: CK_ULONG, d: CK_UTF8CHAR_PTR,
        e: CK_ULONG);
    C_OpenSession(a: CK_SLOT_ID, b: CK_FLAGS, c: CK_VOID_PTR, d: CK_NOTIFY,
        e: CK_SESSION_HANDLE_PTR);
    C_CloseSession(a: CK_SESSION_HANDLE);
    C_CloseAllSessions(a: CK_SLOT_ID);
    C_GetSessionInfo(a: CK_SESSION_HANDLE, b: CK_SESSION_INFO_PTR);
    C_GetOperationState(a: CK_SESSION_HANDLE, b: CK_BYTE_PTR, c: CK_ULONG_PTR);
    C_SetOperationState(a: CK_SESSION_HANDLE, b: CK_BYTE_PTR, c: CK_ULONG, d: CK_OBJECT_HANDLE,
        e: CK_OBJECT_HANDLE);
    C_Login(a: CK_SESSION_HANDLE, b: CK_USER_TYPE, c: CK_UTF8CHAR_PTR, d: CK_ULONG);
    C_Logout(a: CK_SESSION_HANDLE);
    C_CreateObject(a: CK_SESSION_HANDLE, b: CK_ATTRIBUTE_PTR, c: CK_ULONG, d: CK_OBJECT_HANDLE_PTR);
    C_CopyObject(a: CK_SESSION_HANDLE, b: CK_OBJECT_HANDLE, c: CK_ATTRIBUTE_PTR, d: CK_ULONG,
        e: CK_OBJECT_HANDLE_PTR);
    C_DestroyObject(a: CK_SESSION_HANDLE, b: CK_OBJECT_HANDLE);
    C_GetObjectSize(a: CK_SESSION_HANDLE, b: CK_OBJECT_HANDLE, c: CK_ULONG_PTR);
    C_GetAttributeValue(a: CK_SESSION_HANDLE, b: CK_OBJECT_HANDLE, c: CK_ATTRIBUTE_PTR,
        d: CK_ULONG);
    C_SetAttributeValue(a: CK_SESSION_HANDLE, b: CK_OBJECT_HANDLE, c: CK_ATTRIBUTE_PTR,
        d: CK_ULONG);
    C_FindObjectsInit(a: CK_SESSION_HANDLE, b: CK_ATTRIBUTE_PTR, c: CK_ULONG);
    C_FindObjects(a: CK_SESSION_HANDLE, b: CK_OBJECT_HANDLE_PTR, c: CK_ULONG, d: CK_ULONG_PTR);
    C_FindObjectsFinal(a: CK_SESSION_HANDLE);
    C_EncryptInit(a: CK_SESSION_HANDLE, b: CK_MECHANISM_PTR, c: CK_OBJECT_HANDLE);
    C_Encrypt(a: CK_SESSION_HANDLE, b: CK_BYTE_PTR, c: CK_ULONG, d: CK_BYTE_PTR, e: CK_ULONG_PTR);
    C_EncryptUpdate(a: CK_SESSION_HANDLE, b: CK_BYTE_PTR, c: CK_ULONG, d: CK_BYTE_PTR,
        e: CK_ULONG_PTR);
    C_EncryptFinal(a: CK_SESSION_HANDLE, b: CK_BYTE_PTR, c: CK_ULONG_PTR);
    C_DecryptInit(a: CK_SESSION_HANDLE, b: CK_MECHANISM_PTR, c: CK_OBJECT_HANDLE);
    C_Decrypt(a: CK_SESSION_HANDLE, b: CK_BYTE_PTR, c: CK_ULONG, d: CK_BYTE_PTR, e: CK_ULONG_PTR);
    C_DecryptUpdate(a: CK_SESSION_HANDLE, b: CK_BYTE_PTR, c: CK_ULONG, d: CK_BYTE_PTR,
        e: CK_ULONG_PTR);
    C_DecryptFinal(a: CK_SESSION_HANDLE, b: CK_BYTE_PTR, c: CK_ULONG_PTR);
    C_DigestInit(a: CK_SESSION_HANDLE, b: CK_MECHANISM_PTR);
    C_Digest(a: CK_SESSION_HANDLE, b: CK_BYTE_PTR, c: CK_ULONG, d: CK_BYTE_PTR, e: CK_ULONG_PTR);
    C_DigestUpdate(a: CK_SESSION_HANDLE, b: CK_BYTE_PTR, c: CK_ULONG);
    C_DigestKey(a: CK_SESSION_HANDLE, b: CK_OBJECT_HANDLE);
    C_DigestFinal(a: CK_SESSION_HANDLE, b: CK_BYTE_PTR, c: CK_ULONG_PTR);
    C_SignInit(a: CK_SESSION_HANDLE, b: CK_MECHANISM_PTR, c: CK_OBJECT_HANDLE);
    C_Sign(a: CK_SESSION_HANDLE, b: CK_BYTE_PTR, c: CK_ULONG, d: CK_BYTE_PTR, e: CK_ULONG_PTR);
    C_SignUpdate(a: CK_SESSION_HANDLE, b: CK_BYTE_PTR, c: CK_ULONG);
    C_SignFinal(a: CK_SESSION_HANDLE, b: CK_BYTE_PTR, c: CK_ULONG_PTR);
    C_SignRecoverInit(a: CK_SESSION_HANDLE, b: CK_MECHANISM_PTR, c: CK_OBJECT_HANDLE);
    C_SignRecover(a: CK_SESSION_HANDLE, b: CK_BYTE_PTR, c: CK_ULONG, d: CK_BYTE_PTR,
        e: CK_ULONG_PTR);
    C_VerifyInit(a: CK_SESSION_HANDLE, b: CK_MECHANISM_PTR, c: CK_OBJECT_HANDLE);
    C_Verify(a: CK_SESSION_HANDLE, b: CK_BYTE_PTR, c: CK_ULONG, d: CK_BYTE_PTR, e: CK_ULONG);
    C_VerifyUpdate(a: CK_SESSION_HANDLE, b: CK_BYTE_PTR, c: CK_ULONG);
    C_VerifyFinal(a: CK_SESSION_HANDLE, b: CK_BYTE_PTR, c: CK_ULONG);
    C_VerifyRecoverInit(a: CK_SESSION_HANDLE, b: CK_MECHANISM_PTR, c: CK_OBJECT_HANDLE);
    C_VerifyRecover(a: CK_SESSION_HANDLE, b: CK_BYTE_PTR, c: CK_ULONG, d: CK_BYTE_PTR,
        e: CK_ULONG_PTR);
    C_DigestEncryptUpdate(a: CK_SESSION_HANDLE, b: CK_BYTE_PTR, c: CK_ULONG, d: CK_BYTE_PTR,
        e: CK_ULONG_PTR);
    C_DecryptDigestUpdate(a: CK_SESSION_HANDLE, b: CK_BYTE_PTR, c: CK_ULONG, d: CK_BYTE_PTR,
        e: CK_ULONG_PTR);
    C_SignEncryptUpdate(a: CK_SESSION_HANDLE, b: CK_BYTE_PTR, c: CK_ULONG, d: CK_BYTE_PTR,
        e: CK_ULONG_PTR);
    C_DecryptVerifyUpdate(a: CK_SESSION_HANDLE, b: CK_BYTE_PTR, c: CK_ULONG, d: CK_BYTE_PTR,
        e: CK_ULONG_PTR);
    C_GenerateKey(a: CK_SESSION_HANDLE, b: CK_MECHANISM_PTR, c: CK_ATTRIBUTE_PTR, d: CK_ULONG,
        e: CK_OBJECT_HANDLE_PTR);
    C_GenerateKeyPair(a: CK_SESSION_HANDLE, b: CK_MECHANISM_PTR, c: CK_ATTRIBUTE_PTR, d: CK_ULONG,
        e: CK_ATTRIBUTE_PTR, f: CK_ULONG, g: CK_OBJECT_HANDLE_PTR, h: CK_OBJECT_HANDLE_PTR);
    C_WrapKey(a: CK_SESSION_HANDLE, b: CK_MECHANISM_PTR, c: CK_OBJECT_HANDLE, d: CK_OBJECT_HANDLE,
        e: CK_BYTE_PTR, f: CK_ULONG_PTR);
    C_UnwrapKey(a: CK_SESSION_HANDLE, b: CK_MECHANISM_PTR, c: CK_OBJECT_HANDLE, d: CK_BYTE_PTR,
        e: CK_ULONG, f: CK_ATTRIBUTE_PTR, g: CK_ULONG, h: CK_OBJECT_HANDLE_PTR);
    C_DeriveKey(a: CK_SESSION_HANDLE, b: CK_MECHANISM_PTR, c: CK_OBJECT_HANDLE, d: CK_ATTRIBUTE_PTR,
        e: CK_ULONG, f: CK_OBJECT_HANDLE_PTR);
    C_SeedRandom(a: CK_SESSION_HANDLE, b: CK_BYTE_PTR, c: CK_ULONG);
    C_GenerateRandom(a: CK_SESSION_HANDLE, b: CK_BYTE_PTR, c: CK_ULONG);
    C_GetFunctionStatus(a: CK_SESSION_HANDLE);
    C_CancelFunction(a: CK_SESSION_HANDLE);
    C_WaitForSlotEvent(a: CK_FLAGS, b: CK_SLOT_ID_PTR, c: CK_VOID_PTR);
    C_LoginUser(a: CK_SESSION_HANDLE, b: CK_USER_TYPE, c: CK_UTF8CHAR_PTR, d: CK_ULONG,
        e: CK_UTF8CHAR_PTR, f: CK_ULONG);
    C_SessionCancel(a: CK_SESSION_HANDLE, b: CK_FLAGS);
    C_MessageEncryptInit(a: CK_SESSION_HANDLE, b: CK_MECHANISM_PTR, c: CK_OBJECT_HANDLE);
    C_EncryptMessage(a: CK_SESSION_HANDLE, b: CK_VOID_PTR, c: CK_ULONG, d: CK_BYTE_PTR, e: CK_ULONG,
        f: CK_BYTE_PTR, g: CK_ULONG, h: CK_BYTE_PTR, i: CK_ULONG_PTR);
    C_EncryptMessageBegin(a: CK_SESSION_HANDLE, b: CK_VOID_PTR, c: CK_ULONG, d: CK_BYTE_PTR,
        e: CK_ULONG);
    C_EncryptMessageNext(a: CK_SESSION_HANDLE, b: CK_VOID_PTR, c: CK_ULONG, d: CK_BYTE_PTR,
        e: CK_ULONG, f: CK_BYTE_PTR, g: CK_ULONG_PTR, h: CK_FLAGS);
    C_MessageEncryptFinal(a: CK_SESSION_HANDLE);
    C_MessageDecryptInit(a: CK_SESSION_HANDLE, b: CK_MECHANISM_PTR, c: CK_OBJECT_HANDLE);
    C_DecryptMessage(a: CK_SESSION_HANDLE, b: CK_VOID_PTR, c: CK_ULONG, d: CK_BYTE_PTR, e: CK_ULONG,
        f: CK_BYTE_PTR, g: CK_ULONG, h: CK_BYTE_PTR, i: CK_ULONG_PTR);
    C_DecryptMessageBegin(a: CK_SESSION_HANDLE, b: CK_VOID_PTR, c: CK_ULONG, d: CK_BYTE_PTR,
        e: CK_ULONG);
    C_DecryptMessageNext(a: CK_SESSION_HANDLE, b: CK_VOID_PTR, c: CK_ULONG, d: CK_BYTE_PTR,
        e: CK_ULONG, f: CK_BYTE_PTR, g: CK_ULONG_PTR, h: CK_FLAGS);
    C_MessageDecryptFinal(a: CK_SESSION_HANDLE);
    C_MessageSignInit(a: CK_SESSION_HANDLE, b: CK_MECHANISM_PTR, c: CK_OBJECT_HANDLE);
    C_SignMessage(a: CK_SESSION_HANDLE, b: CK_VOID_PTR, c: CK_ULONG, d: CK_BYTE_PTR, e: CK_ULONG,
        f: CK_BYTE_PTR, g: CK_ULONG_PTR);
    C_SignMessageBegin(a: CK_SESSION_HANDLE, b: CK_VOID_PTR, c: CK_ULONG);
    C_SignMessageNext(a: CK_SESSION_HANDLE, b: CK_VOID_PTR, c: CK_ULONG, d: CK_BYTE_PTR,
        e: CK_ULONG, f: CK_BYTE_PTR, g: CK_ULONG_PTR);
    C_MessageSignFinal(a: CK_SESSION_HANDLE);
    C_MessageVerifyInit(a: CK_SESSION_HANDLE, b: CK_MECHANISM_PTR, c: CK_OBJECT_HANDLE);
    C_VerifyMessage(a: CK_SESSION_HANDLE, b: CK_VOID_PTR, c: CK_ULONG, d: CK_BYTE_PTR, e: CK_ULONG,
        f: CK_BYTE_PTR, g: CK_ULONG);
    C_VerifyMessageBegin(a: CK_SESSION_HANDLE, b: CK_VOID_PTR, c: CK_ULONG);
    C_VerifyMessageNext(a: CK_SESSION_HANDLE, b: CK_VOID_PTR, c: CK_ULONG, d: CK_BYTE_PTR,
        e: CK_ULONG, f: CK_BYTE_PTR, g: CK_ULONG);
    C_MessageVerifyFinal(a: CK_SESSION_HANDLE);
    C_EncapsulateKey(a: CK_SESSION_HANDLE, b: CK_MECHANISM_PTR, c: CK_OBJECT_HANDLE,
        d: CK_ATTRIBUTE_PTR, e: CK_ULONG, f: CK_BYTE_PTR, g: CK_ULONG_PTR, h: CK_OBJECT_HANDLE_PTR);
    C_DecapsulateKey(a: CK_SESSION_HANDLE, b: CK_MECHANISM_PTR, c: CK_OBJECT_HANDLE,
        d: CK_ATTRIBUTE_PTR, e: CK_ULONG, f: CK_BYTE_PTR, g: CK_ULONG, h: CK_OBJECT_HANDLE_PTR);
    C_VerifySignatureInit(a: CK_SESSION_HANDLE, b: CK_MECHANISM_PTR, c: CK_OBJECT_HANDLE,
        d: CK_BYTE_PTR, e: CK_ULONG);
    C_VerifySignature(a: CK_SESSION_HANDLE, b: CK_BYTE_PTR, c: CK_ULONG);
    C_VerifySignatureUpdate(a: CK_SESSION_HANDLE, b: CK_BYTE_PTR, c: CK_ULONG);
    C_VerifySignatureFinal(a: CK_SESSION_HANDLE);
    C_GetSessionValidationFlags(a: CK_SESSION_HANDLE, b: CK_SESSION_VALIDATION_FLAGS_TYPE,
        c: CK_FLAGS_PTR);
    C_AsyncComplete(a: CK_SESSION_HANDLE, b: CK_UTF8CHAR_PTR, c: CK_ASYNC_DATA_PTR);
    C_AsyncGetID(a: CK_SESSION_HANDLE, b: CK_UTF8CHAR_PTR, c: CK_ULONG_PTR);
    C_AsyncJoin(a: CK_SESSION_HANDLE, b: CK_UTF8CHAR_PTR, c: CK_ULONG, d: CK_BYTE_PTR, e: CK_ULONG);
    C_WrapKeyAuthenticated(a: CK_SESSION_HANDLE, b: CK_MECHANISM_PTR, c: CK_OBJECT_HANDLE,
        d: CK_OBJECT_HANDLE, e: CK_BYTE_PTR, f: CK_ULONG, g: CK_BYTE_PTR, h: CK_ULONG_PTR);
    C_UnwrapKeyAuthenticated(a: CK_SESSION_HANDLE, b: CK_MECHANISM_PTR, c: CK_OBJECT_HANDLE,
        d: CK_BYTE_PTR, e: CK_ULONG, f: CK_ATTRIBUTE_PTR, g: CK_ULONG, h: CK_BYTE_PTR, i: CK_ULONG,
        j: CK_OBJECT_HANDLE_PTR);
}
