/* Signs a short message with the RSA key labelled "private": sign MODULE PIN MESSAGE_FILE SIGNATURE_FILE
   With one argument, it only loads that library. */
#include <dlfcn.h>
#include <gnu/libc-version.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <casemate/cryptoki.h>

#define REQUIRE(condition) do { if (!(condition)) { fprintf(stderr, "failed: %s\n", #condition); exit(1); } } while (0)
#define CALL(call) REQUIRE(p11->call == CKR_OK)

int main(int argc, char **argv) {
    REQUIRE(argc == 2 || argc == 5);
    void *module = dlopen(argv[1], RTLD_NOW);
    if (!module) { fprintf(stderr, "%s\n", dlerror()); return 1; }
    if (argc == 2) return 0;
    CK_C_GetFunctionList get_function_list = (CK_C_GetFunctionList)dlsym(module, "C_GetFunctionList");
    CK_FUNCTION_LIST *p11;
    REQUIRE(get_function_list && get_function_list(&p11) == CKR_OK);

    CK_SLOT_ID slot;
    CK_SESSION_HANDLE session;
    CK_OBJECT_HANDLE key;
    CK_ULONG count = 1;
    CK_ATTRIBUTE label = {CKA_LABEL, "private", 7};
    CALL(C_Initialize(NULL));
    CALL(C_GetSlotList(CK_TRUE, &slot, &count));
    CALL(C_OpenSession(slot, CKF_SERIAL_SESSION, NULL, NULL, &session));
    CALL(C_Login(session, CKU_USER, (CK_UTF8CHAR *)argv[2], strlen(argv[2])));
    CALL(C_FindObjectsInit(session, &label, 1));
    CALL(C_FindObjects(session, &key, 1, &count));
    CALL(C_FindObjectsFinal(session));
    REQUIRE(count == 1);

    CK_BYTE message[4096], signature[512];
    CK_ULONG length = sizeof signature;
    CK_MECHANISM mechanism = {CKM_SHA256_RSA_PKCS, NULL, 0};
    FILE *input = fopen(argv[3], "rb"), *output = fopen(argv[4], "wb");
    REQUIRE(input && output);
    CALL(C_SignInit(session, &mechanism, key));
    CALL(C_Sign(session, message, fread(message, 1, sizeof message, input), signature, &length));
    REQUIRE(fwrite(signature, 1, length, output) == length && fclose(output) == 0);
    CALL(C_Finalize(NULL));
    printf("glibc %s\n", gnu_get_libc_version());
    return 0;
}
