/* Makes the calls on pipes, timers and files that need no stop, and those beside them that do.
   It prints a hash of all results, with the time, after each round. */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <linux/futex.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/timerfd.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

static unsigned long hash;
static int turn;

/* Each kind of call has a `syscall` instruction of its own, with room for a patch beside it. */
#define CALL(name)                                                                              \
    static long make_##name(long a, long b, long c, long d) {                                   \
        register long r10 __asm__("r10") = d, r8 __asm__("r8") = 0, r9 __asm__("r9") = 0;       \
        long result = SYS_##name;                                                               \
        __asm__ volatile("syscall; jmp 1f; .fill 8, 1, 0xcc; 1:" : "+a"(result)                 \
                         : "D"(a), "S"(b), "d"(c), "r"(r10), "r"(r8), "r"(r9) : "rcx", "r11", "memory"); \
        hash = hash * 31 + result;                                                              \
        return result;                                                                          \
    }
CALL(write) CALL(writev) CALL(futex) CALL(ioctl) CALL(fsync) CALL(close)
CALL(epoll_ctl) CALL(epoll_wait) CALL(timerfd_settime)

/* Like Go, it has one instruction for several calls. */
__attribute__((noinline)) static long receive(long result, long fd, char *into, long size) {
    register long r10 __asm__("r10") = 0, r8 __asm__("r8") = 0, r9 __asm__("r9") = 0;
    __asm__ volatile("syscall; jmp 1f; .fill 8, 1, 0xcc; 1:" : "+a"(result)
                     : "D"(fd), "S"(into), "d"(size), "r"(r10), "r"(r8), "r"(r9) : "rcx", "r11", "memory");
    hash = hash * 31 + result + (result > 0 ? into[result - 1] : 0);
    return result;
}

static void *helper(void *unused) {
    for (;;) make_futex((long)&turn, FUTEX_WAIT_PRIVATE, 0, 0);
}

int main(void) {
    int ends[2], epoll = epoll_create1(0), timer = timerfd_create(CLOCK_MONOTONIC, TFD_NONBLOCK);
    char text[4096] = "abcdefgh", got[4096];
    struct epoll_event event = {EPOLLIN}, found[2];
    struct iovec parts[] = {{text, 3}, {text + 3, 2}};
    pthread_t thread;
    signal(SIGPIPE, SIG_IGN);
    pipe2(ends, O_NONBLOCK);
    make_epoll_ctl(epoll, EPOLL_CTL_ADD, ends[0], (long)&event);
    make_epoll_ctl(epoll, EPOLL_CTL_ADD, timer, (long)&event);
    pthread_create(&thread, 0, helper, 0);
    for (int round = 0; round < 100; round++) {
        struct itimerspec soon = {{0}, {0, 20000000 + round}}, late = {{0}, {9}}, old;
        struct timespec now;
        int file = open("file", O_RDWR | O_CREAT, 0644);
        make_epoll_ctl(epoll, EPOLL_CTL_ADD, file, (long)&event);
        make_fsync(file, 0, 0, 0);
        make_ioctl(file, 0x5401, (long)got, 0);
        make_ioctl(ends[0], 0x5401, (long)got, 0);
        make_close(file, 0, 0, 0);
        if (round % 10 == 9) {
            make_fsync(file, 0, 0, 0);
            make_epoll_ctl(epoll, EPOLL_CTL_ADD, file, (long)&event);
        }
        make_write(ends[1], (long)text, 1 + round % 8, 0);
        make_writev(ends[1], (long)parts, 2, 0);
        make_epoll_wait(epoll, (long)found, 2, 0);
        make_timerfd_settime(timer, 0, (long)&late, 0);
        if (round % 10 == 7) receive(SYS_recvfrom, ends[0], got, 2);
        while (receive(SYS_read, ends[0], got, 4) > 0) continue;
        if (round % 10 == 5) {                  /* It fills the pipe. */
            while (make_write(ends[1], (long)text, 1000, 0) > 0) continue;
            while (receive(SYS_read, ends[0], got, sizeof got) > 0) continue;
        }
        make_futex((long)&turn, FUTEX_WAKE_PRIVATE, 1, 0);
        make_timerfd_settime(timer, 0, (long)&soon, round % 10 == 3 ? (long)&old : 0);
        make_epoll_wait(epoll, (long)found, 2, -1);
        clock_gettime(CLOCK_MONOTONIC, &now);
        printf("%lx %ld %ld\n", hash, now.tv_nsec, round % 10 == 3 ? old.it_value.tv_nsec : 0);
        fflush(stdout);
    }
    close(ends[0]);
    printf("without a reader %ld\n", make_write(ends[1], (long)text, 1, 0));
    return 0;
}
