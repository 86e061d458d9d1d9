/* An application for bench/regression.py: signer MODULE PIN. It generates a P-256 token key, and then signs one digest for each byte
 * of standard input, which it echoes. */
#include <unistd.h>

#include "application.h"

int main(int count, char **arguments) {
    if (count != 3) errx(2, "usage: signer MODULE PIN");
    CK_SESSION_HANDLE session = log_in(arguments[1], arguments[2]);

    CK_BYTE p256[] = {6, 8, 0x2a, 0x86, 0x48, 0xce, 0x3d, 3, 1, 7};
    CK_BBOOL yes = CK_TRUE;
    CK_ATTRIBUTE public[] = {{CKA_EC_PARAMS, p256, sizeof p256}}, private[] = {{CKA_TOKEN, &yes, 1}, {CKA_SIGN, &yes, 1}};
    CK_MECHANISM generate = {CKM_EC_KEY_PAIR_GEN, NULL, 0}, ecdsa = {CKM_ECDSA, NULL, 0};
    CK_OBJECT_HANDLE public_key, private_key;
    CALL(C_GenerateKeyPair, session, &generate, public, 1, private, 2, &public_key, &private_key);

    for (char byte; read(0, &byte, 1) == 1;) {
        CK_BYTE digest[32] = {1}, signature[64];
        CK_ULONG length = sizeof signature;
        CALL(C_SignInit, session, &ecdsa, private_key);
        CALL(C_Sign, session, digest, sizeof digest, signature, &length);
        if (write(1, &byte, 1) != 1) return 1;
    }
    return 0;
}
