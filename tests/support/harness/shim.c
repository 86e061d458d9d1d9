/* An LD_PRELOAD library that injects faults into one process. The test changes a control file while the process runs; the file is
 * mapped at load time, before the sandbox would forbid it. Numbers are in native byte order.
 *
 * byte 0:         whether fsync sync_fails
 * byte 1:         whether writes to files fail with EROFS
 * byte 2:         whether DNS lookups hang
 * bytes 4 to 7:   extra fsync latency in microseconds (uint32_t)
 * bytes 8 to 15:  wall clock offset in seconds (int64_t)
 * bytes 16 to 23: seconds of simulated suspend (int64_t), which CLOCK_MONOTONIC does not count */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <netdb.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static const volatile unsigned char *control;

__attribute__((constructor)) static void map_control(void) {
    const char *path = getenv("CASEMATE_SHIM");
    int file = path == NULL ? -1 : open(path, O_RDONLY | O_CLOEXEC);
    if (file < 0)
        return;
    void *mapped = mmap(NULL, 24, PROT_READ, MAP_SHARED, file, 0);
    if (mapped != MAP_FAILED)
        control = mapped;
    close(file);
}

static int sync_fails(void) {
    if (control == NULL || control[0] == 0)
        return 0;
    errno = EIO;
    return 1;
}

static void delay_sync(void) {
    uint32_t microseconds = 0;
    if (control != NULL)
        memcpy(&microseconds, (const void *)(control + 4), sizeof microseconds);
    if (microseconds != 0) {
        struct timespec time = {microseconds / 1000000, microseconds % 1000000 * 1000L};
        nanosleep(&time, NULL);
    }
}

int fsync(int file) {
    delay_sync();
    return sync_fails() ? -1 : (int)syscall(SYS_fsync, file);
}

int fdatasync(int file) {
    delay_sync();
    return sync_fails() ? -1 : (int)syscall(SYS_fdatasync, file);
}

/* Standard output and error are exempt, because they may be redirected to files. */
static int is_read_only(int file) {
    struct stat found;
    if (control == NULL || control[1] == 0 || file <= STDERR_FILENO || fstat(file, &found) != 0 || !S_ISREG(found.st_mode))
        return 0;
    errno = EROFS;
    return 1;
}

ssize_t write(int file, const void *bytes, size_t count) {
    return is_read_only(file) ? -1 : syscall(SYS_write, file, bytes, count);
}

ssize_t pwrite64(int file, const void *bytes, size_t count, off64_t offset) {
    return is_read_only(file) ? -1 : syscall(SYS_pwrite64, file, bytes, count, offset);
}

int getaddrinfo(const char *node, const char *service, const struct addrinfo *hints, struct addrinfo **found) {
    if (control != NULL && control[2] != 0) {
        sleep(60);
        return EAI_AGAIN;
    }
    int (*next)(const char *, const char *, const struct addrinfo *, struct addrinfo **) = dlsym(RTLD_NEXT, "getaddrinfo");
    return next(node, service, hints, found);
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    int result = (int)syscall(SYS_clock_gettime, clock, now);
    if (result != 0 || control == NULL)
        return result;
    int64_t offset, suspended;
    memcpy(&offset, (const void *)(control + 8), sizeof offset);
    memcpy(&suspended, (const void *)(control + 16), sizeof suspended);
    if (clock == CLOCK_REALTIME)
        now->tv_sec += offset + suspended;
    else if (clock == CLOCK_BOOTTIME)
        now->tv_sec += suspended;
    return result;
}
