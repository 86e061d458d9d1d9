/* A program written for AWS CloudHSM's library: its header names, library name, mechanisms and calling conventions.
 * Results are compared with OpenSSL's. */
#include "abi.h"
#include "casemate_pkcs11.h"
#include "cloudhsm_pkcs11_vendor_defs.h"

#include <openssl/evp.h>
#include <openssl/kdf.h>

#define COUNT(array) (sizeof(array) / sizeof *(array))
#define REF(value) &(value), sizeof(value)

typedef struct {
    CK_BYTE at[5000];
    CK_ULONG length;
} bytes;

static struct CK_FUNCTION_LIST_3_0 *p11;
static CK_SESSION_HANDLE session;
static CK_OBJECT_HANDLE aes;
static CK_BYTE secret[32], text[100], aad[] = "header", iv[16] = {9, 8, 7};
static CK_OBJECT_CLASS secret_key = CKO_SECRET_KEY;
static CK_KEY_TYPE generic = CKK_GENERIC_SECRET;
static CK_ULONG derived_length = 48;
/* The last entry is for derivation only. */
static CK_ATTRIBUTE readable[] = {{CKA_CLASS, REF(secret_key)}, {CKA_KEY_TYPE, REF(generic)}, {CKA_SENSITIVE, REF(no)},
                                  {CKA_EXTRACTABLE, REF(yes)}, {CKA_VALUE_LEN, REF(derived_length)}};

static bytes of(const void *from, CK_ULONG length) {
    bytes out = {.length = length};
    memcpy(out.at, from, length);
    return out;
}

static int same(bytes a, bytes b) { return a.length == b.length && memcmp(a.at, b.at, a.length) == 0; }

static CK_OBJECT_HANDLE import(CK_KEY_TYPE type, CK_BYTE *value, CK_ULONG length, CK_BBOOL sensitive) {
    CK_ATTRIBUTE template[] = {{CKA_CLASS, REF(secret_key)}, {CKA_KEY_TYPE, REF(type)}, {CKA_VALUE, value, length},
                               {CKA_ENCRYPT, REF(yes)}, {CKA_DECRYPT, REF(yes)}, {CKA_WRAP, REF(yes)}, {CKA_UNWRAP, REF(yes)},
                               {CKA_DERIVE, REF(yes)}, {CKA_SENSITIVE, REF(sensitive)}};
    CK_OBJECT_HANDLE key;
    OK(p11->C_CreateObject(session, template, COUNT(template), &key));
    return key;
}

static bytes attribute(CK_OBJECT_HANDLE key, CK_ATTRIBUTE_TYPE type) {
    bytes out;
    CK_ATTRIBUTE wanted = {type, out.at, sizeof out.at};
    OK(p11->C_GetAttributeValue(session, key, &wanted, 1));
    out.length = wanted.ulValueLen;
    return out;
}

/* Queries the length first, and offers no more than that. */
static bytes single_part(CK_C_EncryptInit init, CK_C_Encrypt run, CK_MECHANISM *mechanism, CK_OBJECT_HANDLE key, bytes in) {
    bytes out = {0};
    OK(init(session, mechanism, key));
    OK(run(session, in.at, in.length, NULL, &out.length));
    OK(run(session, in.at, in.length, out.at, &out.length));
    return out;
}
#define ENCRYPT(...) single_part(p11->C_EncryptInit, p11->C_Encrypt, __VA_ARGS__)
#define DECRYPT(...) single_part(p11->C_DecryptInit, p11->C_Decrypt, __VA_ARGS__)
#define SIGN(...) single_part(p11->C_SignInit, p11->C_Sign, __VA_ARGS__)

static bytes multi_part(CK_C_EncryptUpdate update, CK_C_EncryptFinal final, bytes in, CK_ULONG step) {
    bytes out = {0};
    CK_ULONG length = 0;
    for (CK_ULONG at = 0; at < in.length; at += step, out.length += length) {
        CK_ULONG part = in.length - at < step ? in.length - at : step;
        OK(update(session, in.at + at, part, NULL, &length));
        OK(update(session, in.at + at, part, out.at + out.length, &length));
    }
    OK(final(session, NULL, &length));
    OK(final(session, out.at + out.length, &length));
    out.length += length;
    return out;
}

/* Wraps the first bytes of `text` as a key, and checks that it unwraps. */
static bytes wrap(CK_MECHANISM *mechanism, CK_ULONG length) {
    bytes out = {0};
    CK_OBJECT_HANDLE key = import(CKK_GENERIC_SECRET, text, length, CK_TRUE);
    OK(p11->C_WrapKey(session, mechanism, aes, key, NULL, &out.length));
    OK(p11->C_WrapKey(session, mechanism, aes, key, out.at, &out.length));
    OK(p11->C_UnwrapKey(session, mechanism, aes, out.at, out.length, readable, 4, &key));
    THAT(same(attribute(key, CKA_VALUE), of(text, length)));
    return out;
}

static bytes derive(CK_MECHANISM mechanism, CK_OBJECT_HANDLE base, CK_ULONG attributes) {
    CK_OBJECT_HANDLE key;
    OK(p11->C_DeriveKey(session, &mechanism, base, readable, attributes, &key));
    return attribute(key, CKA_VALUE);
}

static CK_RV verifies(CK_MECHANISM *mechanism, CK_OBJECT_HANDLE key, bytes data, bytes signature) {
    OK(p11->C_VerifyInit(session, mechanism, key));
    return p11->C_Verify(session, data.at, data.length, signature.at, signature.length);
}

static bytes padded(CK_ULONG length) {
    bytes out = of(text, length + 8 - length % 8);
    memset(out.at + length, (int)(out.length - length), out.length - length);
    return out;
}

static bytes openssl_encrypt(const EVP_CIPHER *cipher, CK_BYTE *key, CK_BYTE *nonce, bytes in) {
    bytes out;
    int length, rest, gcm = cipher == EVP_aes_256_gcm();
    EVP_CIPHER_CTX *context = EVP_CIPHER_CTX_new();
    THAT(EVP_EncryptInit(context, cipher, key, nonce));
    EVP_CIPHER_CTX_set_padding(context, 0);
    THAT(!gcm || EVP_EncryptUpdate(context, NULL, &length, aad, sizeof aad));
    THAT(EVP_EncryptUpdate(context, out.at, &length, in.at, (int)in.length) && EVP_EncryptFinal(context, out.at + length, &rest));
    THAT(!gcm || EVP_CIPHER_CTX_ctrl(context, EVP_CTRL_GCM_GET_TAG, 16, out.at + length));
    EVP_CIPHER_CTX_free(context);
    out.length = (CK_ULONG)(length + 16 * gcm);
    return out;
}

static bytes openssl_kdf(const char *name, const OSSL_PARAM *parameters) {
    bytes out = {.length = derived_length};
    EVP_KDF *kdf = EVP_KDF_fetch(NULL, name, NULL);
    EVP_KDF_CTX *context = EVP_KDF_CTX_new(kdf);
    THAT(EVP_KDF_derive(context, out.at, out.length, parameters) == 1);
    EVP_KDF_CTX_free(context);
    EVP_KDF_free(kdf);
    return out;
}

static bytes openssl_counter_kdf(char *mac, char *label, bytes context, int with_length) {
    OSSL_PARAM primitive = strcmp(mac, "HMAC") == 0 ? OSSL_PARAM_construct_utf8_string("digest", "SHA256", 0)
                                                    : OSSL_PARAM_construct_utf8_string("cipher", "AES-256-CBC", 0);
    OSSL_PARAM parameters[] = {OSSL_PARAM_utf8_string("mac", mac, 4), primitive, OSSL_PARAM_octet_string("key", secret, 32),
                               OSSL_PARAM_octet_string("salt", label, strlen(label)),
                               OSSL_PARAM_octet_string("info", context.at, context.length),
                               OSSL_PARAM_int("use-l", &with_length), OSSL_PARAM_END};
    return openssl_kdf("KBKDF", parameters);
}

static void gcm_prepends_the_iv(void) {
    CK_GCM_PARAMS parameters = {NULL, 0, 0, aad, sizeof aad, 128};
    CK_MECHANISM mechanism = {CKM_CLOUDHSM_AES_GCM, REF(parameters)};
    bytes plain = of(text, 33), outputs[] = {ENCRYPT(&mechanism, aes, plain), wrap(&mechanism, 33)};
    THAT(memcmp(outputs[0].at, outputs[1].at, 12) != 0);
    for (bytes *out = outputs; out < outputs + 2; out++) {
        THAT(same(of(out->at + 12, out->length - 12), openssl_encrypt(EVP_aes_256_gcm(), secret, out->at, plain)));
        THAT(same(DECRYPT(&mechanism, aes, *out), plain));
        out->at[0] ^= 1;
        OK(p11->C_DecryptInit(session, &mechanism, aes));
        WANT(p11->C_Decrypt(session, out->at, out->length, out->at, &out->length), CKR_ENCRYPTED_DATA_INVALID);
    }
}

static void gcm_fills_the_zeroed_iv(void) {
    CK_BYTE zeros[12] = {0}, nonce[12] = {0};
    CK_GCM_PARAMS parameters = {nonce, 12, 0, aad, sizeof aad, 128};
    CK_MECHANISM mechanism = {CKM_AES_GCM, REF(parameters)};
    bytes plain = of(text, 33), out;
    for (int way = 0; way < 3; way++) {
        memset(nonce, 0, 12);
        if (way == 2) {
            OK(p11->C_EncryptInit(session, &mechanism, aes));
            out = multi_part(p11->C_EncryptUpdate, p11->C_EncryptFinal, plain, 7);
        } else {
            out = way ? wrap(&mechanism, 33) : ENCRYPT(&mechanism, aes, plain);
        }
        THAT(memcmp(nonce, zeros, 12) != 0);
        THAT(same(out, openssl_encrypt(EVP_aes_256_gcm(), secret, nonce, plain)));
        THAT(same(DECRYPT(&mechanism, aes, out), plain));
    }
    /* A buffer that still holds the previous IV must never cause its reuse. */
    THAT(!same(ENCRYPT(&mechanism, aes, plain), out));
}

static void key_wraps(void) {
    CK_BYTE standard[8];
    memset(standard, 0xa6, 8);
    CK_MECHANISM none = {CKM_CLOUDHSM_AES_KEY_WRAP_NO_PAD, REF(standard)}, pkcs5 = {CKM_CLOUDHSM_AES_KEY_WRAP_PKCS5_PAD, NULL, 0},
                 zero = {CKM_CLOUDHSM_AES_KEY_WRAP_ZERO_PAD, NULL, 0};
    for (CK_ULONG length = 15; length <= 24; length++) {
        bytes wrapped = wrap(&pkcs5, length), plain = of(text, length);
        THAT(same(wrapped, openssl_encrypt(EVP_aes_256_wrap(), secret, NULL, padded(length))));
        THAT(same(wrapped, ENCRYPT(&pkcs5, aes, plain)) && same(DECRYPT(&pkcs5, aes, wrapped), plain));
        wrapped = wrap(&zero, length);
        THAT(same(wrapped, openssl_encrypt(EVP_aes_256_wrap_pad(), secret, NULL, plain)) && same(wrapped, ENCRYPT(&zero, aes, plain)));
    }
    bytes out = wrap(&none, 32);
    THAT(same(out, openssl_encrypt(EVP_aes_256_wrap(), secret, NULL, of(text, 32))));
    CK_OBJECT_HANDLE key;
    WANT(p11->C_UnwrapKey(session, &pkcs5, aes, out.at, out.length, readable, 4, &key), CKR_WRAPPED_KEY_INVALID);
    standard[0] = 0;
    WANT(p11->C_UnwrapKey(session, &none, aes, out.at, out.length, readable, 4, &key), CKR_MECHANISM_PARAM_INVALID);
}

static void counter_kdf(void) {
    CK_SP800_108_COUNTER_FORMAT counter = {32};
    CK_SP800_108_DKM_LENGTH_FORMAT length = {SP800_108_DKM_LENGTH_SUM_OF_KEYS, 32};
    CK_PRF_DATA_PARAM named[] = {{SP800_108_COUNTER_FORMAT, REF(counter)}, {SP800_108_DKM_FORMAT, REF(length)},
                                 {SP800_108_PRF_LABEL, "label", 5}, {SP800_108_PRF_CONTEXT, text, 8}};
    CK_PRF_DATA_PARAM ordered[] = {{CK_SP800_108_ITERATION_VARIABLE, REF(counter)}, {CK_SP800_108_BYTE_ARRAY, "label", 6},
                                   {CK_SP800_108_BYTE_ARRAY, text, 8}, {CK_SP800_108_DKM_LENGTH, REF(length)}};
    CK_SP800_108_KDF_PARAMS parameters = {.prftype = CKM_SHA256_HMAC, .ulNumberOfDataParams = 4, .pDataParams = named};
    CK_MECHANISM mechanism = {CKM_SP800_108_COUNTER_KDF, REF(parameters)};
    THAT(same(derive(mechanism, aes, 5), openssl_counter_kdf("HMAC", "label", of(text, 8), 1)));
    parameters = (CK_SP800_108_KDF_PARAMS){CKM_AES_CMAC, 4, ordered};
    THAT(same(derive(mechanism, aes, 5), openssl_counter_kdf("CMAC", "label", of(text, 8), 1)));
    CK_PRF_DATA_PARAM invalid[] = {{99, text, 1}, {CK_SP800_108_DKM_LENGTH, text, 1}, {CK_SP800_108_BYTE_ARRAY, NULL, 1}, named[2]};
    for (size_t n = 0; n < COUNT(invalid); n++) {
        CK_OBJECT_HANDLE key;
        ordered[3] = invalid[n];
        WANT(p11->C_DeriveKey(session, &mechanism, aes, readable, 5, &key), CKR_MECHANISM_PARAM_INVALID);
    }
}

static void pair(CK_MECHANISM_TYPE type, CK_ATTRIBUTE domain, CK_OBJECT_HANDLE *public, CK_OBJECT_HANDLE *private) {
    CK_ATTRIBUTE outside[] = {domain, {CKA_VERIFY, REF(yes)}}, inside[] = {{CKA_SIGN, REF(yes)}, {CKA_DERIVE, REF(yes)}};
    OK(p11->C_GenerateKeyPair(session, &(CK_MECHANISM){type, NULL, 0}, outside, 2, inside, 2, public, private));
}

static void x963_kdf(void) {
    CK_OBJECT_HANDLE public, private;
    pair(CKM_EC_KEY_PAIR_GEN, (CK_ATTRIBUTE){CKA_EC_PARAMS, "\x06\x05\x2b\x81\x04\x00\x22", 7}, &public, &private);
    bytes point = attribute(public, CKA_EC_POINT);
    CK_ECDH1_DERIVE_PARAMS ecdh = {CKD_NULL, 0, NULL, point.length - 2, point.at + 2};
    CK_MECHANISM mechanism = {CKM_ECDH1_DERIVE, REF(ecdh)};
    bytes shared = derive(mechanism, private, 4);
    char *digests[] = {"SHA1", "SHA224", "SHA256", "SHA384", "SHA512"};
    CK_ULONG kdfs[] = {CKD_CLOUDHSM_X963_SHA1_KDF, CKD_CLOUDHSM_X963_SHA224_KDF, CKD_CLOUDHSM_X963_SHA256_KDF,
                       CKD_CLOUDHSM_X963_SHA384_KDF, CKD_CLOUDHSM_X963_SHA512_KDF};
    for (size_t n = 0; n < COUNT(kdfs); n++) {
        ecdh.kdf = kdfs[n];
        OSSL_PARAM parameters[] = {OSSL_PARAM_construct_utf8_string("digest", digests[n], 0),
                                   OSSL_PARAM_octet_string("key", shared.at, shared.length), OSSL_PARAM_END};
        THAT(same(derive(mechanism, private, 5), openssl_kdf("X963KDF", parameters)));
    }
}

static void eddsa(void) {
    CK_OBJECT_HANDLE public, private;
    pair(CKM_EC_KEY_PAIR_GEN, (CK_ATTRIBUTE){CKA_EC_PARAMS, "\x06\x03\x2b\x65\x70", 5}, &public, &private);
    CK_EDDSA_PARAMS parameters = {CK_TRUE, 0, NULL};
    CK_MECHANISM pure = {CKM_CLOUDHSM_EDDSA, NULL, 0}, prehashed = {CKM_CLOUDHSM_EDDSA, REF(parameters)};
    bytes message = of(text, 50), signature = SIGN(&pure, private, message), point = attribute(public, CKA_EC_POINT);
    EVP_PKEY *key = EVP_PKEY_new_raw_public_key(EVP_PKEY_ED25519, NULL, point.at + point.length - 32, 32);
    EVP_MD_CTX *context = EVP_MD_CTX_new();
    THAT(EVP_DigestVerifyInit(context, NULL, NULL, NULL, key) && EVP_DigestVerify(context, signature.at, 64, text, 50) == 1);
    EVP_MD_CTX_free(context);
    EVP_PKEY_free(key);
    OK(p11->C_SignInit(session, &prehashed, private));
    OK(p11->C_SignUpdate(session, text, 20));
    OK(p11->C_SignUpdate(session, text + 20, 30));
    OK(p11->C_SignFinal(session, signature.at, &signature.length));
    OK(verifies(&prehashed, public, message, signature));
    WANT(verifies(&pure, public, message, signature), CKR_SIGNATURE_INVALID);
}

static bytes shake256(bytes in) {
    bytes out = {.length = 64};
    EVP_MD_CTX *context = EVP_MD_CTX_new();
    THAT(EVP_DigestInit(context, EVP_shake256()) && EVP_DigestUpdate(context, in.at, in.length) && EVP_DigestFinalXOF(context, out.at, 64));
    EVP_MD_CTX_free(context);
    return out;
}

static void ml_dsa(CK_CLOUDHSM_ML_DSA_PARAMETER_SET_TYPE set) {
    CK_OBJECT_HANDLE public, private;
    pair(CKM_CLOUDHSM_ML_DSA_KEY_PAIR_GEN, (CK_ATTRIBUTE){CKA_CLOUDHSM_PARAMETER_SET, REF(set)}, &public, &private);
    /* FIPS 204: mu = H(H(public key) || 0 || 0 || message). */
    bytes message = of(text, 50), input = shake256(attribute(public, CKA_VALUE));
    memcpy(input.at + 66, text, 50);
    bytes mu = shake256(of(input.at, 116));
    CK_MECHANISM pure = {CKM_CLOUDHSM_ML_DSA, NULL, 0}, external = {CKM_CLOUDHSM_EXT_MU_ML_DSA, NULL, 0};
    OK(verifies(&pure, public, message, SIGN(&external, private, mu)));
    OK(verifies(&external, public, mu, SIGN(&pure, private, message)));
    WANT(verifies(&external, public, mu, SIGN(&pure, private, mu)), CKR_SIGNATURE_INVALID);
}

static void triple_des(void) {
    CK_OBJECT_HANDLE key;
    CK_ATTRIBUTE template[] = {{CKA_ENCRYPT, REF(yes)}, {CKA_DECRYPT, REF(yes)}, {CKA_SENSITIVE, REF(no)}};
    OK(p11->C_GenerateKey(session, &(CK_MECHANISM){CKM_DES3_KEY_GEN, NULL, 0}, template, 3, &key));
    bytes value = attribute(key, CKA_VALUE), check = openssl_encrypt(EVP_des_ede3_ecb(), value.at, NULL, (bytes){.length = 8});
    THAT(value.length == 24 && same(attribute(key, CKA_CHECK_VALUE), of(check.at, 3)));
    for (int n = 0; n < 24; n++)
        THAT(__builtin_parity(value.at[n]));
    CK_MECHANISM modes[] = {{CKM_DES3_ECB, NULL, 0}, {CKM_DES3_CBC, iv, 8}, {CKM_DES3_CBC_PAD, iv, 8}};
    for (int n = 0; n < 3; n++) {
        for (CK_ULONG length = 0; length <= 40; length += n == 2 ? 5 : 8) {
            bytes plain = of(text, length);
            bytes expected = openssl_encrypt(n ? EVP_des_ede3_cbc() : EVP_des_ede3_ecb(), value.at, iv, n == 2 ? padded(length) : plain);
            THAT(same(ENCRYPT(modes + n, key, plain), expected) && same(DECRYPT(modes + n, key, expected), plain));
            OK(p11->C_EncryptInit(session, modes + n, key));
            THAT(same(multi_part(p11->C_EncryptUpdate, p11->C_EncryptFinal, plain, 11), expected));
            OK(p11->C_DecryptInit(session, modes + n, key));
            THAT(same(multi_part(p11->C_DecryptUpdate, p11->C_DecryptFinal, expected, 8), plain));
        }
    }
    WANT(p11->C_EncryptInit(session, modes, aes), CKR_KEY_TYPE_INCONSISTENT);
    WANT(p11->C_EncryptInit(session, &(CK_MECHANISM){CKM_DES3_CBC, iv, 16}, key), CKR_MECHANISM_PARAM_INVALID);
}

static void derivation_by_encryption(void) {
    CK_KEY_DERIVATION_STRING_DATA data = {text, 48};
    CK_AES_CBC_ENCRYPT_DATA_PARAMS chained = {.pData = text, .length = 48};
    memcpy(chained.iv, iv, 16);
    CK_MECHANISM ecb = {CKM_AES_ECB_ENCRYPT_DATA, REF(data)}, cbc = {CKM_AES_CBC_ENCRYPT_DATA, REF(chained)};
    CK_OBJECT_HANDLE key, open = import(CKK_AES, secret, 32, CK_FALSE);
    THAT(same(derive(ecb, open, 5), openssl_encrypt(EVP_aes_256_ecb(), secret, NULL, of(text, 48))));
    THAT(same(derive(cbc, open, 5), openssl_encrypt(EVP_aes_256_cbc(), secret, iv, of(text, 48))));
    /* The result inherits the base key's sensitivity, and is never truncated. */
    OK(p11->C_DeriveKey(session, &cbc, aes, readable, 5, &key));
    WANT(p11->C_GetAttributeValue(session, key, &(CK_ATTRIBUTE){CKA_VALUE, NULL, 0}, 1), CKR_ATTRIBUTE_SENSITIVE);
    data.ulLen = 64;
    WANT(p11->C_DeriveKey(session, &ecb, aes, readable, 5, &key), CKR_KEY_SIZE_RANGE);
    /* An AES key cannot be turned into a Triple DES key. */
    CK_KEY_TYPE des3 = CKK_DES3;
    CK_MECHANISM xor = {CKM_XOR_BASE_AND_DATA, REF(data)};
    WANT(p11->C_DeriveKey(session, &xor, import(CKK_AES, secret, 24, CK_TRUE), &(CK_ATTRIBUTE){CKA_KEY_TYPE, REF(des3)}, 1, &key),
         CKR_TEMPLATE_INCONSISTENT);
}

static void envelope_format(void) {
    CK_MECHANISM mechanism = {CKM_CASEMATE_AES_ENVELOPE, REF(aad)};
    bytes plain = of(text, 33), out = ENCRYPT(&mechanism, aes, plain);
    THAT(out.at[0] == 1 && out.length == 33 + CASEMATE_ENVELOPE_OVERHEAD_BYTES);
    bytes key = openssl_counter_kdf("HMAC", "casemate/envelope/v1", of(out.at + 1, 32), 0);
    THAT(same(of(out.at + 45, 49), openssl_encrypt(EVP_aes_256_gcm(), key.at, out.at + 33, plain)));
    THAT(same(DECRYPT(&mechanism, aes, wrap(&mechanism, 33)), plain));
}

int main(void) {
    for (size_t n = 0; n < sizeof text; n++)
        secret[n % 32] = text[n] = (CK_BYTE)(7 * n + 1);
    void *library;
    setenv("MODULE", "./libcloudhsm_pkcs11.so", 1);
    p11 = load(&library);
    OK(initialize(p11));
    session = open_session(p11);
    OK(log_in(p11, session));
    aes = import(CKK_AES, secret, 32, CK_TRUE);
    gcm_prepends_the_iv();
    gcm_fills_the_zeroed_iv();
    key_wraps();
    counter_kdf();
    x963_kdf();
    eddsa();
    ml_dsa(CKP_CLOUDHSM_ML_DSA_44);
    ml_dsa(CKP_CLOUDHSM_ML_DSA_65);
    ml_dsa(CKP_CLOUDHSM_ML_DSA_87);
    triple_des();
    derivation_by_encryption();
    envelope_format();
    OK(p11->C_Finalize(NULL));
    unload(library);
    return done("cloudhsm");
}
