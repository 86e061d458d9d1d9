/* Assertions and files for the Windows test programs. */
#include <windows.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define EXPECT(wanted, call) expect((DWORD)(wanted), (DWORD)(call), #call, __LINE__)
#define OK(call) EXPECT(0, call)
#define ASSERT(condition) EXPECT(1, !!(condition))

static inline void expect(DWORD wanted, DWORD got, const char *call, int line) {
    if (got == wanted) return;
    fprintf(stderr, "line %d: %s: got %#lx, expected %#lx\n", line, call, got, wanted);
    exit(1);
}

typedef struct {
    BYTE data[4096];
    DWORD length;
} Bytes;

static inline Bytes load(const wchar_t *path) {
    Bytes bytes;
    FILE *file = _wfopen(path, L"rb");
    ASSERT(file);
    bytes.length = fread(bytes.data, 1, sizeof bytes.data, file);
    OK(fclose(file));
    return bytes;
}

static inline void save(const wchar_t *path, Bytes bytes) {
    FILE *file = _wfopen(path, L"wb");
    ASSERT(file && fwrite(bytes.data, 1, bytes.length, file) == bytes.length);
    OK(fclose(file));
}

static inline int equal(Bytes a, Bytes b) { return a.length == b.length && !memcmp(a.data, b.data, a.length); }

/* Prints how often per second `operation` completes. */
static inline void measure(void (*operation)(void), const wchar_t *seconds) {
    for (int i = 0; i < 50; i++) operation();
    ULONGLONG start = GetTickCount64(), count = 0;
    for (; GetTickCount64() - start < 1000ULL * _wtoi(seconds); count++) operation();
    printf("%llu", count * 1000 / (GetTickCount64() - start));
}
