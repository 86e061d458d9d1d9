/* Casemate's definitions of the vendor names that programs written for AWS CloudHSM use.
 * Works with PKCS#11 2.40 and 3.x headers. See docs/use/cloudhsm-migration.md. */
#ifndef CASEMATE_CLOUDHSM_PKCS11_VENDOR_DEFS_H
#define CASEMATE_CLOUDHSM_PKCS11_VENDOR_DEFS_H

#ifndef CKM_VENDOR_DEFINED
#include "cryptoki.h"
#endif

/* ---- AWS's numbers: binaries built with AWS's header keep working. ---- */

/* Takes CK_GCM_PARAMS with pIv NULL. The ciphertext starts with a 12-byte IV that the HSM generates. */
#define CKM_CLOUDHSM_AES_GCM 0x80001087UL
/* RFC 3394. */
#define CKM_CLOUDHSM_AES_KEY_WRAP_NO_PAD 0x80002109UL
/* PKCS#5 padding to a multiple of 8 bytes, then RFC 3394. */
#define CKM_CLOUDHSM_AES_KEY_WRAP_PKCS5_PAD 0x8000210AUL
/* RFC 5649. */
#define CKM_CLOUDHSM_AES_KEY_WRAP_ZERO_PAD 0x8000216FUL
/* Client SDK 3 only. Casemate returns CKR_MECHANISM_INVALID. */
#define CKM_DES3_NIST_WRAP 0x80008000UL
#define CKM_CLOUDHSM_DES3_NIST_WRAP CKM_DES3_NIST_WRAP

/* Ed25519, and Ed25519ph with CK_EDDSA_PARAMS. */
#define CKM_CLOUDHSM_EDDSA 0x80001057UL
/* ML-DSA: key generation, pure signatures, and signatures of a 64-byte external mu. */
#define CKM_CLOUDHSM_ML_DSA_KEY_PAIR_GEN 0x8000001CUL
#define CKM_CLOUDHSM_ML_DSA 0x8000001DUL
#define CKM_CLOUDHSM_EXT_MU_ML_DSA 0x8000001EUL

/* SP 800-108 in counter mode. Integers in the PRF's input are big-endian. */
#define CKM_CLOUDHSM_SP800_108_COUNTER_KDF 0x80000001UL

/* With a label or context, the input is counter || label || 0x00 || context || length, whatever the order of the array. */
#define SP800_108_COUNTER_FORMAT 4UL
#define SP800_108_PRF_LABEL 5UL
#define SP800_108_PRF_CONTEXT 6UL
#define SP800_108_DKM_FORMAT 7UL
#define SP800_108_BYTE_ARRAY 8UL

#define SP800_108_DKM_LENGTH_SUM_OF_KEYS 1UL
#define SP800_108_DKM_LENGTH_SUM_OF_SEGMENTS 2UL

/* PKCS#11 3.0 uses these names for another number and other layouts. After this header they mean AWS's. */
#undef CKM_SP800_108_COUNTER_KDF
#define CKM_SP800_108_COUNTER_KDF CKM_CLOUDHSM_SP800_108_COUNTER_KDF
#define CK_PRF_DATA_TYPE CK_CLOUDHSM_PRF_DATA_TYPE
#define CK_PRF_DATA_PARAM CK_CLOUDHSM_PRF_DATA_PARAM
#define CK_PRF_DATA_PARAM_PTR CK_CLOUDHSM_PRF_DATA_PARAM_PTR
#define CK_SP800_108_COUNTER_FORMAT CK_CLOUDHSM_COUNTER_FORMAT
#define CK_SP800_108_COUNTER_FORMAT_PTR CK_CLOUDHSM_COUNTER_FORMAT_PTR
#define CK_SP800_108_DKM_LENGTH_FORMAT CK_CLOUDHSM_DKM_LENGTH_FORMAT
#define CK_SP800_108_DKM_LENGTH_FORMAT_PTR CK_CLOUDHSM_DKM_LENGTH_FORMAT_PTR
#define CK_SP800_108_KDF_PARAMS CK_CLOUDHSM_KDF_PARAMS
#define CK_SP800_108_KDF_PARAMS_PTR CK_CLOUDHSM_KDF_PARAMS_PTR
#define CK_EDDSA_PARAMS CK_CLOUDHSM_EDDSA_PARAMS
#define CK_EDDSA_PARAMS_PTR CK_CLOUDHSM_EDDSA_PARAMS_PTR

#ifdef _WIN32
#pragma pack(push, 1)
#endif

typedef CK_ULONG CK_PRF_TYPE, CK_CLOUDHSM_PRF_DATA_TYPE, CK_CLOUDHSM_ML_DSA_PARAMETER_SET_TYPE;

typedef struct CK_CLOUDHSM_COUNTER_FORMAT {
    CK_ULONG ulWidthInBits;
} CK_CLOUDHSM_COUNTER_FORMAT, *CK_CLOUDHSM_COUNTER_FORMAT_PTR;

typedef struct CK_CLOUDHSM_DKM_LENGTH_FORMAT {
    CK_ULONG dkmLengthMethod;
    CK_ULONG ulWidthInBits;
} CK_CLOUDHSM_DKM_LENGTH_FORMAT, *CK_CLOUDHSM_DKM_LENGTH_FORMAT_PTR;

typedef struct CK_CLOUDHSM_PRF_DATA_PARAM {
    CK_CLOUDHSM_PRF_DATA_TYPE type;
    void *pValue;
    CK_ULONG ulValueLen;
} CK_CLOUDHSM_PRF_DATA_PARAM, *CK_CLOUDHSM_PRF_DATA_PARAM_PTR;

typedef struct CK_CLOUDHSM_KDF_PARAMS {
    CK_PRF_TYPE prftype; /* CKM_SHA*_HMAC or CKM_AES_CMAC */
    CK_ULONG ulNumberOfDataParams;
    CK_CLOUDHSM_PRF_DATA_PARAM *pDataParams;
} CK_CLOUDHSM_KDF_PARAMS, *CK_CLOUDHSM_KDF_PARAMS_PTR;

/* The layout of PKCS#11 3.0, which 2.40 headers lack. */
typedef struct CK_CLOUDHSM_EDDSA_PARAMS {
    CK_BBOOL phFlag;
    CK_ULONG ulContextDataLen;
    CK_BYTE *pContextData;
} CK_CLOUDHSM_EDDSA_PARAMS, *CK_CLOUDHSM_EDDSA_PARAMS_PTR;

#ifdef _WIN32
#pragma pack(pop)
#endif

/* ---- AWS's numbers for these names are not public: RECOMPILE programs that use them. ----
 * The values are those of the PKCS#11 3.2 equivalents. */

/* Fields of the KDF's input, used in the order of the array. Do not mix them with the SP800_108_* field types. */
#ifndef CK_SP800_108_ITERATION_VARIABLE
#define CK_SP800_108_ITERATION_VARIABLE 1UL
#define CK_SP800_108_DKM_LENGTH 3UL
#define CK_SP800_108_BYTE_ARRAY 4UL
#define CK_SP800_108_DKM_LENGTH_SUM_OF_KEYS 1UL
#define CK_SP800_108_DKM_LENGTH_SUM_OF_SEGMENTS 2UL
#endif

#define CKD_CLOUDHSM_X963_SHA1_KDF 2UL
#define CKD_CLOUDHSM_X963_SHA224_KDF 5UL
#define CKD_CLOUDHSM_X963_SHA256_KDF 6UL
#define CKD_CLOUDHSM_X963_SHA384_KDF 7UL
#define CKD_CLOUDHSM_X963_SHA512_KDF 8UL

#define CKK_CLOUDHSM_ML_DSA 0x4AUL
#define CKA_CLOUDHSM_PARAMETER_SET 0x61DUL
#define CKP_CLOUDHSM_ML_DSA_44 1UL
#define CKP_CLOUDHSM_ML_DSA_65 2UL
#define CKP_CLOUDHSM_ML_DSA_87 3UL

#endif
