/* SoftHSM2 with the fault that FAULT names. Each C_Login appends its process and user to the file LOGINS. */
#include <dlfcn.h>
#include <p11-kit/pkcs11.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static CK_FUNCTION_LIST *real, faulty;

static int has(const char *fault) { return getenv("FAULT") && !strcmp(getenv("FAULT"), fault); }

/* As NetHSM's library: one session is logged in, AES keys are generic secrets with only CBC, and every
   failed login has the same code. "nethsm-locked" is locked, and "nethsm-unlocking" is so only for the login.
   "nethsm-alike" is another vendor's device with these habits, and "nethsm-lost" is one that disappears during the login. */
static int is_nethsm(void) { return getenv("FAULT") && !strncmp(getenv("FAULT"), "nethsm", 6); }
static CK_SESSION_HANDLE login_session;

static CK_RV slot_info(CK_SLOT_ID slot, CK_SLOT_INFO *info) {
    CK_RV result = real->C_GetSlotInfo(slot, info);
    if (has("nethsm-locked") || (has("nethsm-lost") && login_session)) info->flags &= ~CKF_TOKEN_PRESENT;
    return result;
}

static CK_RV token_info(CK_SLOT_ID slot, CK_TOKEN_INFO *info) {
    while (has("hang")) pause();
    CK_RV result = real->C_GetTokenInfo(slot, info);
    if (is_nethsm() && !has("nethsm-alike") && !has("nethsm-lost")) {
        memcpy(info->manufacturerID, "Nitrokey GmbH                   ", sizeof info->manufacturerID);
        memcpy(info->model, "NetHSM          ", sizeof info->model);
    }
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
    if (has("busy")) return CKR_SESSION_COUNT;
    if (has("log-full")) return CKR_DEVICE_MEMORY;
    login_session = session;
    CK_RV result = has("nethsm-lost") || has("nethsm-unlocking") ? CKR_DEVICE_ERROR : real->C_Login(session, user, pin, length);
    return result && is_nethsm() ? CKR_USER_TYPE_INVALID : result;
}

static CK_RV attributes(CK_SESSION_HANDLE session, CK_OBJECT_HANDLE object, CK_ATTRIBUTE *wanted, CK_ULONG count) {
    CK_RV result = real->C_GetAttributeValue(session, object, wanted, count);
    CK_KEY_TYPE *type = wanted->type == CKA_KEY_TYPE ? wanted->pValue : NULL;
    if (is_nethsm() && type && *type == CKK_AES) *type = CKK_GENERIC_SECRET;
    return result;
}

static CK_RV refusal(CK_SESSION_HANDLE session, CK_MECHANISM *mechanism) {
    if (has("busy-later")) return mechanism->mechanism == CKM_AES_GCM ? CKR_SESSION_COUNT : CKR_MECHANISM_INVALID;
    if (!is_nethsm()) return CKR_OK;
    if (mechanism->mechanism == CKM_AES_GCM) return CKR_MECHANISM_INVALID;
    return session == login_session ? CKR_OK : CKR_USER_NOT_LOGGED_IN;
}

static CK_RV encrypt_init(CK_SESSION_HANDLE session, CK_MECHANISM *mechanism, CK_OBJECT_HANDLE key) {
    CK_RV result = refusal(session, mechanism);
    return result ? result : real->C_EncryptInit(session, mechanism, key);
}

static CK_RV decrypt_init(CK_SESSION_HANDLE session, CK_MECHANISM *mechanism, CK_OBJECT_HANDLE key) {
    CK_RV result = refusal(session, mechanism);
    return result ? result : real->C_DecryptInit(session, mechanism, key);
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
    faulty.C_GetSlotInfo = slot_info;
    faulty.C_Login = login;
    faulty.C_GetAttributeValue = attributes;
    faulty.C_EncryptInit = encrypt_init;
    faulty.C_DecryptInit = decrypt_init;
    faulty.C_Decrypt = decrypt;
    *list = &faulty;
    return result;
}
