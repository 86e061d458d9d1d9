/* An application for bench/jobs.py: jobs MODULE PIN JOB SECONDS. It repeats one job, and prints how many it has done, the
 * seconds that they took, and its own CPU seconds. With 0 seconds, it does the job once, as a short-lived process would. */
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#include "application.h"

#define COUNT(array) (sizeof(array) / sizeof *(array))
#define SET(attribute) {attribute, &yes, 1}

enum { LISTED_KEYS = 30, SMALL = 1 << 10, MEDIUM = 16 << 10, LARGE = 1 << 20 };

static CK_BBOOL yes = CK_TRUE;
static CK_OBJECT_CLASS secret_key = CKO_SECRET_KEY, private_key = CKO_PRIVATE_KEY;
static CK_MECHANISM key_wrap = {CKM_AES_KEY_WRAP, NULL, 0};
static CK_SESSION_HANDLE session;
static CK_OBJECT_HANDLE key;
static CK_BYTE wrapped[40], input[LARGE], output[LARGE + 1024];
static char *pin;

static CK_OBJECT_HANDLE find(CK_OBJECT_CLASS *class, char *label) {
    CK_ATTRIBUTE filter[] = {{CKA_CLASS, class, sizeof *class}, {CKA_LABEL, label, strlen(label)}};
    CK_OBJECT_HANDLE handle;
    CK_ULONG found;
    CALL(C_FindObjectsInit, session, filter, COUNT(filter));
    CALL(C_FindObjects, session, &handle, 1, &found);
    CALL(C_FindObjectsFinal, session);
    if (!found) errx(1, "there is no key %s", label);
    return handle;
}

static void generate_pair(char *label, CK_OBJECT_HANDLE pair[2]) {
    CK_BYTE p256[] = {6, 8, 0x2a, 0x86, 0x48, 0xce, 0x3d, 3, 1, 7};
    CK_ATTRIBUTE public[] = {SET(CKA_TOKEN), {CKA_EC_PARAMS, p256, sizeof p256}};
    CK_ATTRIBUTE private[] = {SET(CKA_TOKEN), SET(CKA_PRIVATE), SET(CKA_SIGN), {CKA_LABEL, label, strlen(label)}};
    CK_MECHANISM generate = {CKM_EC_KEY_PAIR_GEN, NULL, 0};
    CALL(C_GenerateKeyPair, session, &generate, public, COUNT(public), private, COUNT(private), &pair[0], &pair[1]);
}

static void sign(CK_OBJECT_HANDLE signer) {
    CALL(C_SignInit, session, &(CK_MECHANISM){CKM_ECDSA, NULL, 0}, signer);
    CALL(C_Sign, session, input, 32, output, &(CK_ULONG){sizeof output});
}

/* Asks for the length first, as most programs do. */
static void read_attribute(CK_OBJECT_HANDLE object, CK_ATTRIBUTE_TYPE type) {
    CK_ATTRIBUTE attribute = {type, NULL, 0};
    CALL(C_GetAttributeValue, session, object, &attribute, 1);
    attribute.pValue = output;
    CALL(C_GetAttributeValue, session, object, &attribute, 1);
}

static void encrypt_with(CK_MECHANISM mechanism, CK_OBJECT_HANDLE with, CK_ULONG length) {
    CALL(C_EncryptInit, session, &mechanism, with);
    CALL(C_Encrypt, session, input, length, output, &(CK_ULONG){sizeof output});
}

static CK_OBJECT_HANDLE unwrap_key(bool is_sensitive) {
    CK_KEY_TYPE aes = CKK_AES;
    CK_BBOOL sensitive = is_sensitive;
    CK_ATTRIBUTE attributes[] = {
        {CKA_CLASS, &secret_key, sizeof secret_key}, {CKA_KEY_TYPE, &aes, sizeof aes}, {CKA_SENSITIVE, &sensitive, 1}, SET(CKA_ENCRYPT)};
    CK_OBJECT_HANDLE unwrapped;
    CALL(C_UnwrapKey, session, &key_wrap, key, wrapped, sizeof wrapped, attributes, COUNT(attributes), &unwrapped);
    return unwrapped;
}

static void prepare(void) {
    CK_ULONG bytes = 32;
    CK_ATTRIBUTE attributes[] = {SET(CKA_TOKEN), SET(CKA_PRIVATE), SET(CKA_SENSITIVE), SET(CKA_EXTRACTABLE), SET(CKA_ENCRYPT), SET(CKA_WRAP),
                                 SET(CKA_UNWRAP), {CKA_VALUE_LEN, &bytes, sizeof bytes}, {CKA_LABEL, "aes", 3}};
    CALL(C_GenerateKey, session, &(CK_MECHANISM){CKM_AES_KEY_GEN, NULL, 0}, attributes, COUNT(attributes), &key);

    for (int number = 0; number < LISTED_KEYS; number++) {
        char label[16];
        snprintf(label, sizeof label, "key-%d", number);
        generate_pair(label, (CK_OBJECT_HANDLE[2]){});
    }
}

static void wrap(void) { CALL(C_WrapKey, session, &key_wrap, key, key, wrapped, &(CK_ULONG){sizeof wrapped}); }

static void wrap_after_query(void) {
    CALL(C_WrapKey, session, &key_wrap, key, key, NULL, &(CK_ULONG){0});
    wrap();
}

static void unwrap(void) { CALL(C_DestroyObject, session, unwrap_key(false)); }

static void envelope(void) {
    CK_OBJECT_HANDLE data_key = unwrap_key(true);
    encrypt_with((CK_MECHANISM){CKM_AES_CBC, input, 16}, data_key, SMALL);
    CALL(C_DestroyObject, session, data_key);
}

static void generated_envelope(void) {
    CK_ULONG bytes = 32;
    CK_ATTRIBUTE attributes[] = {SET(CKA_SENSITIVE), SET(CKA_ENCRYPT), {CKA_VALUE_LEN, &bytes, sizeof bytes}};
    CK_OBJECT_HANDLE data_key;
    CALL(C_GenerateKey, session, &(CK_MECHANISM){CKM_AES_KEY_GEN, NULL, 0}, attributes, COUNT(attributes), &data_key);
    encrypt_with((CK_MECHANISM){CKM_AES_ECB, NULL, 0}, data_key, SMALL);
    CALL(C_DestroyObject, session, data_key);
}

/* What `p11tool --list-privkeys` does for each key. */
static void list(void) {
    for (int number = 0; number < LISTED_KEYS; number++) {
        char label[16];
        snprintf(label, sizeof label, "key-%d", number);
        read_attribute(find(&private_key, label), CKA_EC_PARAMS);

        CALL(C_CloseSession, session);
        session = open_session();
        CALL(C_Login, session, CKU_USER, (CK_UTF8CHAR_PTR)pin, strlen(pin));
    }
}

static void sign_once(void) { sign(find(&private_key, "key-0")); }

static void new_pair(void) {
    CK_OBJECT_HANDLE pair[2];
    generate_pair("new", pair);
    read_attribute(pair[0], CKA_EC_PARAMS);
    read_attribute(pair[0], CKA_EC_POINT);
    sign(pair[1]);
}

static void ecb(void) { encrypt_with((CK_MECHANISM){CKM_AES_ECB, NULL, 0}, key, MEDIUM); }

static void ctr(void) {
    struct { CK_ULONG bits; CK_BYTE block[16]; } counter = {.bits = 128};
    encrypt_with((CK_MECHANISM){CKM_AES_CTR, &counter, sizeof counter}, key, MEDIUM);
}

static void large(void) {
    struct { CK_BYTE *iv; CK_ULONG iv_bytes, iv_bits; CK_BYTE *aad; CK_ULONG aad_bytes, tag_bits; } gcm = {(CK_BYTE *)"a fixed test", 12, 96, NULL, 0, 128};
    encrypt_with((CK_MECHANISM){CKM_AES_GCM, &gcm, sizeof gcm}, key, LARGE);
}

static const struct {
    const char *name;
    void (*run)(void);
    bool uses_aes_key;
} JOBS[] = {
    {"prepare", prepare, false}, {"envelope", envelope, true}, {"list", list, false}, {"sign-once", sign_once, false},
    {"new-pair", new_pair, false}, {"wrap", wrap, true}, {"wrap-after-query", wrap_after_query, true}, {"unwrap", unwrap, true},
    {"ecb", ecb, true}, {"ctr", ctr, true}, {"large", large, true}, {"generated-envelope", generated_envelope, false},
};

static double seconds(clockid_t clock) {
    struct timespec now;
    clock_gettime(clock, &now);
    return now.tv_sec + now.tv_nsec / 1e9;
}

int main(int count, char **arguments) {
    if (count != 5) errx(2, "usage: jobs MODULE PIN JOB SECONDS");
    size_t job = 0;
    while (strcmp(JOBS[job].name, arguments[3]))
        if (++job == COUNT(JOBS)) errx(2, "there is no job %s", arguments[3]);
    double duration = atof(arguments[4]), launched = seconds(CLOCK_MONOTONIC);

    pin = arguments[2];
    session = log_in(arguments[1], pin);
    if (JOBS[job].uses_aes_key) {
        key = find(&secret_key, "aes");
        wrap();
    }

    double began = duration ? seconds(CLOCK_MONOTONIC) : launched, cpu = duration ? seconds(CLOCK_PROCESS_CPUTIME_ID) : 0;
    long done = 0;
    do {
        JOBS[job].run();
        done++;
    } while (seconds(CLOCK_MONOTONIC) < began + duration);

    CALL(C_CloseSession, session);
    CALL(C_Finalize, NULL);
    printf("%ld %f %f\n", done, seconds(CLOCK_MONOTONIC) - began, seconds(CLOCK_PROCESS_CPUTIME_ID) - cpu);
    return 0;
}
