/* SoftHSM2 with the fault that FAULT names. Each C_Login appends its process and user to the file LOGINS. */
#include <dlfcn.h>
#include <p11-kit/pkcs11.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static CK_FUNCTION_LIST *real, faulty;

static int has(const char *fault) { return getenv("FAULT") && !strcmp(getenv("FAULT"), fault); }

static CK_RV token_info(CK_SLOT_ID slot, CK_TOKEN_INFO *info) {
    while (has("hang")) pause();
    CK_RV result = real->C_GetTokenInfo(slot, info);
    if (has("final-try")) info->flags |= CKF_USER_PIN_FINAL_TRY;
    if (has("locked")) info->flags |= CKF_USER_PIN_LOCKED;
    return result;
}

static CK_RV login(CK_SESSION_HANDLE session, CK_USER_TYPE user, CK_UTF8CHAR *pin, CK_ULONG length) {
    FILE *logins = fopen(getenv("LOGINS"), "a");
    fprintf(logins, "%d %d\n", (int)getpid(), (int)getuid());
    fclose(logins);
    puts("libraries print to standard output");
    fflush(stdout);
    if (has("crash")) abort();
    if (has("removed")) return CKR_DEVICE_REMOVED;
    return real->C_Login(session, user, pin, length);
}

static CK_RV decrypt(CK_SESSION_HANDLE session, CK_BYTE *in, CK_ULONG length, CK_BYTE *out, CK_ULONG *out_length) {
    CK_RV result = real->C_Decrypt(session, in, length, out, out_length);
    if (has("garbage") && out) out[0] ^= 1;
    return result;
}

CK_RV C_GetFunctionList(CK_FUNCTION_LIST **list) {
    CK_C_GetFunctionList get = dlsym(dlopen("/usr/lib/softhsm/libsofthsm2.so", RTLD_NOW | RTLD_DEEPBIND), "C_GetFunctionList");
    CK_RV result = get(&real);
    faulty = *real;
    faulty.C_GetTokenInfo = token_info;
    faulty.C_Login = login;
    faulty.C_Decrypt = decrypt;
    *list = &faulty;
    return result;
}
