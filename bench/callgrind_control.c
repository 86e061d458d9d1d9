/* An LD_PRELOAD library that lets bench/regression.py control callgrind within a fraction of a millisecond. Its thread reads commands
 * from the socket that CALLGRIND_SOCKET names, and echoes each when it is done. Child processes do not load it. */
#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <stdlib.h>
#include <unistd.h>
#include <valgrind/callgrind.h>

static int control;

static void *serve(void *unused) {
    char command;
    while (read(control, &command, 1) == 1) {
        if (command == 's') CALLGRIND_START_INSTRUMENTATION;
        if (command == 'z') CALLGRIND_ZERO_STATS;
        if (command == 'd') CALLGRIND_DUMP_STATS;
        if (write(control, &command, 1) != 1) break;
    }
    return unused;
}

__attribute__((constructor)) static void start(void) {
    /* Valgrind's launcher loads this library too. */
    if (!RUNNING_ON_VALGRIND) return;
    control = atoi(getenv("CALLGRIND_SOCKET"));
    fcntl(control, F_SETFD, FD_CLOEXEC);
    sigset_t all, before;
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &before);
    pthread_t thread;
    if (pthread_create(&thread, NULL, serve, NULL)) abort();
    pthread_sigmask(SIG_SETMASK, &before, NULL);
}
