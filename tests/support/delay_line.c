/* A delay line for kernels without netem:  delay_line DEVICE
 *
 * Each packet that is routed into the TUN device comes out of it again after a delay. Each line of standard input sets that delay
 * in microseconds, and the program exits when its input ends. tests/cloud/distant_zones.py shows the routing. */
#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <linux/if.h>
#include <linux/if_tun.h>
#include <poll.h>
#include <sched.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <sys/ioctl.h>
#include <time.h>
#include <unistd.h>

enum { MTU = 1500, PACKETS_MAX = 1 << 15, MICROS_PER_SECOND = 1000000 };

struct packet {
    int64_t due_micros;
    ssize_t length;
    char bytes[MTU];
};

static struct packet ring[PACKETS_MAX];
static uint64_t received, sent;

static int64_t now_micros(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (int64_t)now.tv_sec * MICROS_PER_SECOND + now.tv_nsec / 1000;
}

static int open_tun(const char *name) {
    struct ifreq request = {.ifr_flags = IFF_TUN | IFF_NO_PI};
    snprintf(request.ifr_name, IFNAMSIZ, "%s", name);

    int tun = open("/dev/net/tun", O_RDWR | O_NONBLOCK);
    if (tun < 0 || ioctl(tun, TUNSETIFF, &request)) err(1, "cannot open %s", name);
    return tun;
}

static bool has_room(void) { return received - sent < PACKETS_MAX; }

static void receive_waiting(int tun, int64_t delay_micros) {
    for (; has_room(); received++) {
        struct packet *packet = &ring[received % PACKETS_MAX];
        packet->length = read(tun, packet->bytes, MTU);
        if (packet->length <= 0) return;
        packet->due_micros = now_micros() + delay_micros;
    }
}

/* Returns the microseconds until the next packet is due, or 0 if none is left. */
static int64_t send_due(int tun) {
    for (; sent < received; sent++) {
        const struct packet *packet = &ring[sent % PACKETS_MAX];
        int64_t left = packet->due_micros - now_micros();
        if (left > 0) return left;
        if (write(tun, packet->bytes, packet->length) < 0) warn("lost a packet");
    }
    return 0;
}

int main(int count, char **arguments) {
    if (count != 2) errx(2, "usage: delay_line DEVICE");
    int tun = open_tun(arguments[1]);
    if (sched_setscheduler(0, SCHED_FIFO, &(struct sched_param){.sched_priority = 1})) warn("busy cores will add to the delay");
    /* A buffer would hide a second line from ppoll. */
    setvbuf(stdin, NULL, _IONBF, 0);

    for (long delay_micros = 0;;) {
        int64_t left = send_due(tun);
        struct timespec timeout = {left / MICROS_PER_SECOND, left % MICROS_PER_SECOND * 1000};
        struct pollfd input[] = {{.fd = STDIN_FILENO, .events = POLLIN}, {.fd = tun, .events = has_room() ? POLLIN : 0}};
        ppoll(input, 2, left ? &timeout : NULL, NULL);

        if (input[0].revents) {
            char line[32];
            if (!fgets(line, sizeof line, stdin)) return 0;
            if (sscanf(line, "%ld", &delay_micros) != 1) errx(2, "a delay must be a number of microseconds");
        }
        receive_waiting(tun, delay_micros);
    }
}
