/* Loaded before the C library (LD_PRELOAD): makes fsync fail or slow, files read-only and name servers silent, moves the wall clock of one process,
 * and lets its machine have slept. A file says what, which the test changes while the process runs; it is mapped before the sandbox closes. Numbers
 * are as the machine writes them.
 *
 * byte 0:         whether fsync fails
 * byte 1:         whether nothing is written, as on a disk that became read-only
 * byte 2:         whether no name server answers
 * bytes 4 to 7:   microseconds that fsync takes longer (uint32_t)
 * bytes 8 to 15:  seconds that the wall clock is ahead (int64_t)
 * bytes 16 to 23: seconds that the machine has slept (int64_t): the clock that stands still meanwhile shows nothing of it */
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

static int fails(void) {
    if (control == NULL || control[0] == 0)
        return 0;
    errno = EIO;
    return 1;
}

static void take_longer(void) {
    uint32_t microseconds = 0;
    if (control != NULL)
        memcpy(&microseconds, (const void *)(control + 4), sizeof microseconds);
    if (microseconds != 0) {
        struct timespec time = {microseconds / 1000000, microseconds % 1000000 * 1000L};
        nanosleep(&time, NULL);
    }
}

int fsync(int file) {
    take_longer();
    return fails() ? -1 : (int)syscall(SYS_fsync, file);
}

int fdatasync(int file) {
    take_longer();
    return fails() ? -1 : (int)syscall(SYS_fdatasync, file);
}

/* Files, but not what the process says: its output may be a file, too. */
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
    int64_t ahead, slept;
    memcpy(&ahead, (const void *)(control + 8), sizeof ahead);
    memcpy(&slept, (const void *)(control + 16), sizeof slept);
    if (clock == CLOCK_REALTIME)
        now->tv_sec += ahead + slept;
    else if (clock == CLOCK_BOOTTIME)
        now->tv_sec += slept;
    return result;
}
