/* An OpenSSL provider that, like pkcs11-provider 0.3, has that provider's name, needs a module's name, and has no decoder. */
#include <openssl/core_dispatch.h>
#include <openssl/params.h>
#include <stdlib.h>

static int parameters(void *context, OSSL_PARAM wanted[]) {
    OSSL_PARAM *name = OSSL_PARAM_locate(wanted, "name");
    return name == NULL || OSSL_PARAM_set_utf8_ptr(name, "PKCS#11 Provider");
}

int OSSL_provider_init(const OSSL_CORE_HANDLE *core, const OSSL_DISPATCH *in, const OSSL_DISPATCH **out, void **context) {
    static const OSSL_DISPATCH functions[] = {{OSSL_FUNC_PROVIDER_GET_PARAMS, (void (*)(void))parameters}, {0, NULL}};
    *out = functions;
    return getenv("PKCS11_PROVIDER_MODULE") != NULL;
}
