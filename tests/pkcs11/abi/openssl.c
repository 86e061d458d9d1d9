/* The OpenSSL provider and engine as a program sees them: generation, references, threads, fork, ASYNC jobs and unloading. */
#define OPENSSL_SUPPRESS_DEPRECATED
#include <openssl/async.h>
#include <openssl/engine.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/provider.h>
#include <openssl/rsa.h>
#include <poll.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>

enum { THREADS = 4, JOBS = 16, BYTES_MAX = 512, TIMEOUT_MS = 60000 };
static const unsigned char MESSAGE[] = "a message";
static atomic_int checks;

#define CHECK(condition) check(condition, __LINE__, #condition)
static void check(bool holds, int line, const char *text) {
    checks++;
    if (holds) return;
    fprintf(stderr, "FAILED: line %d: %s\n", line, text);
    ERR_print_errors_fp(stderr);
    _Exit(1);
}

/* Empties the error stack, and returns whether an error had this text. */
static bool has_failed_with(const char *text) {
    bool is_found = false;
    const char *data;
    while (ERR_get_error_all(NULL, NULL, NULL, &data, NULL)) is_found |= strstr(data, text) != NULL;
    return is_found;
}

static EVP_PKEY *generate(const char *algorithm, const char *uri) {
    EVP_PKEY *key = NULL;
    EVP_PKEY_CTX *context = EVP_PKEY_CTX_new_from_name(NULL, algorithm, "provider=casemate");
    CHECK(context && EVP_PKEY_keygen_init(context) == 1);
    CHECK(strcmp(algorithm, "EC") || EVP_PKEY_CTX_set_group_name(context, "P-256") == 1);
    CHECK(!uri || EVP_PKEY_CTX_ctrl_str(context, "pkcs11_uri", uri) == 1);
    EVP_PKEY_generate(context, &key);
    EVP_PKEY_CTX_free(context);
    return key;
}

static EVP_PKEY *reread(EVP_PKEY *key, bool is_private) {
    BIO *file = BIO_new(BIO_s_mem());
    CHECK(is_private ? PEM_write_bio_PrivateKey(file, key, NULL, NULL, 0, NULL, NULL) : PEM_write_bio_PUBKEY(file, key));
    char *text;
    long length = BIO_get_mem_data(file, &text);
    BIO *copy = BIO_new_mem_buf(text, (int)length);
    EVP_PKEY *again = is_private ? PEM_read_bio_PrivateKey(copy, NULL, NULL, NULL) : PEM_read_bio_PUBKEY(copy, NULL, NULL, NULL);
    BIO_free(copy);
    BIO_free(file);
    return again;
}

static bool is_in_hsm(EVP_PKEY *key) { return !strcmp(OSSL_PROVIDER_get0_name(EVP_PKEY_get0_provider(key)), "casemate"); }

struct pair {
    EVP_PKEY *private_half, *public_half;
};

static int signs(void *argument) {
    struct pair *pair = argument;
    unsigned char signature[BYTES_MAX];
    size_t length = sizeof signature;
    EVP_MD_CTX *signing = EVP_MD_CTX_new(), *verifying = EVP_MD_CTX_new();
    bool is_valid = EVP_DigestSignInit(signing, NULL, NULL, NULL, pair->private_half) == 1 &&
                    EVP_DigestSign(signing, signature, &length, MESSAGE, sizeof MESSAGE) == 1 &&
                    EVP_DigestVerifyInit(verifying, NULL, NULL, NULL, pair->public_half) == 1 &&
                    EVP_DigestVerify(verifying, signature, length, MESSAGE, sizeof MESSAGE) == 1;
    EVP_MD_CTX_free(signing);
    EVP_MD_CTX_free(verifying);
    return is_valid;
}

static void *sign_often(void *pair) {
    for (int round = 0; round < 10; round++) CHECK(signs(pair));
    return NULL;
}

static void threads_share_a_key(struct pair *pair) {
    pthread_t threads[THREADS];
    for (int at = 0; at < THREADS; at++) CHECK(!pthread_create(&threads[at], NULL, sign_often, pair));
    for (int at = 0; at < THREADS; at++) CHECK(!pthread_join(threads[at], NULL));
}

static void a_short_buffer_is_not_overrun(EVP_PKEY *key) {
    size_t length = 8;
    unsigned char *signature = malloc(length);
    EVP_MD_CTX *signing = EVP_MD_CTX_new();
    CHECK(EVP_DigestSignInit(signing, NULL, NULL, NULL, key) == 1);
    CHECK(EVP_DigestSign(signing, signature, &length, MESSAGE, sizeof MESSAGE) != 1 && has_failed_with("too small"));
    EVP_MD_CTX_free(signing);
    free(signature);
}

/* OpenSSL 3.0 lets a program sign one whole message after another in a context. Later releases refuse the second. */
static void a_second_message_is_not_appended(struct pair *pair) {
    EVP_MD_CTX *signing = EVP_MD_CTX_new(), *verifying = EVP_MD_CTX_new();
    CHECK(EVP_DigestSignInit(signing, NULL, NULL, NULL, pair->private_half) == 1);
    for (int round = 0; round < 2; round++) {
        unsigned char signature[BYTES_MAX];
        size_t length = sizeof signature;
        bool has_signed = EVP_DigestSign(signing, signature, &length, MESSAGE, sizeof MESSAGE) == 1;
        CHECK(has_signed || round > 0);
        CHECK(EVP_DigestVerifyInit(verifying, NULL, NULL, NULL, pair->public_half) == 1);
        CHECK(!has_signed || EVP_DigestVerify(verifying, signature, length, MESSAGE, sizeof MESSAGE) == 1);
    }
    ERR_clear_error();
    EVP_MD_CTX_free(signing);
    EVP_MD_CTX_free(verifying);
}

static struct pollfd descriptor_of(ASYNC_WAIT_CTX *wait) {
    size_t count = 0;
    struct pollfd answer = {.events = POLLIN};
    CHECK(ASYNC_WAIT_CTX_get_all_fds(wait, NULL, &count) && count == 1);
    CHECK(ASYNC_WAIT_CTX_get_all_fds(wait, &answer.fd, &count));
    return answer;
}

/* A job that is never resumed leaks OpenSSL's objects, so this runs in a child. */
static void an_abandoned_job_leaves_no_answer(struct pair *pair) {
    EVP_PKEY *other_key = generate("EC", "pkcs11:object=abandoned");
    struct pair other = {other_key, other_key};
    ASYNC_JOB *abandoned = NULL, *job = NULL;
    ASYNC_WAIT_CTX *wait = ASYNC_WAIT_CTX_new();
    int result = 0, status;
    CHECK(ASYNC_start_job(&abandoned, wait, &result, signs, &other, sizeof other) == ASYNC_PAUSE);
    struct pollfd answer = descriptor_of(wait);
    CHECK(poll(&answer, 1, TIMEOUT_MS) == 1);

    while ((status = ASYNC_start_job(&job, wait, &result, signs, pair, sizeof *pair)) == ASYNC_PAUSE) CHECK(poll(&answer, 1, TIMEOUT_MS) == 1);
    CHECK(status == ASYNC_FINISH && result == 1);

    /* The worker answers after the wait context has been freed. */
    CHECK(ASYNC_start_job(&job, wait, &result, signs, pair, sizeof *pair) == ASYNC_PAUSE);
    ASYNC_WAIT_CTX_free(wait);
    CHECK(signs(pair));
}

/* All jobs are paused at once, and each has its answer when its descriptor is readable. */
static void jobs_pause(struct pair *pair) {
    ASYNC_JOB *jobs[JOBS] = {};
    ASYNC_WAIT_CTX *waits[JOBS];
    int result = 0;
    for (int at = 0; at < JOBS; at++) waits[at] = ASYNC_WAIT_CTX_new();

    for (int round = 0; round < 2; round++) {
        for (int at = 0; at < JOBS; at++) CHECK(ASYNC_start_job(&jobs[at], waits[at], &result, signs, pair, sizeof *pair) == ASYNC_PAUSE);
        for (int at = 0; at < JOBS; at++) {
            struct pollfd answer = descriptor_of(waits[at]);
            CHECK(poll(&answer, 1, TIMEOUT_MS) == 1);
            CHECK(ASYNC_start_job(&jobs[at], waits[at], &result, signs, pair, sizeof *pair) == ASYNC_FINISH && result == 1);
            CHECK(poll(&answer, 1, 0) == 0);
        }
    }
    for (int at = 0; at < JOBS; at++) ASYNC_WAIT_CTX_free(waits[at]);
}

/* HAProxy forbids its workers new threads, and a job's stack is too small for a login. */
static void a_job_blocks_without_threads(struct pair *pair) {
    CHECK(!setrlimit(RLIMIT_NPROC, &(struct rlimit){0, 0}) && (getuid() || !setuid(65534)));
    ASYNC_JOB *job = NULL;
    int result = 0;
    CHECK(ASYNC_start_job(&job, ASYNC_WAIT_CTX_new(), &result, signs, pair, sizeof *pair) == ASYNC_FINISH && result == 1);
}

static void in_child(void (*action)(struct pair *), struct pair *pair) {
    pid_t child = fork();
    if (!child) {
        clearenv();
        action(pair);
        _Exit(0);
    }
    int status;
    CHECK(waitpid(child, &status, 0) == child && status == 0);
    CHECK(signs(pair));
}

static void rereads(struct pair *pair) { CHECK(signs(&(struct pair){reread(pair->private_half, true), pair->public_half})); }

static void uses(const char *algorithm) {
    EVP_PKEY *generated = generate(algorithm, "pkcs11:object=generated");
    CHECK(generated != NULL);
    struct pair pair = {reread(generated, true), reread(generated, false)};
    CHECK(pair.private_half && is_in_hsm(pair.private_half) && !is_in_hsm(pair.public_half));
    CHECK(EVP_PKEY_eq(pair.private_half, pair.public_half) == 1 && EVP_PKEY_eq(pair.public_half, generated) == 1);
    CHECK(signs(&(struct pair){generated, generated}) && !ERR_peek_error());

    threads_share_a_key(&pair);
    a_short_buffer_is_not_overrun(generated);
    if (!strcmp(algorithm, "ED25519")) a_second_message_is_not_appended(&pair);
    jobs_pause(&pair);
    in_child(jobs_pause, &pair);
    in_child(a_job_blocks_without_threads, &pair);
    in_child(an_abandoned_job_leaves_no_answer, &pair);
    in_child(rereads, &pair);

    EVP_PKEY_free(pair.private_half);
    EVP_PKEY_free(pair.public_half);
    EVP_PKEY_free(generated);
}

static void other_keys_stay_in_software(void) {
    EVP_PKEY *key = EVP_EC_gen("P-256"), *again = reread(key, true);
    CHECK(!is_in_hsm(key) && !is_in_hsm(again) && signs(&(struct pair){again, key}));
    EVP_PKEY_free(key);
    EVP_PKEY_free(again);
}

int main(void) {
    CHECK(!setenv("CASEMATE_PIN", getenv("PIN"), 1));
    OSSL_PROVIDER *provider = OSSL_PROVIDER_load(NULL, "casemate");
    CHECK(provider != NULL);
    other_keys_stay_in_software();
    CHECK(!generate("EC", NULL) && has_failed_with("pkcs11_uri"));
    uses("EC");
    uses("ED25519");
    EVP_PKEY *generated = generate("EC", "pkcs11:object=for-engine"), *public_half = reread(generated, false);
    EVP_PKEY_free(generated);
    CHECK(OSSL_PROVIDER_unload(provider));

    for (int round = 0; round < 2; round++) {
        ENGINE *engine = ENGINE_by_id("casemate");
        CHECK(engine && ENGINE_init(engine) && ENGINE_set_default(engine, ENGINE_METHOD_ALL));
        EVP_PKEY *key = ENGINE_load_private_key(engine, "pkcs11:object=for-engine", NULL, NULL);
        CHECK(!ENGINE_load_private_key(engine, "pkcs11:object=none", NULL, NULL) && has_failed_with("no such key"));
        CHECK(ENGINE_finish(engine) && ENGINE_remove(engine) && ENGINE_free(engine));
        CHECK(key && signs(&(struct pair){key, public_half}));
        other_keys_stay_in_software();
        EVP_PKEY_free(key);
    }
    EVP_PKEY_free(public_half);
    printf("openssl: %d checks\n", checks);
}
