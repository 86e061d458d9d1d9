/* An application for bench/regression.py: signer MODULE PIN. It generates a P-256 token key, and then signs one digest for each byte
 * of standard input, which it echoes. */
#include <dlfcn.h>
#include <p11-kit/pkcs11.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define CALL(function, ...) check(#function, module->function(__VA_ARGS__))

static void check(const char *function, CK_RV code) {
    if (code == CKR_OK) return;
    fprintf(stderr, "%s returned 0x%lx\n", function, code);
    exit(1);
}

int main(int count, char **arguments) {
    void *library = count == 3 ? dlopen(arguments[1], RTLD_NOW) : NULL;
    if (!library) {
        fprintf(stderr, "%s\n", count == 3 ? dlerror() : "usage: signer MODULE PIN");
        return 2;
    }
    CK_FUNCTION_LIST_PTR module;
    check("C_GetFunctionList", ((CK_C_GetFunctionList)dlsym(library, "C_GetFunctionList"))(&module));

    CK_SLOT_ID slot;
    CK_ULONG slots = 1;
    CK_SESSION_HANDLE session;
    CALL(C_Initialize, NULL);
    CALL(C_GetSlotList, CK_TRUE, &slot, &slots);
    CALL(C_OpenSession, slot, CKF_SERIAL_SESSION | CKF_RW_SESSION, NULL, NULL, &session);
    CALL(C_Login, session, CKU_USER, (CK_UTF8CHAR_PTR)arguments[2], strlen(arguments[2]));

    CK_BYTE p256[] = {6, 8, 0x2a, 0x86, 0x48, 0xce, 0x3d, 3, 1, 7};
    CK_BBOOL yes = CK_TRUE;
    CK_ATTRIBUTE public[] = {{CKA_EC_PARAMS, p256, sizeof p256}}, private[] = {{CKA_TOKEN, &yes, 1}, {CKA_SIGN, &yes, 1}};
    CK_MECHANISM generate = {CKM_EC_KEY_PAIR_GEN, NULL, 0}, ecdsa = {CKM_ECDSA, NULL, 0};
    CK_OBJECT_HANDLE public_key, private_key;
    CALL(C_GenerateKeyPair, session, &generate, public, 1, private, 2, &public_key, &private_key);

    for (char byte; read(0, &byte, 1) == 1;) {
        CK_BYTE digest[32] = {1}, signature[64];
        CK_ULONG length = sizeof signature;
        CALL(C_SignInit, session, &ecdsa, private_key);
        CALL(C_Sign, session, digest, sizeof digest, signature, &length);
        if (write(1, &byte, 1) != 1) return 1;
    }
    return 0;
}
