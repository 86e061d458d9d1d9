/* A source that behaves as AWS CloudHSM was measured to: Casemate's module in the cloudhsm profile, which has AWS's
 * numbers and key forms, less what AWS refuses. Wraps that nobody has measured are refused too. */
#include <dlfcn.h>
#include <p11-kit/pkcs11.h>
#include <stddef.h>

enum { RSA_AES_KEY_WRAP = 0x1054 };

static CK_FUNCTION_LIST *real, limited;

static CK_RV wrap_key(CK_SESSION_HANDLE session, CK_MECHANISM *mechanism, CK_OBJECT_HANDLE wrapping_key, CK_OBJECT_HANDLE key,
                      CK_BYTE *wrapped, CK_ULONG *length) {
    if (mechanism->mechanism != CKM_RSA_PKCS_OAEP && mechanism->mechanism != RSA_AES_KEY_WRAP)
        return CKR_MECHANISM_INVALID;
    return real->C_WrapKey(session, mechanism, wrapping_key, key, wrapped, length);
}

static CK_RV create_object(CK_SESSION_HANDLE session, CK_ATTRIBUTE *template, CK_ULONG count, CK_OBJECT_HANDLE *object) {
    for (CK_ULONG n = 0; n < count; n++) {
        if (template[n].type == CKA_PRIVATE && !*(CK_BBOOL *)template[n].pValue)
            return CKR_ATTRIBUTE_VALUE_INVALID;
    }
    return real->C_CreateObject(session, template, count, object);
}

CK_RV C_GetFunctionList(CK_FUNCTION_LIST **list) {
    void *library = dlopen("./libcloudhsm_pkcs11.so", RTLD_NOW | RTLD_LOCAL);
    CK_C_GetFunctionList get = library == NULL ? NULL : (CK_C_GetFunctionList)dlsym(library, "C_GetFunctionList");
    if (get == NULL || get(&real) != CKR_OK)
        return CKR_GENERAL_ERROR;
    limited = *real;
    limited.C_WrapKey = wrap_key;
    limited.C_CreateObject = create_object;
    *list = &limited;
    return CKR_OK;
}
