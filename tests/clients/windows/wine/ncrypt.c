/* Stands in for ncrypt.dll, because Wine's never loads a provider. It validates nothing, so that the provider's own checks are tested. */
#include <stdint.h>

__declspec(dllimport) void *LoadLibraryA(const char *name);
__declspec(dllimport) void *GetProcAddress(void *module, const char *name);

/* On x64, every argument of these functions occupies one 64-bit slot. */
typedef uintptr_t Arg;
typedef long (*Function)();
#define INVALID_HANDLE ((long)0x80090026)
#define DLL_NOT_FOUND ((long)0x8009001E)

static struct {
    uint16_t major, minor;
    Function OpenProvider, OpenKey, CreatePersistedKey, GetProviderProperty, GetKeyProperty, SetProviderProperty, SetKeyProperty,
        FinalizeKey, DeleteKey, FreeProvider, FreeKey, FreeBuffer, Encrypt, Decrypt, IsAlgSupported, EnumAlgorithms, EnumKeys,
        ImportKey, ExportKey, SignHash, VerifySignature, PromptUser, NotifyChangeKey, SecretAgreement, DeriveKey, FreeSecret;
} *ksp;
static Arg provider;

long NCryptOpenStorageProvider(Arg *handle, Arg name, Arg flags) {
    Function get_interface = GetProcAddress(LoadLibraryA("casemate_ksp.dll"), "GetKeyStorageInterface");
    if (!get_interface || get_interface(name, &ksp, 0)) return DLL_NOT_FOUND;
    long status = ksp->OpenProvider(handle, name, flags);
    if (!status) provider = *handle;
    return status;
}

long NCryptFreeObject(Arg handle) {
    return ksp->FreeProvider(handle) && ksp->FreeSecret(provider, handle) ? ksp->FreeKey(provider, handle) : 0;
}

long NCryptGetProperty(Arg a, Arg b, Arg c, Arg d, Arg e, Arg f) {
    long status = ksp->GetProviderProperty(a, b, c, d, e, f);
    return status == INVALID_HANDLE ? ksp->GetKeyProperty(provider, a, b, c, d, e, f) : status;
}

long NCryptSetProperty(Arg a, Arg b, Arg c, Arg d, Arg e) {
    long status = ksp->SetProviderProperty(a, b, c, d, e);
    return status == INVALID_HANDLE ? ksp->SetKeyProperty(provider, a, b, c, d, e) : status;
}

long NCryptOpenKey(Arg a, Arg b, Arg c, Arg d, Arg e) { return ksp->OpenKey(a, b, c, d, e); }
long NCryptCreatePersistedKey(Arg a, Arg b, Arg c, Arg d, Arg e, Arg f) { return ksp->CreatePersistedKey(a, b, c, d, e, f); }
long NCryptFreeBuffer(Arg a) { return ksp->FreeBuffer(a); }
long NCryptIsAlgSupported(Arg a, Arg b, Arg c) { return ksp->IsAlgSupported(a, b, c); }
long NCryptEnumAlgorithms(Arg a, Arg b, Arg c, Arg d, Arg e) { return ksp->EnumAlgorithms(a, b, c, d, e); }
long NCryptEnumKeys(Arg a, Arg b, Arg c, Arg d, Arg e) { return ksp->EnumKeys(a, b, c, d, e); }
long NCryptImportKey(Arg a, Arg b, Arg c, Arg d, Arg e, Arg f, Arg g, Arg h) { return ksp->ImportKey(a, b, c, d, e, f, g, h); }
long NCryptNotifyChangeKey(Arg a, Arg b, Arg c) { return ksp->NotifyChangeKey(a, b, c); }
long NCryptFinalizeKey(Arg a, Arg b) { return ksp->FinalizeKey(provider, a, b); }
long NCryptDeleteKey(Arg a, Arg b) { return ksp->DeleteKey(provider, a, b); }
long NCryptEncrypt(Arg a, Arg b, Arg c, Arg d, Arg e, Arg f, Arg g, Arg h) { return ksp->Encrypt(provider, a, b, c, d, e, f, g, h); }
long NCryptDecrypt(Arg a, Arg b, Arg c, Arg d, Arg e, Arg f, Arg g, Arg h) { return ksp->Decrypt(provider, a, b, c, d, e, f, g, h); }
long NCryptExportKey(Arg a, Arg b, Arg c, Arg d, Arg e, Arg f, Arg g, Arg h) { return ksp->ExportKey(provider, a, b, c, d, e, f, g, h); }
long NCryptSignHash(Arg a, Arg b, Arg c, Arg d, Arg e, Arg f, Arg g, Arg h) { return ksp->SignHash(provider, a, b, c, d, e, f, g, h); }
long NCryptVerifySignature(Arg a, Arg b, Arg c, Arg d, Arg e, Arg f, Arg g) { return ksp->VerifySignature(provider, a, b, c, d, e, f, g); }
long NCryptSecretAgreement(Arg a, Arg b, Arg c, Arg d) { return ksp->SecretAgreement(provider, a, b, c, d); }
long NCryptDeriveKey(Arg a, Arg b, Arg c, Arg d, Arg e, Arg f, Arg g) { return ksp->DeriveKey(provider, a, b, c, d, e, f, g); }
