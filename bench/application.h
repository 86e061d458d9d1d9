/* What the benchmarks' PKCS#11 applications share. Any failure ends the program. */
#include <dlfcn.h>
#include <err.h>
#include <p11-kit/pkcs11.h>
#include <string.h>

#define CALL(function, ...) check(#function, module->function(__VA_ARGS__))

static CK_FUNCTION_LIST_PTR module;
static CK_SLOT_ID slot;

static void check(const char *function, CK_RV code) {
    if (code != CKR_OK) errx(1, "%s returned 0x%lx", function, code);
}

static CK_SESSION_HANDLE open_session(void) {
    CK_SESSION_HANDLE session;
    CALL(C_OpenSession, slot, CKF_SERIAL_SESSION | CKF_RW_SESSION, NULL, NULL, &session);
    return session;
}

static CK_SESSION_HANDLE log_in(const char *path, char *pin) {
    void *library = dlopen(path, RTLD_NOW);
    if (!library) errx(2, "%s", dlerror());
    check("C_GetFunctionList", ((CK_C_GetFunctionList)dlsym(library, "C_GetFunctionList"))(&module));

    /* SoftHSM2 lists an empty token after its own. */
    CK_SLOT_ID slots[2];
    CALL(C_Initialize, &(CK_C_INITIALIZE_ARGS){.flags = CKF_OS_LOCKING_OK});
    CALL(C_GetSlotList, CK_TRUE, slots, &(CK_ULONG){2});
    slot = slots[0];

    CK_SESSION_HANDLE session = open_session();
    CALL(C_Login, session, CKU_USER, (CK_UTF8CHAR_PTR)pin, strlen(pin));
    return session;
}
