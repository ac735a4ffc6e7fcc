/* A long wire and a slow disk, the same for every program, also where the kernel has no netem.
 *
 *   faraway wire FILE        Makes the network device far0. Each packet that goes into it comes back later, with its
 *                            addresses exchanged. So with 198.18.99.1/24 on far0, 198.18.99.2 is this machine itself,
 *                            far away. Real TCP deals with the losses. FILE has two 64-bit numbers, which may change at
 *                            any time: the delay in microseconds, and the lost packets in a million. faraway.py runs
 *                            this in a network namespace of its own.
 *   faraway disk US CMD...   Becomes CMD, in which each fsync and fdatasync first waits so many microseconds. This uses
 *                            seccomp, because LD_PRELOAD does not reach programs in Go. Keep the files on tmpfs, where
 *                            the sync itself takes no time.
 */
#define _GNU_SOURCE
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/if.h>
#include <linux/if_tun.h>
#include <linux/seccomp.h>
#include <poll.h>
#include <signal.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

enum { QUEUE_MAX = 65536, PACKETS_AT_ONCE = 64, IP_HEADER = 20, IP_SOURCE = 12, IP_DESTINATION = 16 };
enum { WAIT_KILLABLE_RECV = 1 << 5 }; /* Linux 5.19: a signal does not begin the wait again */

typedef struct {
    int64_t due_us;
    uint64_t number; /* the length of a packet, or the id of a system call */
    char *packet;
} delayed;

static delayed queue[QUEUE_MAX];
static unsigned head, tail;

static void die(const char *what) {
    perror(what);
    exit(2);
}

static int64_t clock_us(void) {
    struct timespec t;
    clock_gettime(CLOCK_MONOTONIC, &t);
    return t.tv_sec * 1000000LL + t.tv_nsec / 1000;
}

static void delay(int64_t us, uint64_t number, char *packet) {
    queue[tail++ % QUEUE_MAX] = (delayed){clock_us() + us, number, packet};
}

static delayed *take_due(void) {
    return head != tail && queue[head % QUEUE_MAX].due_us <= clock_us() ? &queue[head++ % QUEUE_MAX] : NULL;
}

/* This process stands for hardware, which does not wait for a processor. It ends with its parent. */
static void become_hardware(void) {
    prctl(PR_SET_TIMERSLACK, 1);
    setpriority(PRIO_PROCESS, 0, -10);
    prctl(PR_SET_PDEATHSIG, SIGKILL);
}

/* Waits until fd is readable, or until the first item is due. Returns whether it is readable. */
static int wait_for(int fd) {
    int64_t us = head == tail ? 0 : queue[head % QUEUE_MAX].due_us - clock_us();
    struct timespec left = {us < 0 ? 0 : us / 1000000, us < 0 ? 0 : us % 1000000 * 1000};
    struct pollfd polled = {fd, POLLIN, 0};
    return ppoll(&polled, 1, head == tail ? NULL : &left, NULL) > 0 && polled.revents & POLLIN;
}

static void wire(const char *file) {
    static char bytes[65536];
    volatile int64_t *control = mmap(NULL, 2 * sizeof *control, PROT_READ, MAP_SHARED, open(file, O_RDONLY), 0);
    if (control == MAP_FAILED) die(file);
    struct ifreq request = {.ifr_name = "far0", .ifr_flags = IFF_TUN | IFF_NO_PI};
    int fd = open("/dev/net/tun", O_RDWR | O_NONBLOCK);
    if (fd < 0 || ioctl(fd, TUNSETIFF, &request)) die("/dev/net/tun");
    become_hardware();
    for (;;) {
        for (delayed *due; (due = take_due()); free(due->packet))
            if (write(fd, due->packet, due->number) < 0) perror("write");
        if (!wait_for(fd)) continue;
        for (ssize_t n, count = 0; count < PACKETS_AT_ONCE && (n = read(fd, bytes, sizeof bytes)) > 0; count++) {
            if (n < IP_HEADER || bytes[0] >> 4 != 4 || tail - head == QUEUE_MAX) continue;
            if (random() % 1000000 < control[1]) continue;
            char *packet = malloc((size_t)n);
            if (!packet) die("malloc");
            memcpy(packet, bytes, (size_t)n);
            memcpy(packet + IP_SOURCE, bytes + IP_DESTINATION, 4); /* the checksums stay right */
            memcpy(packet + IP_DESTINATION, bytes + IP_SOURCE, 4);
            delay(control[0], (uint64_t)n, packet);
        }
    }
}

static void disk(int64_t sync_us, char **command) {
    struct sock_filter rules[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fsync, 2, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fdatasync, 1, 0),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF),
    };
    struct sock_fprog filter = {sizeof rules / sizeof *rules, rules};
    prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
    unsigned long flags = SECCOMP_FILTER_FLAG_NEW_LISTENER | WAIT_KILLABLE_RECV;
    int fd = (int)syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags, &filter);
    if (fd < 0) die("seccomp");
    pid_t server = getpid(), child = fork();
    if (child < 0) die("fork");
    if (child) {
        execvp(command[0], command);
        die(command[0]);
    }
    become_hardware();
    while (getppid() == server) {
        for (delayed *due; (due = take_due());) {
            struct seccomp_notif_resp go_on = {.id = due->number, .flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE};
            ioctl(fd, SECCOMP_IOCTL_NOTIF_SEND, &go_on);
        }
        struct seccomp_notif call = {0};
        if (wait_for(fd) && !ioctl(fd, SECCOMP_IOCTL_NOTIF_RECV, &call)) delay(sync_us, call.id, NULL);
    }
}

int main(int count, char **arguments) {
    if (count == 3 && !strcmp(arguments[1], "wire")) wire(arguments[2]);
    else if (count > 3 && !strcmp(arguments[1], "disk")) disk(atoll(arguments[2]), arguments + 3);
    else fputs("usage: faraway wire FILE | faraway disk MICROSECONDS COMMAND...\n", stderr);
    return 2;
}
