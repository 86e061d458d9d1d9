/* A program that starts while every HSM is away: the module loads, the slot and its token are there, and what needs an
 * HSM says so at the deadline. When the HSM comes, all of it works, without a restart; when it goes again, the log gets
 * one line, and one more when it is back, however many calls failed between. What was begun before goes on.
 * What the program abandoned in the outage does not block its session.
 * $KILL and $START are commands; $LOG_FILE is the log of the configuration, whose deadline is $DEADLINE_MS. */
#include "abi.h"

#include <signal.h>
#include <time.h>

enum { BYTES = 600000, SLOTS_MAX = 8 };

static struct CK_FUNCTION_LIST_3_0 *p11;

static double now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return (double)time.tv_sec * 1e3 + (double)time.tv_nsec / 1e6;
}

static void run(const char *name) {
    if (system(from_environment(name)) != 0)
        die("$%s failed", name);
}

/* How many lines of the log have `text` in them; with NULL, how many there are. */
static int logged(const char *text) {
    FILE *file = fopen(from_environment("LOG_FILE"), "r");
    char line[4096];
    int count = 0;
    while (file != NULL && fgets(line, sizeof line, file) != NULL)
        count += text == NULL || strstr(line, text) != NULL;
    if (file != NULL)
        fclose(file);
    return count;
}

static void at_the_deadline(CK_RV code, double began) {
    double deadline = atof(from_environment("DEADLINE_MS")), took = now() - began;
    WANT(code, CKR_DEVICE_ERROR);
    if (took < deadline / 2 || took > deadline + 3000) /* never for ever, and not before it was tried */
        die("a call took %.0f ms of a deadline of %.0f ms", took, deadline);
    checks++;
}

/* The slots are the same ones, whatever becomes of the HSM. */
static void same_slots(void) {
    static CK_SLOT_ID first[SLOTS_MAX];
    static CK_ULONG known = 0;
    CK_SLOT_ID slots[SLOTS_MAX];
    CK_ULONG count = SLOTS_MAX;
    OK(p11->C_GetSlotList(CK_TRUE, slots, &count));
    if (known == 0) {
        memcpy(first, slots, sizeof first);
        known = count;
    }
    THAT(count > 0 && count == known && memcmp(first, slots, count * sizeof *slots) == 0);
}

static void restart(void) {
    same_slots();
    run("KILL");
    same_slots();
    run("START");
    same_slots();
}

static CK_OBJECT_HANDLE make_secret(CK_SESSION_HANDLE session, CK_MECHANISM_TYPE type) {
    CK_MECHANISM make = {type, NULL, 0};
    CK_ULONG length = 32;
    CK_ATTRIBUTE template[] = {{CKA_VALUE_LEN, &length, sizeof length}, {CKA_TOKEN, &no, 1}};
    CK_OBJECT_HANDLE key = CK_INVALID_HANDLE;
    OK(p11->C_GenerateKey(session, &make, template, 2, &key));
    return key;
}

/* The HSM is killed and started after each part of a ciphertext, two MACs and a digest: they become what they are in one piece. Of the
 * CMAC each part goes to the HSM at once, with the state of the part before. */
static void what_was_begun_goes_on(CK_SESSION_HANDLE session) {
    static const CK_ULONG ends[] = {300007, BYTES};
    static CK_BYTE text[BYTES], parts[BYTES], whole[BYTES];
    CK_SESSION_HANDLE other = open_session(p11);
    CK_OBJECT_HANDLE aes = make_secret(session, CKM_AES_KEY_GEN), secret = make_secret(session, CKM_GENERIC_SECRET_KEY_GEN);
    CK_BYTE iv[16] = {7}, cmacs[2][16], hmacs[2][32], digests[2][32];
    CK_MECHANISM cbc = {CKM_AES_CBC, iv, sizeof iv}, cmac = {CKM_AES_CMAC, NULL, 0}, hmac = {CKM_SHA256_HMAC, NULL, 0};
    CK_MECHANISM sha256 = {CKM_SHA256, NULL, 0};
    CK_ULONG written = 0, length;
    for (size_t i = 0; i < BYTES; i++)
        text[i] = (CK_BYTE)(i * 7 / 5);
    OK(p11->C_EncryptInit(session, &cbc, aes));
    OK(p11->C_SignInit(session, &cmac, aes));
    OK(p11->C_SignInit(other, &hmac, secret));
    OK(p11->C_DigestInit(session, &sha256));
    for (CK_ULONG part = 0, at = 0; part < 2; at = ends[part++]) {
        CK_ULONG bytes = ends[part] - at;
        length = BYTES - written;
        OK(p11->C_EncryptUpdate(session, text + at, bytes, parts + written, &length));
        written += length;
        OK(p11->C_SignUpdate(session, text + at, bytes));
        OK(p11->C_SignUpdate(other, text + at, bytes));
        OK(p11->C_DigestUpdate(session, text + at, bytes));
        restart();
    }
    length = BYTES - written;
    OK(p11->C_EncryptFinal(session, parts + written, &length));
    THAT(written + length == BYTES);
    OK(p11->C_SignFinal(session, cmacs[0], &(CK_ULONG){16}));
    OK(p11->C_SignFinal(other, hmacs[0], &(CK_ULONG){32}));
    OK(p11->C_DigestFinal(session, digests[0], &(CK_ULONG){32}));

    length = BYTES;
    OK(p11->C_EncryptInit(session, &cbc, aes));
    OK(p11->C_Encrypt(session, text, BYTES, whole, &length));
    THAT(length == BYTES && memcmp(parts, whole, BYTES) == 0);
    OK(p11->C_SignInit(session, &cmac, aes));
    OK(p11->C_Sign(session, text, BYTES, cmacs[1], &(CK_ULONG){16}));
    THAT(memcmp(cmacs[0], cmacs[1], 16) == 0);
    OK(p11->C_SignInit(session, &hmac, secret));
    OK(p11->C_Sign(session, text, BYTES, hmacs[1], &(CK_ULONG){32}));
    THAT(memcmp(hmacs[0], hmacs[1], 32) == 0);
    OK(p11->C_DigestInit(session, &sha256));
    OK(p11->C_Digest(session, text, BYTES, digests[1], &(CK_ULONG){32}));
    THAT(memcmp(digests[0], digests[1], 32) == 0);
}

/* Starts an operation of each kind, and expects `code` from each. */
static void begin_each_kind(CK_SESSION_HANDLE session, CK_OBJECT_HANDLE aes, CK_RV code) {
    CK_MECHANISM ecb = {CKM_AES_ECB, NULL, 0}, cmac = {CKM_AES_CMAC, NULL, 0}, gcm = {CKM_AES_GCM, NULL, 0};
    WANT(p11->C_FindObjectsInit(session, NULL, 0), code);
    WANT(p11->C_DigestInit(session, &(CK_MECHANISM){CKM_SHA256, NULL, 0}), code);
    WANT(p11->C_SignInit(session, &cmac, aes), code);
    WANT(p11->C_VerifyInit(session, &cmac, aes), code);
    WANT(p11->C_EncryptInit(session, &ecb, aes), code);
    WANT(p11->C_DecryptInit(session, &ecb, aes), code);
    WANT(p11->C_MessageEncryptInit(session, &gcm, aes), code);
    WANT(p11->C_MessageDecryptInit(session, &gcm, aes), code);
}

int main(void) {
    void *library;
    signal(SIGPIPE, SIG_DFL); /* a library must not let its program die of a connection that broke */
    run("KILL");
    p11 = load(&library);
    OK(initialize(p11));
    CK_TOKEN_INFO token;
    CK_SLOT_INFO slot;
    CK_MECHANISM_INFO mechanism;
    CK_ULONG count = 0;
    same_slots();
    OK(p11->C_GetSlotInfo(first_slot(p11), &slot));
    THAT(slot.flags & CKF_TOKEN_PRESENT);
    OK(p11->C_GetTokenInfo(first_slot(p11), &token));
    THAT(token.flags & CKF_TOKEN_INITIALIZED);
    OK(p11->C_GetMechanismList(first_slot(p11), NULL, &count));
    THAT(count > 40);
    OK(p11->C_GetMechanismInfo(first_slot(p11), CKM_ECDSA, &mechanism));
    CK_SESSION_HANDLE session = open_session(p11);
    double began = now();
    at_the_deadline(log_in(p11, session), began);
    CK_BYTE random[8], digest[32] = {1}, signature[64];
    CK_OBJECT_HANDLE pair[2];
    CK_MECHANISM sha256 = {CKM_SHA256, NULL, 0};
    OK(p11->C_DigestInit(session, &sha256)); /* digests are made here */
    count = sizeof digest;
    OK(p11->C_Digest(session, random, 0, digest, &count));
    began = now();
    at_the_deadline(p11->C_GenerateRandom(session, random, sizeof random), began);
    THAT(logged(NULL) == 1 && logged("no HSM can be reached") == 1);

    run("START");
    OK(log_in(p11, session));
    make_pair(p11, session, &pair[0], &pair[1]);
    OK(sign(p11, session, pair[1], digest, signature));
    THAT(logged(NULL) == 2 && logged("the cluster is reachable again") == 1);

    CK_SESSION_HANDLE abandoned = open_session(p11), patient = open_session(p11), idle = open_session(p11);
    CK_OBJECT_HANDLE aes = make_secret(session, CKM_AES_KEY_GEN), found[8];
    begin_each_kind(abandoned, aes, CKR_OK);
    begin_each_kind(patient, aes, CKR_OK);
    begin_each_kind(idle, aes, CKR_OK);
    run("KILL");
    for (int call = 0; call < 2; call++) {
        began = now();
        at_the_deadline(p11->C_FindObjects(call == 0 ? abandoned : patient, found, 8, &count), began);
    }
    THAT(logged(NULL) == 3);
    run("START");
    begin_each_kind(abandoned, aes, CKR_OK);
    begin_each_kind(abandoned, aes, CKR_OPERATION_ACTIVE);
    begin_each_kind(idle, aes, CKR_OPERATION_ACTIVE);
    OK(p11->C_FindObjects(patient, found, 3, &count));
    THAT(count == 3 && found[2] == aes);
    OK(p11->C_FindObjectsFinal(patient));
    /* The log-in, the session and its key are as they were. */
    OK(sign(p11, session, pair[1], digest, signature));
    OK(verify(p11, session, pair[0], digest, signature));
    THAT(logged(NULL) == 4 && logged("the cluster is reachable again") == 2);
    what_was_begun_goes_on(session);
    OK(p11->C_Finalize(NULL));
    unload(library);
    return done("away");
}
