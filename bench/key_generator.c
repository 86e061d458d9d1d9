/* An application for bench/catch_up_memory.py: key_generator MODULE PIN KEYS THREADS. It generates AES token keys with the
 * attributes that KMS gives the material of a symmetric key. */
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "application.h"

static atomic_long remaining;

static void *generate(void *unused) {
    CK_SESSION_HANDLE session = open_session();
    CK_MECHANISM mechanism = {CKM_AES_KEY_GEN, NULL, 0};
    CK_BBOOL yes = CK_TRUE, no = CK_FALSE;
    CK_ULONG bytes = 32;

    for (long number; (number = remaining--) > 0;) {
        char label[128], id[64];
        snprintf(label, sizeof label, "arn:aws:kms:us-east-1:111122223333:key/%018d%018ld", getpid(), number);
        snprintf(id, sizeof id, "kms-%016d%016ld", getpid(), number);
        CK_ATTRIBUTE template[] = {
            {CKA_LABEL, label, strlen(label)}, {CKA_ID, id, strlen(id)}, {CKA_VALUE_LEN, &bytes, sizeof bytes},
            {CKA_TOKEN, &yes, 1}, {CKA_SENSITIVE, &yes, 1}, {CKA_EXTRACTABLE, &no, 1}, {CKA_ENCRYPT, &yes, 1}, {CKA_DECRYPT, &yes, 1},
            {CKA_SIGN, &no, 1}, {CKA_VERIFY, &no, 1}, {CKA_WRAP, &no, 1}, {CKA_UNWRAP, &no, 1}, {CKA_DERIVE, &no, 1},
        };
        CK_OBJECT_HANDLE key;
        CALL(C_GenerateKey, session, &mechanism, template, sizeof template / sizeof *template, &key);
    }
    return unused;
}

int main(int count, char **arguments) {
    if (count != 5) errx(2, "usage: key_generator MODULE PIN KEYS THREADS");
    log_in(arguments[1], arguments[2]);
    remaining = atol(arguments[3]);

    int thread_count = atoi(arguments[4]);
    pthread_t threads[thread_count];
    for (int index = 0; index < thread_count; index++) {
        if (pthread_create(&threads[index], NULL, generate, NULL)) errx(1, "cannot start a thread");
    }
    for (int index = 0; index < thread_count; index++) pthread_join(threads[index], NULL);
    return 0;
}
