/* cryptoki LABEL [SECONDS]: signs with a P-256 key through the PKCS#11 DLL, or measures the rate. Structures are p11-kit's. */
#include "check.h"
#include <p11-kit/pkcs11.h>

_Static_assert(sizeof(CK_ULONG) == 4 && sizeof(CK_ATTRIBUTE) == 16, "the Windows ABI");

static CK_FUNCTION_LIST *module;
static CK_SESSION_HANDLE session;
static CK_OBJECT_HANDLE key;
static Bytes digest, signature;

static void sign(void) {
    signature.length = sizeof signature.data;
    OK(module->C_SignInit(session, &(CK_MECHANISM){CKM_ECDSA, NULL, 0}, key));
    OK(module->C_Sign(session, digest.data, digest.length, signature.data, &signature.length));
}

static CK_OBJECT_HANDLE find(CK_OBJECT_CLASS class, char *label) {
    CK_ATTRIBUTE filter[] = {{CKA_CLASS, &class, sizeof class}, {CKA_LABEL, label, strlen(label)}};
    CK_OBJECT_HANDLE found[2];
    CK_ULONG count;
    OK(module->C_FindObjectsInit(session, filter, 2));
    OK(module->C_FindObjects(session, found, 2, &count));
    OK(module->C_FindObjectsFinal(session));
    EXPECT(1, count);
    return found[0];
}

static void use_aes_key(CK_BBOOL token) {
    CK_ULONG length = 32, type = 0;
    CK_OBJECT_HANDLE aes;
    CK_ATTRIBUTE template[] = {{CKA_VALUE_LEN, &length, sizeof length}, {CKA_TOKEN, &token, 1}, {CKA_LABEL, "aes", 3}};
    OK(module->C_GenerateKey(session, &(CK_MECHANISM){CKM_AES_KEY_GEN, NULL, 0}, template, 3, &aes));
    EXPECT(aes, find(CKO_SECRET_KEY, "aes"));
    CK_ATTRIBUTE wanted[] = {{CKA_KEY_TYPE, &type, sizeof type}, {CKA_VALUE, NULL, 0}};
    EXPECT(CKR_ATTRIBUTE_SENSITIVE, module->C_GetAttributeValue(session, aes, wanted, 2));
    ASSERT(type == CKK_AES && wanted[0].ulValueLen == 4 && wanted[1].ulValueLen == CK_UNAVAILABLE_INFORMATION);

    CK_GCM_PARAMS parameters = {digest.data, 12, 96, digest.data, 5, 128};
    CK_MECHANISM gcm = {CKM_AES_GCM, &parameters, sizeof parameters};
    Bytes text = {.length = sizeof text.data};
    OK(module->C_EncryptInit(session, &gcm, aes));
    OK(module->C_Encrypt(session, digest.data, digest.length, text.data, &text.length));
    EXPECT(digest.length + 16, text.length);
    OK(module->C_DecryptInit(session, &gcm, aes));
    OK(module->C_Decrypt(session, text.data, text.length, text.data, &text.length));
    ASSERT(equal(text, digest));
    OK(module->C_DestroyObject(session, aes));
    EXPECT(CKR_OBJECT_HANDLE_INVALID, module->C_GetAttributeValue(session, aes, wanted, 1));
}

int wmain(int argc, wchar_t **argv) {
    char label[64], *pin = getenv("CASEMATE_PIN");
    HMODULE library = LoadLibraryA("casemate_pkcs11.dll");
    ASSERT(argc > 1 && pin && library);
    snprintf(label, sizeof label, "%ls", argv[1]);
    digest = load(L"digest");
    CK_C_GetFunctionList get_functions = (void *)GetProcAddress(library, "C_GetFunctionList");
    OK(get_functions(&module));
    OK(module->C_Initialize(&(CK_C_INITIALIZE_ARGS){.flags = CKF_OS_LOCKING_OK}));
    OK(module->C_OpenSession(0, CKF_SERIAL_SESSION | CKF_RW_SESSION, NULL, NULL, &session));
    OK(module->C_Login(session, CKU_USER, (BYTE *)pin, strlen(pin)));
    key = find(CKO_PRIVATE_KEY, label);
    if (argc > 2) {
        measure(sign, argv[2]);
    } else {
        sign();
        save(L"signature", signature);
        use_aes_key(CK_FALSE);
        use_aes_key(CK_TRUE);
        EXPECT(CKR_OBJECT_HANDLE_INVALID, module->C_DestroyObject(session, 12345));
    }
    OK(module->C_Finalize(NULL));
    return !FreeLibrary(library);
}
