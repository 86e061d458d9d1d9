/* credential TARGET USER PASSWORD: what `cmdkey /generic` does, which Wine lacks. */
#include "check.h"
#include <wincred.h>

int wmain(int argc, wchar_t **argv) {
    ASSERT(argc == 4);
    CREDENTIALW credential = {.Type = CRED_TYPE_GENERIC, .TargetName = argv[1], .UserName = argv[2], .CredentialBlob = (BYTE *)argv[3],
                              .CredentialBlobSize = 2 * wcslen(argv[3]), .Persist = CRED_PERSIST_LOCAL_MACHINE};
    return !CredWriteW(&credential, 0);
}
